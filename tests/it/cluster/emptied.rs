//! Members that restart with an empty data directory.

use serde_json::Value;
use tests::resp::Reply;
use tests::{Cluster, Starter, arg, eventually};

use super::discovery::{FLAGS, assert_loading, formed, settle};
use super::{get_everywhere, set_and_get_everywhere};

const KEYS: usize = 60;

/// The cluster's id and the owners of its partitions, as one node sees them.
fn placement(cluster: &Cluster, number: usize) -> (Value, Value) {
    let node = cluster.node(number);
    (
        node.json("/v1/cluster")["cluster"].take(),
        node.json("/v1/ring")["owners"].take(),
    )
}

/// Restarts each node in turn with an empty data directory, starting with the Raft leader. Between
/// restarts it waits only for `/readyz`.
fn empty_each_in_turn(count: usize) {
    let (mut cluster, seeds) = formed(count);
    set_and_get_everywhere(&cluster, "k", KEYS);
    let before = placement(&cluster, 1);
    for number in (1..=count).cycle().skip(cluster.claimant() - 1).take(count) {
        cluster.wipe(number);
        cluster.restart_with(number, &["--join", &seeds]);
        cluster.node_mut(number).await_ready();
        assert_eq!(placement(&cluster, number), before);
    }
    settle(&mut cluster);
    get_everywhere(&cluster, "k", KEYS);
}

#[test]
fn each_of_three_members_regains_its_partitions_after_its_disk_is_wiped() {
    empty_each_in_turn(3);
}

#[test]
fn each_of_two_members_regains_its_partitions_after_its_disk_is_wiped() {
    empty_each_in_turn(2);
}

#[test]
fn a_wiped_first_node_waits_for_a_majority_instead_of_creating_a_new_cluster() {
    let (mut cluster, seeds) = formed(3);
    set_and_get_everywhere(&cluster, "k", KEYS);
    let (before, port) = (placement(&cluster, 1), cluster.node(1).resp.port());
    cluster.wipe(1);
    cluster.kill(2);
    cluster.kill(3);
    cluster.spawn(1, port, &["--join", &seeds]);
    assert_loading(cluster.node(1), "joining", "does not accept connections");
    // The wiped node must not form a majority with node 2, as it would if it reused its old Raft
    // id.
    cluster.restart(2);
    assert_loading(cluster.node(1), "joining", "a majority of the voters");
    cluster.restart(3);
    settle(&mut cluster);
    assert_eq!(placement(&cluster, 1), before);
    get_everywhere(&cluster, "k", KEYS);
}

#[test]
fn a_wiped_node_rejoins_its_cluster_even_if_its_only_seed_is_itself() {
    let (mut cluster, _) = formed(3);
    let (before, own) = (placement(&cluster, 1), cluster.node(1).peer.to_string());
    cluster.wipe(1);
    cluster.restart_with(1, &["--join", &own]);
    assert_eq!(placement(&cluster, 1), before);
}

/// Wipes a node's data directory and rejoins the node immediately, before the other nodes can
/// notice that it stopped.
fn empty_and_join(count: usize, emptied: usize) {
    let mut cluster = Cluster::of(count, &["--ring-size", "8"]);
    cluster.seated();
    set_and_get_everywhere(&cluster, "k", KEYS);
    let member = cluster.node(emptied % count + 1).http.to_string();
    cluster.wipe(emptied);
    cluster.restart(emptied);
    let said = cluster.node(emptied).must(&["cluster", "join", &member]);
    assert!(
        said.contains(&format!("node{emptied}@test is a member again")),
        "{said}"
    );
    settle(&mut cluster);
    get_everywhere(&cluster, "k", KEYS);
}

#[test]
fn cluster_join_readmits_a_wiped_member_without_a_plan() {
    empty_and_join(3, 3);
}

#[test]
fn rejoining_a_wiped_raft_leader_waits_until_a_new_leader_is_elected() {
    empty_and_join(3, 1);
}

#[test]
fn cluster_join_readmits_a_wiped_member_of_a_two_voter_cluster() {
    empty_and_join(2, 2);
}

