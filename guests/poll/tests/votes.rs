//! Voting, in the native test kit.

use guest_sdk::testing::TestVnode;
use poll::{Poll, Polls};
use serde_json::json;

#[test]
fn each_poll_counts_its_own_votes() {
    let mut polls = TestVnode::<Polls>::new();
    for (poll, option) in [("lunch", "soup"), ("lunch", "pie"), ("lunch", "soup"), ("tea", "pie")] {
        polls.run(Poll(poll.into()).vote(option)).unwrap();
    }
    let mut results = |poll: &str| json!(polls.run(Poll(poll.into()).results()).unwrap());
    assert_eq!(results("lunch"), json!({"pie": 1, "soup": 2}));
    assert_eq!(results("tea"), json!({"pie": 1}));
    assert_eq!(results("dinner"), json!({}));
}

#[test]
fn a_full_poll_takes_votes_but_no_new_options() {
    let mut polls = TestVnode::<Polls>::new();
    let mut vote = |option: &str| {
        let voted = polls.run(Poll("lunch".into()).vote(option));
        voted.map_err(|error| error.code().to_owned())
    };
    assert_eq!(vote(""), Err("INVALID".into()));
    for option in 0..100 {
        assert_eq!(vote(&option.to_string()), Ok(1));
    }
    assert_eq!(vote("100"), Err("CONFLICT".into()));
    assert_eq!(vote("99"), Ok(2));
}
