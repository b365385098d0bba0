//! Sends the same random commands to the `redis` guest and to a real redis-server, and compares
//! every reply.
//!
//! `REDIS_SEEDS=10..200` runs other seeds, and `REDIS_SEEDS=17` repeats one.

mod compare;
mod generator;
mod scripts;
mod templates;
mod wire;

use std::ops::Range;

use tests::RedisServer;

use self::compare::{Pair, show};
use self::generator::Generator;
use self::wire::Connection;

const STEPS: usize = 2500;
/// The number of steps between comparisons of all keys' contents.
const STEPS_PER_AUDIT: usize = 500;

fn seeds() -> Range<u64> {
    let text = std::env::var("REDIS_SEEDS").unwrap_or_else(|_| "0..4".into());
    let number = |text: &str| text.parse::<u64>().expect("REDIS_SEEDS is N or N..M");
    match text.split_once("..") {
        Some((start, end)) => number(start)..number(end),
        None => number(&text)..number(&text) + 1,
    }
}

/// Whether `SORT ALPHA` on this Redis server compares bytes, as the guest always does. In Redis the
/// order depends on the server's locale.
fn sorts_by_bytes(server: &RedisServer) -> bool {
    let mut client = server.client();
    client.run("RPUSH letters a B");
    client.run("SORT letters ALPHA") == ["B", "a"].into()
}

#[test]
fn random_commands_get_the_same_replies_as_from_redis() {
    // Raise `hz`, because Redis checks timeouts only that many times a second.
    let Some(server) = RedisServer::start(&["--hz", "500"]) else {
        return;
    };
    let (cluster, compares_alpha) = (super::single(1), sorts_by_bytes(&server));
    for seed in seeds() {
        let mut ours = Connection::new(cluster.nodes().next().unwrap().socket());
        let mut redis = Connection::new(server.client().stream().try_clone().unwrap());
        let protocol = if seed % 2 == 0 { "2" } else { "3" };
        for connection in [&mut ours, &mut redis] {
            assert!(connection.call(&["HELLO", protocol]).items().len() > 1);
            connection.call(&["FLUSHALL"]);
        }
        let mut pair = Pair {
            ours: &mut |words| ours.call(words),
            redis: &mut |words| redis.call(words),
            queued: Vec::new(),
        };
        let mut generator = Generator::new(seed);
        for step in 1..=STEPS {
            let mut commands = generator.step();
            commands.retain(|words| compares_alpha || !words.contains(&b"ALPHA".to_vec()));
            let mut result = commands.iter().try_for_each(|words| pair.check(words));
            if step % STEPS_PER_AUDIT == 0 {
                result = result.and_then(|()| pair.check_contents());
            }
            if let Err(difference) = result {
                let commands: Vec<_> = commands.iter().map(|words| show(words)).collect();
                let commands = commands.join("\n");
                panic!(
                    "REDIS_SEEDS={seed}, RESP{protocol}: {difference}\nstep {step}:\n{commands}"
                );
            }
        }
    }
}
