//! A guarded rollout compares the writes of two versions byte for byte. It fails if this guest
//! splits, merges or encodes pages in another way than the released one.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use guest_sdk::testing::{Door, TestVnode};
use redis_guest::Redis;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

/// Enough for trees of three levels.
const ROUNDS: u64 = 4000;

/// Repeats each phase, and hashes the rows that it leaves. In its commands, `#` is the round, `?`
/// a random round, and `$` a value of random length.
fn digest(phases: [&str; 2]) -> u64 {
    let mut redis = TestVnode::<Redis>::new().single().through(Door::Typed);
    redis.call("XGROUP CREATE stream group 0 MKSTREAM").unwrap();
    let mut digest = Xxh3Default::new();
    for phase in phases {
        for round in 1..=ROUNDS {
            for command in phase.split("; ") {
                let random = xxh3_64(format!("{command}{round}").as_bytes()) % ROUNDS;
                let command = command
                    .replace('#', &round.to_string())
                    .replace('?', &random.to_string())
                    .replace('$', &"v".repeat(1 + (random % 300) as usize));
                redis.call(command).unwrap();
            }
        }
        for (key, value) in redis.rows() {
            digest.update(&key);
            digest.update(&value);
        }
    }
    digest.digest()
}

#[test]
fn large_collections_have_the_rows_that_release_0_1_2_writes() {
    let workloads = [
        ["HSET hash ? $", "HDEL hash ?"],
        [
            "LPUSH list $; RPUSH list $",
            "LSET list -30 $; LMOVE list other RIGHT LEFT",
        ],
        ["ZADD zset ? #$; ZADD zset # ?", "ZREM zset ?; ZPOPMIN zset"],
        [
            "XADD stream # field $; XREADGROUP GROUP group me STREAMS stream >",
            "XACK stream group ?; XDEL stream ?; XADD stream MAXLEN ~ 3000 9999-* field $",
        ],
    ];
    let released = [
        0xc719_9b1c_d615_35b1,
        0xe2ff_b57a_58bb_abdc,
        0xdd4c_d247_5f30_9670,
        0x3e2a_450b_be7e_22f0,
    ];
    assert_eq!(workloads.map(digest), released);
}
