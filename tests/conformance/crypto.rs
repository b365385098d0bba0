//! The host's cryptography, through a TypeScript guest. A script compares its results with Node's;
//! see guests/typescript-crypto.

use std::process::Command;

use tests::site::Site;
use tests::{Starter, arg};

use crate::guests::foreign;

#[test]
fn a_guest_gets_the_results_of_node() {
    let Some(file) = foreign("typescript", "crypto-typescript") else {
        return;
    };
    // One check waits until a command has used up this CPU time.
    let flags = ["--ring-size=8", "--command-budget=1s"];
    let node = Starter::new(&[&["--vnode", arg(&file)], &flags[..]].concat()).start();
    let mut script = Command::new("node");
    script.arg(file.with_file_name("crypto-compare.mjs"));
    let output = script.arg(Site::of(&node).url).output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    assert!(output.status.success(), "{printed}");
}