#[test]
fn a_new_node_can_take_over_a_members_name_only_after_that_member_has_stopped() {
    let (mut cluster, seeds) = formed(3);
    let twin = || Starter::three(&["--join", &seeds]).named("node3@test");
    let refused = twin().spawn().ended();
    assert_eq!(refused.status.code(), Some(1), "{}", refused.printed);
    assert!(
        refused.printed.contains("another node named node3@test"),
        "{}",
        refused.printed
    );

    cluster.kill(3);
    let successor = twin().start();
    // The successor has replaced node 3, so a node started on node 3's old data directory must
    // exit.
    let port = cluster.node(3).resp.port();
    cluster.spawn(3, port, &[]);
    let old = cluster.take(3).ended();
    assert!(
        old.printed.contains("removed from the cluster"),
        "{}",
        old.printed
    );
    tests::agree(&[cluster.node(1), cluster.node(2), &successor]);
}

#[test]
fn writes_that_a_wiped_node_accepted_in_isolation_survive_when_it_rejoins() {
    let (mut cluster, seeds) = formed(3);
    set_and_get_everywhere(&cluster, "old", KEYS);
    cluster.replace_machine(3);
    cluster.kill(1);
    cluster.kill(2);
    // While its peers are down, the emptied node cannot be distinguished from a new node.
    cluster.restart(3);
    let mut client = cluster.node(3).client();
    for n in 0..KEYS {
        assert_eq!(client.run(&format!("SET new{n} v{n}")), Reply::ok());
    }
    cluster.restart(1);
    cluster.restart(2);
    assert_loading(cluster.node(3), "membership_lost", "emptied");

    cluster.restart_with(3, &["--join", &seeds]);
    settle(&mut cluster);
    get_everywhere(&cluster, "old", KEYS);
    get_everywhere(&cluster, "new", KEYS);
}

/// Returns a cluster of three stopped nodes. Each node has written the file that lists the
/// cluster's members.
fn stopped_members() -> Cluster {
    let (mut cluster, _) = formed(3);
    for number in 1..=3 {
        eventually("a member file with both peers", || {
            let text = std::fs::read_to_string(cluster.member_file(number)).ok()?;
            (text.matches("@test").count() == 3).then_some(())
        });
    }
    (1..=3).for_each(|number| cluster.kill(number));
    cluster
}

#[test]
fn a_wiped_node_refuses_commands_while_its_peers_are_down() {
    let mut cluster = stopped_members();
    cluster.wipe(3);
    for _ in 0..2 {
        cluster.restart(3);
        assert!(matches!(
            cluster.node(3).client().run("SET k v"),
            Reply::Error(_)
        ));
        assert_loading(cluster.node(3), "membership_lost", "emptied");
    }
    std::fs::remove_file(cluster.member_file(3)).unwrap();
    cluster.node_mut(3).await_ready();
    assert_eq!(cluster.node(3).client().run("SET k v"), Reply::ok());
}

#[test]
fn member_refuses_commands_if_restored_from_a_copy_made_before_other_nodes_joined() {
    let mut cluster = Cluster::apart(1, &["--ring-size", "8"]);
    let (data, copy) = (cluster.node(1).data.clone(), cluster.folder().join("copy"));
    cluster.kill(1);
    tests::copy(&data, &copy);
    cluster.restart(1);
    let second = cluster.add(&[]);
    cluster.join(second);
    eventually("the member file to be written", || {
        cluster.member_file(1).exists().then_some(())
    });
    cluster.kill(second);
    cluster.wipe(1);
    tests::copy(&copy, &data);
    cluster.restart(1);
    assert_loading(cluster.node(1), "membership_lost", "emptied");
}

#[test]
fn former_cluster_members_accept_writes_after_all_their_data_directories_are_deleted() {
    let mut cluster = stopped_members();
    (1..=3).for_each(|number| cluster.wipe(number));
    for number in 1..=3 {
        cluster.restart(number);
        assert_eq!(cluster.node(number).client().run("SET k v"), Reply::ok());
    }
}

#[test]
fn a_wiped_member_contacted_by_its_peers_refuses_commands_even_after_a_restart() {
    let (mut cluster, _) = formed(3);
    cluster.replace_machine(3);
    cluster.restart_with(3, &["--founding-delay", "1h"]);
    assert!(matches!(
        cluster.node(3).client().run("SET k v"),
        Reply::Error(_)
    ));
    eventually("the member file to be written", || {
        cluster.member_file(3).exists().then_some(())
    });
    (1..=3).for_each(|number| cluster.kill(number));
    cluster.restart(3);
    assert_loading(cluster.node(3), "membership_lost", "emptied");
}

#[test]
fn the_join_command_readmits_a_wiped_node_without_a_restart() {
    let (mut cluster, _) = formed(3);
    set_and_get_everywhere(&cluster, "k", KEYS);
    cluster.wipe(3);
    cluster.restart(3);
    assert_loading(cluster.node(3), "membership_lost", "emptied");
    super::seen_unreachable(&cluster, 3, &[1, 2]);
    cluster.join(3);
    settle(&mut cluster);
    get_everywhere(&cluster, "k", KEYS);
}

