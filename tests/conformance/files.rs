//! Files that are not valid guests. Each is rejected with a one-line reason, and nothing is
//! written.

use std::path::Path;

use crate::guests::{TempGuest, liar, replaced, rust};

/// Asserts that a node exits with code 1 when given these files, and that the first line of its
/// error contains all `words`. For a single file without flags, asserts the same of `host inspect`.
fn refused(files: &[&Path], flags: &[&str], words: &[&str]) {
    let made = TempGuest::new(b"");
    let data = made.folder().join("data");
    let (data, file) = (tests::arg(&data), tests::arg(&files[files.len() - 1]));
    let mut node = vec!["--port", "0", "--data", data];
    for path in files {
        node.extend(["--vnode", tests::arg(path)]);
    }
    node.extend_from_slice(flags);
    let mut runs = vec![node];
    if flags.is_empty() && files.len() == 1 {
        runs.push(vec!["inspect", file]);
    }
    for args in runs {
        let output = tests::run(&args);
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "{args:?}: {text}");
        assert!(output.stdout.is_empty(), "{args:?}");
        let first = text.lines().next().unwrap_or_default();
        assert!(first.starts_with("error: "), "{text}");
        for word in words {
            assert!(first.contains(word), "{word:?} is not in: {text}");
        }
        assert!(text.contains(file), "the file is not named: {text}");
        assert!(!Path::new(data).exists(), "a data directory was created");
    }
}

fn bytes_refused(bytes: &[u8], words: &[&str]) {
    refused(&[TempGuest::new(bytes).path()], &[], words);
}

fn text_refused(component: &str, words: &[&str]) {
    bytes_refused(&wat::parse_str(component).expect("a component"), words);
}

fn kv() -> Vec<u8> {
    std::fs::read(tests::guest("kv")).expect("a component")
}

#[test]
fn wasm_gc_components_compile_unless_guest_gc_is_turned_off() {
    let text = "(component (core module (type (struct (field i32)))))";
    let made = TempGuest::new(&wat::parse_str(text).expect("a component"));
    refused(&[made.path()], &["--guest-gc=false"], &["--guest-gc"]);
    // Without the flag the component compiles. It is then rejected only because it is not a guest.
    refused(&[made.path()], &[], &["this host supports"]);
}

#[test]
fn wasm_features_that_released_hosts_lack_are_rejected() {
    let wide = "(component (core module (func (param i64) (result i64 i64)
        (i64.mul_wide_u (local.get 0) (local.get 0)))))";
    text_refused(wide, &["wide arithmetic"]);
    let reason = "Maps require the component model map feature";
    text_refused("(component (type (map u8 u8)))", &[reason]);
}

#[test]
fn non_wasm_file_is_rejected_as_not_a_component() {
    let not = ["not a WebAssembly component"];
    bytes_refused(b"", &not);
    bytes_refused(b"\0asm", &not);
    bytes_refused(b"#!/bin/sh\necho hello\n", &not);
    let garbage: Vec<u8> = (0..1 << 20)
        .map(|n: u32| (n.wrapping_mul(2_654_435_761) >> 13).to_le_bytes()[0])
        .collect();
    bytes_refused(&garbage, &not);
}

#[test]
fn core_wasm_module_is_rejected_with_a_hint_about_the_build_target() {
    let module = wat::parse_str("(module (func (export \"run\")))").unwrap();
    bytes_refused(&module, &["core WebAssembly module", "wasm32-wasip2"]);
}

#[test]
fn truncated_or_corrupted_component_is_rejected() {
    let kv = kv();
    for part in [8 + 1, kv.len() / 3, kv.len() - 1] {
        bytes_refused(&kv[..part], &["not valid"]);
    }
    let mut corrupted = kv.clone();
    for at in (64..corrupted.len()).step_by(997) {
        corrupted[at] ^= 0x55;
    }
    bytes_refused(&corrupted, &["not valid"]);
    bytes_refused(&[&kv[..8], &[0xff; 64]].concat(), &["not valid"]);
}

#[test]
fn wit_version_mismatch_error_names_the_version() {
    let of = |interface: &str| {
        let (from, to) = (format!("{interface}@0.1.0"), format!("{interface}@0.2.0"));
        replaced(&kv(), from.as_bytes(), to.as_bytes())
    };
    bytes_refused(
        &of("vnode:host/vnode"),
        &["vnode:host/vnode@0.2.0", "vnode:host/vnode@0.1.0"],
    );
    bytes_refused(
        &of("vnode:host/store"),
        &["vnode:host/store@0.2.0", "does not offer"],
    );
}

#[test]
fn guest_with_an_unsupported_import_is_rejected_and_the_error_names_the_import() {
    for import in [
        "wasi:sockets/types@0.3.0",
        "wasi:keyvalue/store@0.2.0",
        "made:up/thing@1.0.0",
    ] {
        let empty = format!("(component (import \"{import}\" (instance)))");
        text_refused(&empty, &[import, "does not offer"]);
    }
    text_refused(
        "(component (import \"run\" (func)))",
        &["\"run\"", "does not offer"],
    );
    // Import an interface that the host offers, but with a function that the interface does not
    // have.
    let more =
        "(component (import \"vnode:host/store@0.1.0\" (instance (export \"steal\" (func)))))";
    text_refused(more, &["vnode:host/vnode@0.1.0"]);
}

#[test]
fn an_unknown_interface_is_accepted_only_if_it_has_nothing_but_value_types() {
    let importing = |more: &str| {
        format!(
            r#"(component (import "made:up/types" (instance
                (type $t (list u8)) (export "bytes" (type (eq $t))) {more})))"#
        )
    };
    // It passes the check of imports, and is then rejected only because it is not a guest.
    text_refused(&importing(""), &["exports nothing"]);
    for more in [
        r#"(export "run" (func))"#,
        r#"(export "file" (type (sub resource)))"#,
        r#"(export "inner" (instance (export "run" (func))))"#,
    ] {
        text_refused(&importing(more), &["made:up/types", "does not offer"]);
    }
}

#[test]
fn guest_without_the_vnode_export_is_rejected_and_the_error_lists_its_exports() {
    text_refused(
        "(component)",
        &["exports nothing", "vnode:host/vnode@0.1.0"],
    );
    let other = "(component (instance $i) (export \"some:other/thing@1.0.0\" (instance $i)))";
    text_refused(other, &["some:other/thing@1.0.0", "no vnode"]);
}

#[test]
fn guest_whose_vnode_export_has_the_wrong_types_is_rejected() {
    let empty = "(component (instance $i) (export \"vnode:host/vnode@0.1.0\" (instance $i)))";
    text_refused(empty, &["do not match", "vnode:host@0.1.0"]);
}

#[test]
fn an_oversized_component_is_refused_and_the_error_gives_its_size_and_the_limit() {
    let size = kv().len().to_string();
    let kv = tests::guest("kv");
    refused(
        &[&kv],
        &["--component-bytes-max", "64KiB"],
        &[&size, "65536", "component_bytes_max"],
    );
}

#[test]
fn two_guests_with_the_same_name_are_refused_and_the_error_names_both_files() {
    let (first, second) = (liar("honest"), liar("forgets"));
    let words = ["two guests are named \"liar\"", first.arg(), second.arg()];
    refused(&[first.path(), second.path()], &[], &words);
}

#[test]
fn a_guest_that_exceeds_the_wasm_table_limit_is_rejected_when_it_is_loaded() {
    let hostile = rust("hostile");
    refused(&[&hostile], &["--table-elements-max", "1"], &["describe"]);
}
