//! What each operation does to each kind of state; see host/docs/internals/operations.md.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tests::endpoint::Endpoint;
use tests::site::Site;
use tests::socket::Socket;
use tests::{Cluster, Node, arg, eventually, guest, text};

use super::{assert_has, cluster_of, host};
use crate::overload::problem;
use crate::strong::{deploy, in_memory, retry};

const UPGRADE: &str = "guest upgrade DIR/next.wasm --service parity --all-at-once --soak 0s --wait";

/// The commands of each operation, and the kinds of state that it takes back or drops.
#[rustfmt::skip]
const OPERATIONS: &[(&[&str], &str)] = &[
    (&[UPGRADE, "guest rollback --service parity"], ""),
    (&[UPGRADE, "guest finalize --service parity"], ""),
    (&["service restore parity --to TIME --as copy", "service remove copy --purge --yes"], ""),
    (&["entity restore parity note:ID --to TIME --yes"], "row, late token, late watch"),
    (&["entity erase parity {user:late}:name --yes"], "late token, late watch"),
    (&["import DIR/rows --service parity --replace"], "row, early token, late token, late watch"),
    (&["secret remove parity VNODE_TOKEN_KEY"], "early token, late token, late watch"),
    (
        &["backup restore DIR/backup --yes"],
        "row, index, late workflow, history, late token, late watch, settings",
    ),
];

/// Deploys `parity` with a file `/page` that has the service's name.
fn deploy_site(node: &Node, folder: &Path, name: &str, mount: &str) {
    let files = folder.join(name);
    fs::create_dir(&files).unwrap();
    fs::write(files.join("page"), name).unwrap();
    deploy(
        node,
        "parity-rust",
        &["--as", name, "--mount", mount, "--static", arg(&files)],
    );
}

/// One of each kind of state, written early and again late.
struct State<'a> {
    node: &'a Node,
    site: Site,
    id: usize,
}

impl State<'_> {
    /// Returns a token that is signed before the writes.
    fn write(&self, when: &str) -> String {
        let State { node, site, id } = self;
        let token = site.call("parity/LOGIN", &json!([when, "secret"])).json();
        host(
            node,
            &format!("service set parity --cors https://{when}.example"),
        );
        let book = json!({"isbn": when.len(), "title": when, "author": "a", "year": 1});
        retry(node, &format!("ADD_BOOK shelf:{id} {book}")).int();
        retry(node, &format!("GAMBLE {when}{id} 3600000")).int();
        assert_eq!(self.count_once(), 1);
        retry(node, &format!("JOT note:{id} {when}"));
        token["value"].as_str().unwrap().into()
    }

    fn count_once(&self) -> i64 {
        retry(
            self.node,
            &format!("VNODE.WITH ID {0} -- ADJUST stock:{0} 1", self.id),
        )
        .int()
    }

    fn entity(&self, view: &str, tag: &str) -> Value {
        self.node
            .json(&format!("/v1/services/parity/{view}?tag={tag}{}", self.id))
    }

    fn watch(&self, token: Option<&str>) -> Socket {
        let mut socket = Socket::open(&self.site);
        socket.send(&json!({"auth": token}));
        let first = socket.watch(1, "parity/RECALL", &json!([format!("note:{}", self.id)]));
        assert_eq!(first["value"][0], "late");
        socket
    }

    /// Whether a watch sees a new write, rather than end for its token.
    fn is_live(&self, mut socket: Socket) -> bool {
        retry(self.node, &format!("JOT note:{} last", self.id));
        loop {
            let message = socket.receive();
            if message["end"] == true {
                assert_eq!(message["error"]["code"], "UNAUTHORIZED");
                return false;
            } else if message["value"][0] == "last" {
                return true;
            }
        }
    }

    /// The kinds of state that are no longer as the late write has left them.
    fn changed(&self, [early, late]: [&str; 2], watch: Socket) -> String {
        let State { node, site, id } = self;
        let read = |command: String| retry(node, &command);
        let books = site
            .call("parity/BOOKS", &json!([format!("shelf:{id}"), "a", null]))
            .json();
        let books = books["value"]["books"].as_array().unwrap().len();
        let sleeps = |when| {
            let entity = self.entity("entity", when);
            entity["workflows"][0]["state"] == "running" && entity["tasks"][0]["kind"] == "timer"
        };
        let signs_in = |token| {
            site.signed_in(token)
                .call("parity/WHOAMI", &json!([]))
                .status
                == 200
        };
        let kept = [
            (
                "row",
                read(format!("RECALL note:{id}")).items()[0].text() == "late",
            ),
            ("index", books == 2),
            ("early workflow", sleeps("early")),
            ("late workflow", sleeps("late")),
            ("stored reply", self.count_once() == 1),
            (
                "history",
                self.entity("entity/history", "note:")["changes"][1].is_object(),
            ),
            ("early token", signs_in(early)),
            ("late token", signs_in(late)),
            ("late watch", self.is_live(watch)),
            ("files", node.json("/v1/web")["services"][0]["files"] == 2),
            ("settings", node.get("/v1/web").1.contains("late.example")),
        ];
        let changed = kept.iter().filter(|(_, is_kept)| !is_kept);
        Vec::from_iter(changed.map(|(kind, _)| *kind)).join(", ")
    }
}

