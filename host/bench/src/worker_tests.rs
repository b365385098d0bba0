use std::collections::{BTreeMap, HashSet};

use super::super::random::Keys;
use super::super::windows::Cell;
use super::*;

pub(crate) fn shared(workload: Workload) -> Shared {
    Shared {
        workload,
        values: Values::new(1, 100),
        keys: Keys::new(0, 50, None).unwrap(),
        refilled: HashSet::new(),
        seed: 1,
        workers: 1,
    }
}

pub(crate) fn tally(shared: &Shared) -> Tally {
    let cells = vec![Cell::empty().unwrap(); shared.workload.operations.len()];
    let second = Duration::from_secs(1);
    Tally {
        windows: Windows::new(cells, second, second),
        failures: Failures::default(),
    }
}

/// An in-memory fake server. Tests corrupt its rows to provoke incorrect replies.
#[derive(Default)]
struct Store {
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Store {
    fn answer(&mut self, requests: &[u8]) -> Vec<u8> {
        let (mut args, mut at, mut out) =
            (vnode_protocol::resp::codec::Args::default(), 0, Vec::new());
        let limits = vnode_protocol::resp::codec::Limits::default();
        while at < requests.len() {
            let rest = &requests[at..];
            let vnode_protocol::resp::codec::Progress::Complete { consumed } =
                vnode_protocol::resp::codec::parse(rest, &limits, &mut args).unwrap()
            else {
                panic!("expected a complete request");
            };
            let words = args.of(rest).to_vec();
            match words[0] {
                b"PUT" => {
                    self.rows.insert(words[1].to_vec(), words[2].to_vec());
                    out.extend(b"+OK\r\n");
                }
                _ => match self.rows.get(words[1]) {
                    Some(value) => {
                        out.extend(format!("${}\r\n", value.len()).bytes());
                        out.extend(value);
                        out.extend(b"\r\n");
                    }
                    None => out.extend(b"$-1\r\n"),
                },
            }
            at += consumed;
        }
        out
    }
}

/// Runs `rounds` pipelines of eight requests against the fake store.
fn rounds(
    worker: &mut Worker,
    shared: &Shared,
    store: &mut Store,
    tally: &mut Tally,
    rounds: usize,
) {
    for round in 0..rounds {
        let now = Duration::from_micros(round as u64);
        for _ in 0..8 {
            worker.enqueue(shared, now, now);
        }
        let requests = std::mem::take(&mut worker.output);
        let answers = store.answer(&requests);
        let consumed_bytes = worker
            .receive(&answers, now + Duration::from_micros(5), shared, tally)
            .unwrap();
        assert_eq!((consumed_bytes, worker.in_flight()), (answers.len(), 0));
    }
}

#[test]
fn benchmark_worker_reports_no_failures_for_a_correct_store_and_detects_lost_puts() {
    let shared = shared(Workload::named("rkv").unwrap());
    let (mut worker, mut store, mut tally) =
        (Worker::new(0, &shared), Store::default(), tally(&shared));
    rounds(&mut worker, &shared, &mut store, &mut tally, 500);
    assert_eq!(tally.failures, Failures::default());
    store.rows.clear();
    rounds(&mut worker, &shared, &mut store, &mut tally, 5);
    let kinds: Vec<&str> = tally
        .failures
        .0
        .keys()
        .map(|(_, kind)| kind.as_str())
        .collect();
    assert!(kinds.contains(&"missing"), "{kinds:?}");
    let total = tally.windows.end(Duration::from_secs(1));
    let all: u64 = total
        .cells
        .iter()
        .map(|cell| cell.successful + cell.failed)
        .sum();
    assert_eq!(all, 505 * 8);
}

#[test]
fn benchmark_worker_detects_stale_values_and_values_of_other_keys() {
    let shared = shared(Workload::named("rkv").unwrap());
    for (kind, falsify) in [
        (
            "stale",
            (|old: &BTreeMap<_, _>, _| old.clone())
                as fn(
                    &BTreeMap<Vec<u8>, Vec<u8>>,
                    &BTreeMap<Vec<u8>, Vec<u8>>,
                ) -> BTreeMap<Vec<u8>, Vec<u8>>,
        ),
        ("wrong", |_, new| {
            new.keys()
                .cloned()
                .zip(new.values().rev().cloned())
                .collect()
        }),
    ] {
        let (mut worker, mut store, mut tally) =
            (Worker::new(0, &shared), Store::default(), tally(&shared));
        rounds(&mut worker, &shared, &mut store, &mut tally, 100);
        let old = store.rows.clone();
        rounds(&mut worker, &shared, &mut store, &mut tally, 100);
        store.rows = falsify(&old, &store.rows);
        rounds(&mut worker, &shared, &mut store, &mut tally, 3);
        assert!(
            tally.failures.0.keys().any(|(_, found)| found == kind),
            "{kind}: {:?}",
            tally.failures
        );
    }
}

#[test]
fn unacknowledged_put_that_takes_effect_late_is_not_reported_as_incorrect() {
    let shared = shared(Workload::named("rkv").unwrap());
    let (mut worker, mut store, mut tally) =
        (Worker::new(0, &shared), Store::default(), tally(&shared));
    let mut late = VecDeque::new();
    for round in 0..300 {
        rounds(&mut worker, &shared, &mut store, &mut tally, 2);
        (0..8).for_each(|_| worker.enqueue(&shared, Duration::ZERO, Duration::ZERO));
        let mut puts = Store::default();
        puts.answer(&worker.output);
        late.push_back(puts.rows);
        if round % 2 == 0 {
            worker.lose("timeout", "no answer", &mut tally);
        } else {
            worker.output.clear();
            let refusals = b"-TIMEOUT no quorum\r\n".repeat(8);
            let consumed_bytes = worker.receive(&refusals, Duration::ZERO, &shared, &mut tally);
            assert_eq!(consumed_bytes, Ok(refusals.len()));
        }
        if late.len() > 5 {
            store.rows.extend(late.pop_front().unwrap());
        }
    }
    let kinds = tally.failures.0.keys().map(|(_, kind)| kind.as_str());
    let kinds: std::collections::BTreeSet<&str> = kinds.collect();
    assert!(kinds.into_iter().eq(["TIMEOUT", "timeout"]));
}

#[test]
fn benchmark_worker_groups_failures_by_error_code_or_by_why_no_reply_arrived() {
    let shared = shared(Workload::named("write").unwrap());
    let (mut worker, mut tally) = (Worker::new(0, &shared), tally(&shared));
    (0..4).for_each(|_| worker.enqueue(&shared, Duration::ZERO, Duration::ZERO));
    let consumed_bytes = worker.receive(
        b"-NOREPLICAS wanted w=2\r\n+OK\r\n-NO",
        Duration::from_millis(1),
        &shared,
        &mut tally,
    );
    assert_eq!((consumed_bytes, worker.in_flight()), (Ok(29), 2));
    worker.lose("lost", "connection reset", &mut tally);
    assert_eq!((worker.in_flight(), worker.output.len()), (0, 0));
    let failures: Vec<_> = tally
        .failures
        .0
        .iter()
        .map(|((_, kind), (count, words))| (kind.as_str(), *count, words.as_str()))
        .collect();
    assert_eq!(
        failures,
        [
            ("NOREPLICAS", 1, "NOREPLICAS wanted w=2"),
            ("lost", 2, "connection reset")
        ]
    );
}

#[test]
fn benchmark_worker_rejects_unsolicited_and_non_resp_replies() {
    let shared = shared(Workload::named("write").unwrap());
    let (mut worker, mut tally) = (Worker::new(0, &shared), tally(&shared));
    assert_eq!(
        worker.receive(b"+OK\r\n", Duration::ZERO, &shared, &mut tally),
        Err(Malformed)
    );
    worker.enqueue(&shared, Duration::ZERO, Duration::ZERO);
    assert_eq!(
        worker.receive(b"HTTP/1.1 400\r\n", Duration::ZERO, &shared, &mut tally),
        Err(Malformed)
    );
}

#[test]
fn scan_workload_continues_from_the_returned_cursor() {
    let shared = shared(Workload::named("scan").unwrap());
    let (mut worker, mut tally) = (Worker::new(0, &shared), tally(&shared));
    worker.enqueue(&shared, Duration::ZERO, Duration::ZERO);
    assert!(
        worker
            .output
            .starts_with(b"*4\r\n$4\r\nSCAN\r\n$1\r\n0\r\n")
    );
    worker.output.clear();
    worker
        .receive(
            b"*2\r\n$2\r\n42\r\n*1\r\n$1\r\nk\r\n",
            Duration::ZERO,
            &shared,
            &mut tally,
        )
        .unwrap();
    worker.enqueue(&shared, Duration::ZERO, Duration::ZERO);
    assert!(
        worker
            .output
            .starts_with(b"*4\r\n$4\r\nSCAN\r\n$2\r\n42\r\n")
    );
    worker
        .receive(b"*0\r\n", Duration::ZERO, &shared, &mut tally)
        .unwrap();
    assert_eq!(
        tally
            .failures
            .0
            .keys()
            .next()
            .map(|(_, kind)| kind.as_str()),
        Some("unexpected")
    );
}

#[test]
fn same_seed_and_worker_generate_the_same_requests() {
    let shared = shared(Workload::named("rkv").unwrap());
    let requests = |number| {
        let mut worker = Worker::new(number, &shared);
        (0..100).for_each(|_| worker.enqueue(&shared, Duration::ZERO, Duration::ZERO));
        worker.output
    };
    assert_eq!(requests(3), requests(3));
    assert_ne!(requests(3), requests(4));
}
