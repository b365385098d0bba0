//! Tests of the settings table, the precedence of its sources, and the error messages.

use std::collections::BTreeSet;
use std::path::Path;

use super::codec::Kind;
use super::*;

/// Builds `Layers` from the key-value pairs of flags and environment variables, and the text of a
/// settings file.
fn layers(flags: &[(&'static str, &str)], env: &[(&'static str, &str)], file: &str) -> Layers {
    let mut layers = Layers {
        file: FileContents::parse(Path::new("node.toml"), file).unwrap(),
        ..Layers::default()
    };
    for (key, value) in flags {
        layers.flags.entry(*key).or_default().push((*value).into());
    }
    layers.env = env
        .iter()
        .map(|(key, value)| (*key, (*value).into()))
        .collect();
    layers
}

fn resolve(flags: &[(&'static str, &str)], env: &[(&'static str, &str)], file: &str) -> Config {
    Config::resolve(&layers(flags, env, file)).unwrap()
}

fn refusal(file: &str) -> String {
    let contents = match FileContents::parse(Path::new("node.toml"), file) {
        Ok(contents) => contents,
        Err(error) => return error.to_string(),
    };
    let layers = Layers {
        file: contents,
        ..Layers::default()
    };
    Config::resolve(&layers).unwrap_err().to_string()
}

#[test]
fn setting_precedence_is_flag_then_environment_then_file_then_default() {
    let file = "n = 5\nr = 3\nw = 4\nring_size = 128";
    let config = resolve(&[("n", "8")], &[("n", "7"), ("r", "6")], file);
    assert_eq!(
        (config.replication.n, config.origin("n")),
        (8, Origin::Flag("n"))
    );
    assert_eq!(
        (config.replication.r, config.origin("r")),
        (6, Origin::Env("VNODE_R"))
    );
    let at = |line| Origin::File {
        path: "node.toml".into(),
        line,
    };
    assert_eq!((config.replication.w, config.origin("w")), (4, at(3)));
    assert_eq!((config.ring_size, config.origin("ring_size")), (128, at(4)));
    assert_eq!(
        (config.sync, config.origin("sync")),
        (SyncMode::Interval, Origin::Default)
    );
}

