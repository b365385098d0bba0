//! Tests scripts and streams where the cluster matters: failover, budgets, sharding and waiting.

use tests::resp::{Reply, line};
use tests::{Cluster, Node, eventually};

use super::{primary, run, serving, sharded, shown, single};
use crate::strong::{SMALL, retry};

const LIBRARY: &str = "#!lua name=shop\nredis.register_function('sell', function(k) return \
 redis.call('INCR', k[1]) end)";

#[test]
fn scripts_functions_and_pending_entries_survive_a_failover_and_a_restart() {
    let mut cluster = serving(Cluster::of_redis(3, "single", SMALL));
    let client = &mut cluster.node(1).client();
    let digest = client
        .call(&["SCRIPT", "LOAD", "return redis.call('INCR', KEYS[1])"])
        .text();
    client.call(&["FUNCTION", "LOAD", LIBRARY]);
    run(
        client,
        "XADD jobs 1 a b; XGROUP CREATE jobs g 0; XREADGROUP GROUP g me STREAMS jobs >",
    );
    let assert_kept = |node: &Node, calls: i64| {
        assert_eq!(
            shown(retry(node, "XPENDING jobs g")),
            "[1 1-0 1-0 [[me 1]]]"
        );
        assert_eq!(
            retry(node, &format!("EVALSHA {digest} 1 scripted")).int(),
            calls
        );
        assert_eq!(retry(node, "FCALL sell 1 sold").int(), calls);
    };
    let victim = primary(&cluster, "jobs");
    cluster.kill(victim);
    assert_kept(cluster.node(victim % 3 + 1), 1);
    (1..=3)
        .filter(|number| *number != victim)
        .for_each(|number| cluster.kill(number));
    (1..=3).for_each(|number| cluster.restart(number));
    assert_kept(cluster.node(1), 2);
}

#[test]
fn a_script_that_exceeds_its_time_or_memory_changes_nothing() {
    let cluster = serving(Cluster::of_redis(
        1,
        "single",
        &["--storage", "memory", "--command-budget", "500ms"],
    ));
    let client = &mut cluster.node(1).client();
    let endless = [
        "while true do pcall(function() while true do end end) end",
        "local s = 'x' while true do s = s .. s end",
        // The command fails after it has stored the first value.
        "redis.pcall('MSET', 'first', 1, ('k'):rep(1e6), 2)",
    ];
    for ending in endless {
        let reply = client.call(&["EVAL", &format!("redis.call('SET', 'k', 1) {ending}"), "0"]);
        assert!(matches!(reply, Reply::Error(_)), "{ending}: {reply:?}");
        assert_eq!(shown(retry(cluster.node(1), "DBSIZE")), "0", "{ending}");
    }
    assert_eq!(client.call(&["EVAL", "return 7", "0"]).int(), 7);
}

#[test]
fn in_a_sharded_service_a_script_reaches_the_tag_of_its_first_key() {
    let cluster = sharded(1);
    let client = &mut cluster.node(1).client();
    let digest = client
        .call(&["SCRIPT", "LOAD", "return redis.call('INCR', ARGV[1])"])
        .text();
    for tag in 0..20 {
        assert_eq!(
            run(client, &format!("EVALSHA {digest} 1 {tag} {{{tag}}}:count")),
            "1"
        );
    }
    for command in [
        format!("EVALSHA {digest} 1 a b"),
        "FUNCTION LIST".into(),
        "RENAME a b".into(),
    ] {
        let refusal = client.run(&command).text();
        assert!(refusal.contains("single"), "{command}: {refusal}");
    }
}

#[test]
fn blocked_stream_readers_all_get_an_entry_and_a_group_gets_it_once() {
    let cluster = single(1);
    let (node, mut writer) = (cluster.node(1), cluster.node(1).client());
    run(&mut writer, "SELECT 2; XADD s 1 old 0; XGROUP CREATE s g $");
    let commands = [
        "XREAD BLOCK 0 STREAMS none s $ $",
        "XREAD BLOCK 0 STREAMS s $",
        "XREADGROUP GROUP g a BLOCK 0 STREAMS s >",
        "XREADGROUP GROUP g b BLOCK 0 STREAMS s >",
    ];
    let mut readers = commands.map(|command| {
        let mut reader = node.client();
        reader.run("SELECT 2");
        reader.send(&line(command));
        reader
    });
    eventually("the readers to block", || {
        writer
            .run("INFO clients")
            .text()
            .contains("blocked_clients:4")
            .then_some(())
    });
    run(&mut writer, "XADD s 2 new 1");
    let entry = |id: u8| format!("[[s [[{id}-0 [new 1]]]]]");
    for reader in &mut readers[..2] {
        assert_eq!(shown(reader.reply()), entry(2));
    }
    eventually("a consumer to take the entry", || {
        run(&mut writer, "XPENDING s g")
            .starts_with("[1 ")
            .then_some(())
    });
    run(&mut writer, "XADD s 3 new 1");
    let mut taken = Vec::from_iter(readers[2..].iter_mut().map(|reader| shown(reader.reply())));
    taken.sort();
    assert_eq!(taken, [entry(2), entry(3)]);
}
