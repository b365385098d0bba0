//! Files through restores, erasure and rollouts; see host/docs/internals/files.md.

use std::thread;

use serde_json::Value;
use tests::{Node, arg, eventually, guest, text};

use super::{
    CHUNK, album, assert_cover, await_chunks, begin, content, finish, listed, put, stored_chunks,
};
use crate::web::{assert_has, host};

/// Whether any file of the node's store has this word.
fn is_on_disk(node: &Node, word: &str) -> bool {
    let found = std::process::Command::new("grep")
        .args(["-rqF", word, arg(&node.data)])
        .output();
    found.unwrap().status.code() != Some(1)
}

#[test]
fn history_brings_a_deleted_file_back_until_its_owner_is_erased() {
    let ((node, site), first) = (album(), "private-".to_owned() + &content(4 * CHUNK));
    host(&node, "service set album --history 1h");
    // An empty history takes about as much room as one chunk.
    let await_about = |count: u64| {
        eventually(&format!("{count} chunks"), || {
            (count..=count + 1)
                .contains(&stored_chunks(&node))
                .then_some(())
        })
    };
    let id = put(&site, "a", &first);
    let history: Value =
        serde_json::from_str(&host(&node, "entity history album album:a --format json")).unwrap();
    assert_eq!(history["changes"][1]["args"][0], id);
    let time = history["changes"][0]["time"].as_str().unwrap();
    put(&site, "a", "second");
    await_about(4);
    host(&node, &format!("history replay {}", arg(&guest("album"))));

    host(
        &node,
        &format!("history restore-service album --to {time} --as copy"),
    );
    host(
        &node,
        &format!("history restore-entity album album:a --to {time} --yes"),
    );
    for service in ["album", "copy"] {
        assert!(host(&node, &format!("file get {service} {id}")) == first);
        assert_eq!(listed(&node, service).len(), 1);
    }
    assert_has(
        &text(&node.cli(&["export", "album"])),
        "omits the service's files",
    );
    host(&node, "service remove copy --purge --yes");

    put(&site, "b", "kept");
    let late = begin(&site, "PUT /albums/a", &first);
    await_about(6);
    assert!(is_on_disk(&node, "private-0"));
    let invited = site.send("POST /albums/a/invite", "").json();
    host(&node, "entity erase album album:a --yes");
    let upload = format!("PUT {}", invited["url"].as_str().unwrap());
    assert_eq!(site.send(&upload, "").status, 403);
    assert_has(&finish(late, &first), "erased");
    await_about(0);
    eventually("the bytes to leave the disk", || {
        (!is_on_disk(&node, "private-0")).then_some(())
    });
    assert_eq!(listed(&node, "album").len(), 1);
    assert_cover(&site, "b", "kept");
}

#[test]
fn rows_and_their_files_agree_through_a_rollout_and_a_backup_under_load() {
    let ((node, site), folder) = (album(), tempfile::tempdir().unwrap());
    let (cover, albums) = (content(CHUNK + 1), ["a", "b", "c", "d"]);
    let replace_all = || albums.map(|album| put(&site, album, &cover));
    replace_all();
    // A custom section makes it another version.
    let next = [&std::fs::read(guest("album")).unwrap()[..], b"\0\x02\x01v"].concat();
    std::fs::write(folder.path().join("next.wasm"), next).unwrap();
    let run = |line: &str| host(&node, &line.replace("DIR", arg(&folder.path())));
    run("guest upgrade DIR/next.wasm --service album --all-at-once --soak 0s --wait");
    replace_all();
    run("guest finalize --service album");
    assert_eq!(listed(&node, "album").len(), albums.len());

    thread::scope(|scope| {
        let backup = scope.spawn(|| run("backup create DIR/backup"));
        for _ in (0..50).take_while(|_| !backup.is_finished()) {
            replace_all();
        }
    });
    run("backup restore DIR/backup --yes");
    albums
        .iter()
        .for_each(|album| assert_cover(&site, album, &cover));
    await_chunks(&node, listed(&node, "album").len() as u64);
}