#[test]
fn every_setting_prefers_flag_then_environment_then_file() {
    for setting in SETTINGS.iter().filter(|setting| setting.kind != Kind::List) {
        let [low, middle, high] = samples(setting);
        let quoted = if matches!(setting.kind, Kind::Number | Kind::Switch) {
            low.into()
        } else {
            format!("{low:?}")
        };
        let file = format!("{} = {quoted}", setting.key);
        // Raise the related limits, so that this setting's sample values do not conflict with them.
        let related_limits: &[(&'static str, &str)] = match setting.key {
            "limits.value_bytes_max" => &[("limits.reply_bytes_max", "1GiB")],
            _ => &[],
        };
        let shown = |flags: &[(&'static str, &str)], env: &[(&'static str, &str)], file: &str| {
            let flags = [flags, related_limits].concat();
            let config = resolve(&flags, env, file);
            ((setting.show)(&config), config.origin(setting.key))
        };
        let key = setting.key;
        assert_eq!(shown(&[], &[], "").1, Origin::Default, "{key}");
        assert_eq!(shown(&[], &[], &file).0, low, "{key}");
        assert_eq!(
            shown(&[], &[(key, middle)], &file),
            (middle.into(), Origin::Env(setting.env))
        );
        assert_eq!(
            shown(&[], &[(key, "")], &file).0,
            low,
            "{key}: an empty variable counts as unset"
        );
        let flag = shown(&[(key, high)], &[(key, middle)], &file);
        assert_eq!(flag, (high.into(), Origin::Flag(setting.flag)));
    }
}

fn samples(setting: &Setting) -> [&'static str; 3] {
    match (setting.key, setting.kind) {
        ("r" | "w", _) => ["1", "2", "3"],
        ("port", _) => ["1000", "2000", "3000"],
        ("ring_size", _) => ["8", "16", "32"],
        ("limits.rollout_p99_percent" | "limits.rollout_time_percent", _) => ["100", "150", "200"],
        ("limits.rollout_memory_percent", _) => ["70", "80", "90"],
        ("storage", _) => ["memory", "disk", "memory"],
        ("sync", _) => ["always", "never", "interval"],
        ("hash", _) => ["etf-sha1", "v1", "etf-sha1"],
        ("log_format", _) => ["json", "text", "auto"],
        ("log", _) => ["debug", "warn", "error"],
        ("otlp_endpoint", _) => ["http://a:1", "https://b", "http://c/d"],
        ("acme_directory", _) => ["https://a:1", "https://b", "https://c/d"],
        ("acme_email", _) => ["a@example", "b@example", "c@example"],
        ("name", _) => ["a", "node1@127.0.0.1", "node@[::1]:7381"],
        ("advertise", _) => ["a.example:1", "[::1]:2", "10.0.0.1:3"],
        ("limits.key_bytes_max", _) => ["1B", "1KiB", "5KiB"],
        ("limits.value_bytes_max" | "web_body_bytes_max", _) => ["8KiB", "1MiB", "2MiB"],
        ("limits.reply_bytes_max" | "cache_bytes" | "memory_max" | "memory_per_vnode", _) => {
            ["3MiB", "4MiB", "1GiB"]
        }
        ("limits.stack_bytes_max", _) => ["64KiB", "1MiB", "16MiB"],
        ("backup_every" | "backup_keep", _) => ["1h", "2h", "3h"],
        ("backup_to", _) => ["/a", "/b", "s3://c/d"],
        ("join", _) => ["a.example:1", "[::1]:2", "10.0.0.1:3"],
        (_, Kind::Switch) => ["true", "false", "true"],
        (_, Kind::Number) => ["2", "3", "4"],
        (_, Kind::Size) => ["20KiB", "32MiB", "1GiB"],
        (_, Kind::Time) => ["1ms", "1m 30s", "1h"],
        (_, Kind::Address) => ["127.0.0.1:1", "[::1]:2", "0.0.0.0:3"],
        (_, Kind::Path | Kind::Text | Kind::Word | Kind::List) => ["a", "b", "c"],
    }
}

#[test]
fn default_value_of_every_setting_can_be_formatted_and_parsed_back() {
    for setting in SETTINGS {
        let shown = (setting.show)(&Config::default());
        if shown.is_empty() {
            continue;
        }
        let config = resolve(&[(setting.key, &shown)], &[], "");
        assert_eq!(
            Config {
                origins: BTreeMap::new(),
                ..config
            },
            Config::default(),
            "{}",
            setting.key
        );
    }
}

#[test]
fn flag_and_environment_variable_names_are_derived_from_the_setting_key() {
    let mut seen = BTreeSet::new();
    for setting in SETTINGS {
        let last = setting.key.rsplit('.').next().unwrap();
        assert_eq!(setting.flag, last.replace('_', "-"));
        assert_eq!(setting.env, format!("VNODE_{}", last.to_uppercase()));
        assert!(
            seen.insert(setting.flag),
            "{} is defined twice",
            setting.flag
        );
    }
}

#[test]
fn base_port_sets_all_three_listen_addresses() {
    let addresses =
        |config: &Config| [config.resp, config.http, config.peer].map(|a| a.to_string());
    let nine = resolve(&[("port", "7389")], &[], "");
    assert_eq!(
        addresses(&nine),
        ["127.0.0.1:7389", "127.0.0.1:7390", "127.0.0.1:7391"]
    );
    assert_eq!(nine.origin("peer"), Origin::Flag("port"));
    let own = resolve(
        &[("port", "7389"), ("http", "0.0.0.0:80")],
        &[],
        "resp = \"localhost:1\"",
    );
    assert_eq!(
        addresses(&own),
        ["127.0.0.1:1", "0.0.0.0:80", "127.0.0.1:7391"]
    );
    let any = resolve(&[("port", "0")], &[], "");
    assert_eq!(addresses(&any), ["127.0.0.1:0"; 3]);
}

#[test]
fn a_node_is_named_after_its_peer_address() {
    let bound = "127.0.0.1:7391".parse().unwrap();
    assert_eq!(Config::default().node_name(bound), "node@127.0.0.1:7391");
    let advertised = resolve(&[("advertise", "a.example:9")], &[], "");
    assert_eq!(advertised.node_name(bound), "node@a.example:9");
    let named = resolve(&[("name", "node1@127.0.0.1")], &[], "");
    assert_eq!(named.node_name(bound), "node1@127.0.0.1");
    assert_eq!(
        named.data_dir("node1@127.0.0.1"),
        Path::new("data/node1@127.0.0.1")
    );
    assert_eq!(
        resolve(&[("data", "/d")], &[], "").data_dir("x"),
        Path::new("/d")
    );
}

#[test]
fn vnode_setting_accepts_a_comma_separated_list_of_paths_and_builtin_guest_names() {
    let config = resolve(
        &[],
        &[("vnode", "kv, ./x/ping,c.wasm")],
        "vnode = [\"other\"]",
    );
    let file = |path: &str| GuestSource::File(path.into());
    assert_eq!(
        config.vnodes,
        [
            GuestSource::BuiltIn("kv".into()),
            file("./x/ping"),
            file("c.wasm")
        ]
    );
    assert_eq!(resolve(&[], &[], "vnode = [\"other\"]").vnodes.len(), 1);
    assert_eq!(resolve(&[], &[], "vnode = \"kv\"").vnodes.len(), 1);
}

#[test]
fn service_settings_override_n_r_and_w() {
    let file = "[service.kv]\nn = 5\nw = 4\nlast_write_wins = true\n[service.ping]\nn = 1\n";
    let config = resolve(&[], &[], file);
    let lossy = |name| config.services.get(name).map(|one| one.last_write_wins);
    assert_eq!(
        (lossy("kv"), lossy("ping"), lossy("other")),
        (Some(true), Some(false), None)
    );
    let guest = Quorum {
        n: Some(1),
        r: None,
        w: None,
    };
    let replication = |n, r, w| Replication {
        n,
        r,
        w,
        demands: Demands::default(),
    };
    assert_eq!(
        config.service_replication("kv", guest),
        replication(5, 1, 4)
    );
    assert_eq!(
        config.service_replication("ping", guest),
        replication(1, 1, 1)
    );
    assert_eq!(
        config.service_replication("other", Quorum::default()),
        replication(3, 2, 2)
    );
    assert_eq!(
        resolve(&[("n", "1")], &[], "").replication,
        replication(1, 1, 1)
    );
}

#[test]
fn service_settings_set_quorum_requirements_and_timeout() {
    let file =
        "[service.kv]\npr = 1\npw = 2\ndw = 3\nnode_confirms = 2\nrequest_timeout = \"200ms\"\n";
    let config = resolve(&[], &[], file);
    let demands = |service| {
        let replication = config.service_replication(service, Quorum::default());
        let mut demands = replication.demands;
        demands.named().map(|(_, value)| *value)
    };
    assert_eq!(demands("kv"), [1, 2, 3, 2]);
    assert_eq!(demands("ping"), [0, 0, 0, 0]);
    assert_eq!(config.service_timeout("kv"), Duration::from_millis(200));
    assert_eq!(config.service_timeout("ping"), Duration::from_secs(1));
}

/// Invalid settings files, each with the start of its expected error.
const INVALID_FILES: &[(&str, &str)] = &[
    (
        "prot = 1",
        "prot: there is no such setting; did you mean port?",
    ),
    (
        "key_bytes_max = 1",
        "key_bytes_max: there is no such setting; did you mean limits.key_bytes_max?",
    ),
    (
        "[services.kv]\nn = 1",
        "services.kv.n: there is no such setting; did you mean service.kv.n?",
    ),
    (
        "ring-size = 64",
        "ring-size: there is no such setting; did you mean ring_size?",
    ),
    ("zebra = 1", "zebra: there is no such setting"),
    ("[tls]", "tls: there is no such setting"),
    (
        "[limits]\nkeys = 1",
        "limits.keys: there is no such setting",
    ),
    (
        "[service.kv]\nq = 1",
        "service.kv.q: there is no such setting",
    ),
    (
        "[service.kv]\npw = 4",
        "service.kv.pw: pw=4 exceeds the number of replicas (n=3)",
    ),
    (
        "[service.kv]\ndw = 9",
        "service.kv.dw: \"9\" is not a whole number from 0 to 8",
    ),
    (
        "[service.kv]\nrequest_timeout = \"2s\"",
        "service.kv.request_timeout: a service's timeout may not exceed limits.request_timeout=1s",
    ),
    (
        "[service.kv]\nlast_write_wins = 1.5",
        "service.kv.last_write_wins: expected",
    ),
    ("limits = 3", "limits: there is no such setting"),
    (
        "port = 70000",
        "port: \"70000\" is not a port from 0 to 65533",
    ),
    ("port = -1", "port: \"-1\" is not a port"),
    (
        "port = \"7379\"",
        "port: expected a whole number without quotes, found a string",
    ),
    (
        "n = 2.5",
        "n: expected a whole number without quotes, found a number with a fraction",
    ),
    ("n = 0", "n: \"0\" is not a number of replicas from 1 to 8"),
    (
        "n = true",
        "n: expected a whole number without quotes, found a boolean",
    ),
    ("r = 4", "r: r=4 exceeds the number of replicas (n=3)"),
    (
        "n = 2\nw = 3",
        "w: w=3 exceeds the number of replicas (n=2)",
    ),
    (
        "n = 16",
        "n: \"16\" is not a number of replicas from 1 to 8",
    ),
    (
        "ring_size = 100",
        "ring_size: \"100\" is not a power of two from 8 to 4096",
    ),
    ("resp = \"7379\"", "resp: \"7379\" is not a listen address"),
    (
        "resp = \"127.0.0.1:7380\"",
        "resp: http and resp are both 127.0.0.1:7380",
    ),
    (
        "advertise = \"a\"",
        "advertise: \"a\" is not a host and a port",
    ),
    ("name = \"a/b\"", "name: \"a/b\" is not a node name"),
    ("name = \"..\"", "name: \"..\" is not a node name"),
    ("name = 3", "name: expected a string, found a number"),
    ("data = \"\"", "data: \"\" is not a directory"),
    ("tls_dir = \"\"", "tls_dir: \"\" is not a directory"),
    (
        "storage = \"tape\"",
        "storage: \"tape\" is not one of disk, memory",
    ),
    (
        "sync = \"often\"",
        "sync: \"often\" is not one of always, interval, never",
    ),
    (
        "sync_interval = \"0ms\"",
        "sync_interval: \"0ms\" is not a time from 1ms to 1h",
    ),
    (
        "sync_interval = 100",
        "sync_interval: expected a time such as \"200ms\", found a number",
    ),
    (
        "memory_per_vnode = \"lots\"",
        "memory_per_vnode: \"lots\" is not a size from 2MiB to 4GiB",
    ),
    (
        "memory_per_vnode = \"8GiB\"",
        "memory_per_vnode: \"8GiB\" is not a size from 2MiB to 4GiB",
    ),
    (
        "vnode = [1]",
        "vnode: expected a list of strings, found a list with non-string items",
    ),
    ("vnode = [\"kv\", \"kv\"]", "vnode: \"kv\" is given twice"),
    ("vnode = [\"\"]", "vnode: the guest name is empty"),
    ("log = \"inof\"", "log: \"inof\" is not a valid log filter"),
    (
        "auto_commit = 2",
        "auto_commit: \"2\" is neither true nor false",
    ),
    (
        "SYNC = \"always\"",
        "SYNC: there is no such setting; did you mean sync?",
    ),
    (
        "sync_interval = \"5M\"",
        "sync_interval: \"5M\" is not a time from 1ms to 1h: M in \"5M\" means months",
    ),
    (
        "log = \"a=b=c\"",
        "log: \"a=b=c\" is not a valid log filter",
    ),
    (
        "[limits]\nargs_max = 1",
        "limits.args_max: \"1\" is not a whole number from 2 to 65535",
    ),
    (
        "[limits]\nvalue_bytes_max = \"8MiB\"\nreply_bytes_max = \"8MiB\"",
        "limits.reply_bytes_max: the reply size limit must fit",
    ),
    (
        "[service.kv]\nn = 2\nr = 3",
        "service.kv.r: r=3 exceeds the number of replicas (n=2)",
    ),
    (
        "[service.kv]\nn = \"2\"",
        "service.kv.n: expected a whole number",
    ),
    ("n = = 3", "the settings are not TOML: "),
];

#[test]
fn invalid_settings_file_gives_a_one_line_error_that_names_the_key() {
    for (file, expected) in INVALID_FILES {
        let error = refusal(file);
        let (what, place) = error.split_once("\n  in: ").expect(&error);
        assert!(what.starts_with(expected), "{file}: {error}");
        assert!(!what.contains('\n'), "{error}");
        let line = file.lines().count();
        let close = place == "node.toml:1" || place == format!("node.toml:{line}");
        assert!(close, "{error}");
    }
}

#[test]
fn error_for_an_invalid_setting_value_names_the_setting_and_its_flag() {
    for setting in SETTINGS
        .iter()
        .filter(|setting| !matches!(setting.kind, Kind::Path | Kind::List))
    {
        let absurd = format!("\u{1}={}", "x".repeat(200));
        let layers = layers(&[(setting.key, &absurd)], &[], "");
        let error = Config::resolve(&layers).unwrap_err().to_string();
        assert!(error.starts_with(&format!("{}: ", setting.key)), "{error}");
        assert!(
            error.ends_with(&format!("\n  in: --{}", setting.flag)),
            "{error}"
        );
    }
}

#[test]
fn variables_injected_by_kubernetes_are_ignored_without_a_warning() {
    let mut config = resolve(&[], &[("port", "tcp://10.0.0.1:7379")], "port = 9000");
    assert_eq!(config.port, 9000);
    for (name, value) in [
        ("VNODE_SERVICE_HOST", "10.0.0.1"),
        ("VNODE_SERVICE_PORT_RESP", "7379"),
        ("VNODE_PORT_7379_TCP_PROTO", "tcp"),
        ("VNODE_HTTP_PORT", "tcp://10.0.0.1:7380"),
    ] {
        config.check_variable(name, value);
    }
    assert!(config.warnings().is_empty(), "{:?}", config.warnings());
}

#[test]
fn setting_values_may_use_any_case_common_synonyms_and_extra_whitespace() {
    for (key, typed, meant) in [
        ("storage", "DISK", "disk"),
        ("sync", " Always\r", "always"),
        ("hash", "ETF_SHA1", "etf-sha1"),
        ("auto_commit", "1", "true"),
        ("auto_commit", "True", "true"),
        ("auto_commit", "OFF", "false"),
        ("http", ":7380", "0.0.0.0:7380"),
        ("http", "LocalHost:80", "127.0.0.1:80"),
        ("log", "WARNING", "warn"),
        ("log", "notice, guest = warning", "info,guest=warn"),
        ("log", "vnode_host", "vnode_host"),
        ("vnode", "KV, ping,", "kv,ping"),
        ("join", "a:1, http://b:2/,", "a:1,b:2"),
        ("cache_bytes", "512Mi", "512MiB"),
        ("cache_bytes", "1.5 gib", "1536MiB"),
        ("command_budget", "500MS", "500ms"),
        ("tombstone_grace", "5 Min", "5m"),
        ("limits.connections_max", "20_000", "20000"),
    ] {
        let config = resolve(&[], &[(key, typed)], "");
        assert_eq!((setting(key).unwrap().show)(&config), meant);
        assert!(config.warnings().is_empty(), "{:?}", config.warnings());
    }
    for file in ["auto_commit = 1", "auto_commit = 'True'"] {
        assert!(resolve(&[], &[], file).auto_commit, "{file}");
    }
}

#[test]
fn suspicious_setting_values_and_misspelt_environment_variables_produce_warnings() {
    let mut config = resolve(&[("tombstone_grace", "5M")], &[], "data = '$HOME/data'");
    for name in [
        "VNODE_SYNCH",
        "VNODE_LIMITS_ARGS_MAX",
        "VNODE_SYNC",
        "VNODE_CONFIG",
        "VNODE_LAUNCHER_PID",
        "PATH",
    ] {
        config.check_variable(name, "x");
    }
    assert_eq!(
        config.warnings(),
        [
            "data: \"$HOME/data\" is used literally as a directory name, without shell expansion \
             (in node.toml:1)",
            "tombstone_grace: M in \"5M\" means months; use m for minutes (in --tombstone-grace)",
            "VNODE_SYNCH is not a setting and is ignored; did you mean VNODE_SYNC?",
            "VNODE_LIMITS_ARGS_MAX is not a setting and is ignored; did you mean VNODE_ARGS_MAX?",
        ]
    );
}

#[test]
fn error_for_a_missing_settings_file_names_its_path() {
    let error = FileContents::read(Path::new("/nowhere/node.toml")).unwrap_err();
    assert_eq!(
        error.to_string(),
        "cannot read the settings\n  in: /nowhere/node.toml"
    );
}

proptest::proptest! {
    #[test]
    fn settings_file_parser_never_panics(text in "[a-z_.=\\[\\]\"0-9 \n{}]{0,60}") {
        let _ = FileContents::parse(Path::new("x"), &text)
            .and_then(|file| Config::resolve(&Layers { file, ..Layers::default() }));
    }

    #[test]
    fn setting_value_parsers_never_panic(at in 0..SETTINGS.len(), text in "\\PC{0,20}") {
        let _ = Config::resolve(&layers(&[(SETTINGS[at].key, &text)], &[], ""));
    }

    #[test]
    fn sizes_and_durations_round_trip_through_text(bytes in 0_usize..1 << 40, ms in 1_u64..3_600_000) {
        let config = Config {
            cache_bytes: bytes,
            command_budget: Duration::from_millis(ms),
            ..Config::default()
        };
        let shown = |key| (setting(key).unwrap().show)(&config);
        let (size, time) = (shown("cache_bytes"), shown("command_budget"));
        let again = resolve(&[("cache_bytes", &size), ("command_budget", &time)], &[], "");
        assert_eq!((again.cache_bytes, again.command_budget), (bytes, config.command_budget));
    }
}

#[test]
fn value_size_limit_is_bounded_by_guest_memory_and_by_the_reply_size_limit() {
    let small = resolve(&[("memory_per_vnode", "2MiB")], &[], "");
    assert_eq!(small.limits.value_bytes_max, 512 << 10);
    let error = refusal("memory_per_vnode = '2MiB'\nlimits.value_bytes_max = '1MiB'");
    assert!(error.contains("raise memory_per_vnode"), "{error}");
    let short = resolve(&[("limits.reply_bytes_max", "1MiB")], &[], "");
    assert_eq!(short.limits.value_bytes_max, (1 << 20) - 256);
    let large = resolve(&[("limits.value_bytes_max", "8MiB")], &[], "");
    assert_eq!(large.limits.reply_bytes_max, (8 << 20) + 256);
}
