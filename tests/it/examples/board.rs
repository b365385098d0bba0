//! guests/board. `tests/dashboard/board.js` has the assertions.

use std::io::{BufRead, BufReader, Write};
use std::process::Stdio;

use tests::site::Site;
use tests::{arg, guest, root, tree};

use super::Example;
use crate::dashboard::{scenario_at, succeeds};

#[test]
fn two_windows_converge_and_see_only_their_boards_through_a_kill_a_join_and_a_rollout() {
    let mut example = Example::start("board");
    let [ada, bob] = [1, 2].map(|number| Site::of(example.cluster.node(number)).url);
    let Some(mut command) = scenario_at("board", &ada) else {
        return;
    };
    let mut browser = command
        .arg(bob)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (mut done, mut events) = (browser.stdin.take().unwrap(), Vec::new());
    for event in BufReader::new(browser.stdout.take().unwrap()).lines() {
        events.push(event.unwrap());
        match events[events.len() - 1].as_str() {
            "kill" => example.kill(|| ()),
            "join" => example.join(),
            _ => example.roll_out(),
        }
        writeln!(done).unwrap();
    }
    assert!(browser.wait().unwrap().success());
    assert_eq!(events, ["kill", "join", "rollout"]);
}

#[test]
fn the_committed_client_is_the_generated_one() {
    check_client("board", &["client", "generate", arg(&guest("board"))]);
}

/// Compares an example's client with the one that this command writes.
pub(super) fn check_client(name: &str, generate: &[&str]) {
    let folder = tempfile::tempdir().unwrap();
    let flags = ["--lang", "typescript", "--out"];
    succeeds(
        tests::command()
            .args(generate)
            .args(flags)
            .arg(folder.path()),
    );
    let committed = root().join(format!("guests/{name}/src/page/client"));
    let [generated, committed] = [folder.path(), &committed]
        .map(|folder| Vec::from_iter(tree(folder).into_iter().map(|(_, bytes)| bytes)));
    assert!(
        generated == committed,
        "run `npm run client` in guests/{name}"
    );
}
