//! Failover of a strong service when nodes stop, lose their disks or are partitioned.

use std::io::Write;
use std::sync::mpsc::{self, TryRecvError};

use tests::checkers::Verdict;
use tests::resp::{Reply, line};
use tests::{Cluster, eventually};

use super::{Load, SMALL, await_in_sync, deploy_vault, in_memory, retry, vaults, vaults_with};

#[test]
fn every_range_survives_the_loss_of_any_one_of_three_nodes() {
    let mut cluster = vaults(3);
    let mut load = Load::start(cluster.nodes(), true);
    for number in 1..=3 {
        cluster.kill(number);
        load.await_progress();
        let survivor = cluster.node(number % 3 + 1);
        for vault in 0..100 {
            let reply = retry(
                survivor,
                &format!("VNODE.WITH ID {number}-{vault} -- STORE w{vault} 1"),
            );
            assert_eq!(reply.items()[0], Reply::Int(number.try_into().unwrap()));
        }
        cluster.restart(number);
        await_in_sync(&cluster);
    }
    load.verdict().require();
}

#[test]
fn strong_commands_succeed_on_other_nodes_while_one_node_restarts_gracefully() {
    let mut cluster = vaults_with(3, &in_memory());
    for number in 1..=3 {
        let others = (1..=3).filter(|other| *other != number);
        let load = Load::start(others.map(|other| cluster.node(other)), false);
        cluster.stop(number);
        load.await_progress();
        cluster.restart(number);
        await_in_sync(&cluster);
        load.await_progress();
        assert_eq!(load.calls.failures(), []);
    }
}

#[test]
fn a_pipeline_keeps_its_order_while_primaries_change() {
    let mut cluster = vaults_with(3, &in_memory());
    let mut reader = cluster.node(1).client();
    let mut writer = reader.stream().try_clone().unwrap();
    let ((sent, expected), (stop, stopped)) = (mpsc::sync_channel(64), mpsc::channel::<()>());
    std::thread::spawn(move || {
        for id in (1..).take_while(|_| stopped.try_recv() == Err(TryRecvError::Empty)) {
            for vault in 0..8 {
                let command = line(&format!("STORE v{vault} {id}"));
                writer.write_all(&command).unwrap();
                sent.send(id).unwrap();
            }
        }
    });
    let checker = std::thread::spawn(move || {
        for id in expected {
            assert_eq!(reader.reply().items()[..2], [id, id].map(Reply::Int));
        }
    });
    for number in [2, 3] {
        cluster.stop(number);
        cluster.restart(number);
        await_in_sync(&cluster);
    }
    drop(stop);
    checker.join().unwrap();
}

#[test]
fn a_power_loss_of_all_nodes_loses_no_acknowledged_write() {
    let mut cluster = vaults(3);
    let mut load = Load::start(cluster.nodes(), true);
    (1..=3).for_each(|number| cluster.kill(number));
    for number in 1..=3 {
        let port = cluster.node(number).resp.port();
        cluster.spawn(number, port, &[]);
    }
    load.verdict().require();
}

#[test]
fn a_strong_service_stays_linearizable_when_a_node_is_restored_from_an_old_copy() {
    let mut cluster = vaults(3);
    let mut load = Load::start(cluster.nodes(), true);
    let (data, backup) = (
        cluster.node(2).data.clone(),
        cluster.folder().join("backup"),
    );
    cluster.kill(2);
    tests::copy(&data, &backup);
    cluster.restart(2);
    await_in_sync(&cluster);
    load.await_progress();

    cluster.wipe(2);
    tests::copy(&backup, &data);
    cluster.restart(2);
    await_in_sync(&cluster);
    cluster.seated();
    cluster.kill(1);
    load.verdict().require();
}

#[test]
fn strong_service_is_unavailable_while_every_running_voter_lags_or_was_restored_from_backup() {
    let mut cluster = vaults(3);
    let mut load = Load::start(cluster.nodes(), true);
    let (data, backup) = (
        cluster.node(2).data.clone(),
        cluster.folder().join("backup"),
    );
    eventually("node2 to create its cluster/marks file", || {
        data.join("cluster/marks").exists().then_some(())
    });
    cluster.kill(2);
    tests::copy(&data, &backup);
    cluster.restart(2);
    await_in_sync(&cluster);
    cluster.kill(3);
    load.await_progress();
    cluster.kill(1);
    cluster.wipe(2);
    tests::copy(&backup, &data);

    cluster.restart(2);
    let reply = cluster.node(2).client().run("PEEK {a}");
    assert!(format!("{reply:?}").contains("older copy"), "{reply:?}");
    cluster.restart(3);
    let problems = cluster.node(2).json("/v1/status")["problems"].to_string();
    assert!(problems.contains("restored_voter"), "{problems}");
    cluster.restart(1);
    await_in_sync(&cluster);
    load.verdict().require();
}

#[test]
fn a_wiped_node_gets_its_data_back_so_the_cluster_survives_another_node_failure() {
    let mut cluster = vaults(3);
    let mut load = Load::start([cluster.node(1)], true);
    cluster.wipe(2);
    load.await_progress();
    cluster.restart(2);
    cluster.join(2);
    cluster.agree();
    await_in_sync(&cluster);
    cluster.seated();
    cluster.kill(3);
    load.verdict().require();
}

#[test]
fn in_a_network_partition_only_the_majority_side_serves_strong_commands() {
    let Some(cluster) = Cluster::in_network(3, SMALL) else {
        return;
    };
    cluster.seated();
    deploy_vault(&cluster);
    cluster.network().cut(&[1], &[2, 3]);
    Load::start([cluster.node(2), cluster.node(3)], true)
        .verdict()
        .require();
    eventually("the minority side to return CLUSTERDOWN", || {
        let reply = cluster.node(1).client().run("PEEK v1");
        assert!(matches!(reply, Reply::Error(_)), "{reply:?}");
        reply.is_error("CLUSTERDOWN").then_some(())
    });
    cluster.network().heal();
    await_in_sync(&cluster);
    let state = |number: usize| retry(cluster.node(number), "PEEK v1").items();
    assert_eq!(state(1), state(2));
}