#[test]
fn a_wiped_node_at_a_new_address_is_found_through_the_seeds() {
    let (mut cluster, _) = formed(3);
    let (before, port) = (placement(&cluster, 1), Starter::reserve_ports());
    let seed = format!("127.0.0.1:{}", port + 2);
    cluster.replace_machine(1);
    cluster.restart_with(2, &["--join", &seed]);
    cluster.spawn(1, port, &[]).await_banner();
    assert_loading(cluster.node(1), "membership_lost", "emptied");

    cluster.wipe(1);
    cluster.restart_with(1, &["--join", &seed]);
    assert_eq!(placement(&cluster, 1), before);
}

#[test]
fn a_wiped_node_that_held_the_only_replica_is_not_replaced_automatically() {
    give_up_the_only_copy(&["--n", "1"]);
}

#[test]
fn node_replacement_is_not_automatic_if_any_service_has_only_one_replica() {
    let config = tempfile::NamedTempFile::new().expect("a temporary file can be created");
    std::fs::write(&config, "[service.kv]\nn = 1\nr = 1\nw = 1\n")
        .expect("the file can be written");
    give_up_the_only_copy(&["--config", arg(&config.path())]);
}

/// Starts two nodes with `flags`, which give `kv` a single replica. Then restarts node 2 with an
/// empty data directory, so that the only copy of its rows is lost.
fn give_up_the_only_copy(flags: &[&str]) {
    let mut cluster = Cluster::of(2, &[FLAGS, flags].concat());
    cluster.seated();
    set_and_get_everywhere(&cluster, "k", KEYS);
    let (seed, port) = (
        cluster.node(1).peer.to_string(),
        cluster.node(2).resp.port(),
    );
    let start_empty = |cluster: &mut Cluster| {
        let node = cluster.spawn(2, port, &["--join", &seed]);
        assert_loading(node, "joining", "host cluster down node2@test");
        eventually("node1 to lead as the only voter", || {
            let view = cluster.node(1).json("/v1/cluster");
            (view["claimant"] == "node1@test" && view["members"][1]["votes"] == false).then_some(())
        });
    };
    let (data, unmounted) = (
        cluster.node(2).data.clone(),
        cluster.folder().join("volume"),
    );
    cluster.kill(2);
    std::fs::rename(&data, &unmounted).expect("the directory can be renamed");
    start_empty(&mut cluster);
    cluster.wipe(2);
    std::fs::rename(&unmounted, &data).expect("the directory can be renamed");
    cluster.restart(2);
    settle(&mut cluster);
    get_everywhere(&cluster, "k", KEYS);

    cluster.wipe(2);
    start_empty(&mut cluster);
    cluster.node(1).must(&["cluster", "down", "node2@test"]);
    settle(&mut cluster);
}

#[test]
fn an_interrupted_replacement_of_a_wiped_node_resumes_during_a_ring_resize() {
    let mut cluster = Cluster::faulty(3, FLAGS);
    cluster.join(2);
    cluster.join(3);
    cluster.commit();
    cluster.seated();
    set_and_get_everywhere(&cluster, "k", KEYS);
    let (seed, port) = (
        cluster.node(1).peer.to_string(),
        cluster.node(3).resp.port(),
    );
    let data = cluster.node(3).data.clone();
    cluster.die_in_resize(3, 16);
    std::fs::remove_dir_all(data).expect("the directory can be deleted");
    cluster.end_at(3, "let-in", 0);
    cluster.spawn(3, port, &["--join", &seed]);
    assert!(!cluster.take(3).ended().status.success());

    assert!(cluster.node(1).json("/v1/cluster")["resize"].is_object());
    cluster.spawn(3, port, &["--join", &seed]);
    settle(&mut cluster);
    get_everywhere(&cluster, "k", KEYS);
}

#[test]
fn a_restored_node_that_reaches_no_member_logs_why_it_refuses_commands() {
    let mut cluster = Cluster::of(2, &[]);
    cluster.seated();
    cluster.stop(2);
    cluster.stop(1);
    cluster.restart_with(1, &["--assume-restored"]);
    assert!(cluster.node(1).client().run("GET k").is_error("LOADING"));
    let node = cluster.take(1);
    let log = node.banner.clone() + &node.terminate().printed;
    assert!(log.contains("refusing commands until another"), "{log}");
}
