//! Files through the loss of a node, damage, and changes of the ring.

use std::fs;

use tests::site::Site;
use tests::{Cluster, eventually};

use super::{
    CHUNK, assert_cover, await_chunks, begin, content, digest, finish, flags, listed, put,
};
use crate::strong::{SMALL, await_in_sync};
use crate::web::{assert_has, cluster_of, host};

fn site(cluster: &Cluster, number: usize) -> Site {
    Site::of(cluster.node(number))
}

#[test]
fn transfers_through_other_nodes_survive_a_failover() {
    let mut cluster = cluster_of(
        3,
        "album",
        &[SMALL, &["--request-read-timeout", "5m"]].concat(),
    );
    // The download is longer than the sockets' buffers.
    let (through, long, short) = (site(&cluster, 2), content(80 * CHUNK), content(32 * CHUNK));
    put(&through, "a", &long);
    let (download, upload) = (
        begin(&through, "GET /albums/a", ""),
        begin(&through, "PUT /albums/b", &short),
    );
    download.peek(&mut [0]).unwrap();
    await_chunks(cluster.node(3), 96);
    cluster.kill(1);
    assert_has(&finish(upload, &short), &digest(&short));
    assert!(finish(download, "").ends_with(&long));
    assert_cover(&site(&cluster, 3), "b", &short);
}

#[test]
fn whole_files_survive_a_crash_damage_and_a_new_ring_and_partial_ones_vanish() {
    let (mut cluster, text) = (cluster_of(3, "album", &flags()), content(16 * CHUNK));
    let id = put(&site(&cluster, 1), "a", &text);
    let url =
        host(cluster.node(1), &format!("file url album {id}")).replace(&site(&cluster, 1).url, "");
    let _abandoned = begin(&site(&cluster, 1), "PUT /albums/b", &text);
    await_chunks(cluster.node(2), 24);
    // A scrub also flushes.
    host(cluster.node(2), "scrub --wait");
    cluster.kill(1);
    await_chunks(cluster.node(2), 16);
    cluster.restart(1);
    await_in_sync(&cluster);
    cluster.nodes().for_each(|node| await_chunks(node, 16));

    host(cluster.node(2), "scrub --wait");
    let bulk = cluster.node(3).data.join("store/tables/bulk");
    let chunks = Vec::from_iter(fs::read_dir(bulk).unwrap().map(|one| one.unwrap().path()));
    assert_eq!(chunks.len(), 16);
    let intact = fs::read(&chunks[0]).unwrap();
    fs::write(&chunks[0], vec![0; intact.len()]).unwrap();
    let without_stub = chunks[0].with_extension("lost");
    fs::write(&without_stub, &intact).unwrap();
    eventually("the chunk to be repaired", || {
        let is_whole = cluster.node(2).cli(&["scrub", "--wait"]).status.success();
        (is_whole && fs::read(&chunks[0]).ok()? == intact).then_some(())
    });
    assert!(!without_stub.exists());
    // The repair has restarted the node.
    cluster.agree();
    await_in_sync(&cluster);

    let joined = cluster.add(&[]);
    cluster.join(joined);
    cluster.commit();
    await_in_sync(&cluster);
    host(cluster.node(1), "cluster resize 8");
    cluster.commit();
    assert!(site(&cluster, joined).get(url.trim()).text == text);
    assert_eq!(listed(cluster.node(joined), "album").len(), 1);
}