#[test]
fn each_operation_changes_only_its_own_kinds_of_state() {
    let cluster = Cluster::of(1, &in_memory());
    let (node, folder) = (cluster.node(1), cluster.folder());
    let run = |line: &str| host(node, &line.replace("DIR", arg(&folder)));
    deploy_site(node, folder, "parity", "/");
    run("service set parity --history 1h");
    // An empty custom section makes another version, which needs no compiling.
    let next = [
        fs::read(guest("parity-rust")).unwrap(),
        b"\0\x08\x07vnode-2".into(),
    ];
    fs::write(folder.join("next.wasm"), next.concat()).unwrap();

    for (id, (commands, changed)) in OPERATIONS.iter().enumerate() {
        let state = State {
            node,
            site: Site::of(node),
            id,
        };
        let early = state.write("early");
        let time = state.entity("entity/history", "note:")["changes"][0]["time"].take();
        let row = json!({"key": format!("note:{id}"), "value": "2:early", "schema": 2});
        fs::write(folder.join("rows"), format!("{row}\n")).unwrap();
        run("backup create DIR/backup");
        let late = state.write("late");
        let (mut anonymous, signed_in) = (state.watch(None), state.watch(Some(&late)));
        for command in *commands {
            run(&command
                .replace("ID", &id.to_string())
                .replace("TIME", time.as_str().unwrap()));
        }
        if changed.contains("row") {
            anonymous.await_value(&json!(["early", null]));
        }
        assert_eq!(
            state.changed([&early, &late], signed_in),
            *changed,
            "{commands:?}"
        );
        assert!(state.is_live(anonymous), "{commands:?}");
    }

    for (flag, status) in [("", 200), (" --no-static", 404)] {
        run("service remove parity");
        run(&format!("service deploy DIR/next.wasm{flag}"));
        assert_eq!(Site::of(node).get("/page").status, status, "{flag}");
    }
}

/// Rewrites a backup as a cluster at feature level 3 would have taken it.
fn strip_settings(backup: &Path) {
    let mut files = fs::read_dir(backup.join("backups")).unwrap();
    let file = files.next().unwrap().unwrap().path();
    let whole = fs::read_to_string(&file).unwrap();
    let body = format!(
        "{}\n{{\"paused_effects\":[]}}\n",
        whole.lines().nth(1).unwrap()
    );
    let digest = String::from_iter(
        Sha256::digest(&body)
            .iter()
            .map(|byte| format!("{byte:02x}")),
    );
    fs::write(file, format!("vnode-backup 2 {digest}\n{body}")).unwrap();
}

#[test]
fn a_new_cluster_gets_every_setting_and_never_mixes_two_sites() {
    let nodes = Cluster::apart(3, &in_memory());
    let ([old, new, other], folder) = ([1, 2, 3].map(|number| nodes.node(number)), nodes.folder());
    deploy_site(old, folder, "www", "www.example");
    deploy_site(old, folder, "staff", "staff.example");
    host(
        old,
        "service set www --cors https://app.example --may-call staff --history 2h",
    );
    host(
        old,
        "service set staff --issuer http://127.0.0.1:1 --audience staff",
    );
    host(old, "quota set www --rate 5000");
    let backup = folder.join("backup");
    host(old, &format!("backup create {}", arg(&backup)));

    let restore = ["backup", "restore", arg(&backup), "--yes"];
    new.must(&restore);
    let settings = |node: &Node| {
        let www = node.json("/v1/backups/settings")["services"]["www"].take();
        assert_eq!(
            [
                &www["quota"]["commands_per_second"],
                &www["history"]["keep_ms"]
            ],
            [5000, 7_200_000]
        );
        node.json("/v1/web")["services"].take()
    };
    let backed_up = settings(old);
    assert_eq!(settings(new), backed_up);
    let page = |node, name| Site::of(node).with("host", name).get("/page");
    assert_eq!(page(new, "staff.example").text, "staff");

    host(old, "service set staff --issuer none");
    let restriction = "vnode:secret-urls:KEY=https://pay.example";
    host(old, &format!("service set staff --set {restriction}"));
    assert_has(&text(&old.cli(&restore)), "staff keeps its issuers");
    assert_has(&old.get("/v1/services").1, "https://pay.example");
    assert!(!old.get("/v1/web").1.contains("127.0.0.1:1\""));
    deploy_site(other, folder, "shop", "staff.example");
    let preview = other.cli(&[&restore[..], &["--dry-run"]].concat());
    assert_has(&text(&preview), "if staff has a route that shop serves");
    other.refuses(&restore, &["staff and shop would both serve"]);

    strip_settings(&backup);
    new.must(&restore);
    assert_eq!(settings(new), backed_up);
    assert_has(&text(&other.cli(&restore)), "mounted at staff.invalid/");
    assert_eq!(page(other, "www.example").status, 404);
}

#[test]
fn a_step_for_a_denied_url_uses_no_attempt_and_can_be_cancelled() {
    let (cluster, provider) = (
        cluster_of(1, "parity-rust", &in_memory()),
        Endpoint::start(|_, _| 200),
    );
    let (node, url) = (cluster.node(1), &provider.url);
    let await_state = |id: &str, part: &str| {
        eventually(&format!("{id} to show {part}"), || {
            let workflow = node.json(&format!("/v1/services/parity/workflows/{id}"));
            workflow.to_string().contains(part).then_some(workflow)
        })
    };
    retry(node, "ADJUST stock:tea 3");
    retry(node, &format!("ORDER never tea {url}"));
    await_state("never", "release");
    host(node, &format!("service set parity --allow-http {url}"));
    host(node, &format!("service set parity --deny-http {url}"));
    for id in ["kept", "dropped"] {
        retry(node, &format!("ORDER {id} tea {url}"));
        await_state(id, "not sent");
    }
    assert_has(
        &eventually("a report", || problem(node, "requests_blocked")),
        url,
    );
    host(node, "workflow cancel parity dropped");
    await_state("dropped", "release");

    host(node, &format!("service set parity --allow-http {url}"));
    assert_eq!(await_state("kept", "paid")["steps"][1]["attempts"], 1);
    assert_eq!(
        (provider.requests().len(), problem(node, "requests_blocked")),
        (1, None)
    );
}
