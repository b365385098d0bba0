//! Transactions that read and append to the lists of the `teller` guest, for simulated and real
//! nodes alike. The crate `adya` checks their history for strict serializability.

use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use adya::{History, Opts, Report, Valid, Workload};
use serde_json::{Value, json};

use crate::dice::Dice;
use crate::resp::Reply;

/// The number of lists in use at one time.
const LISTS: usize = 6;
/// A new list replaces the oldest one after this many transactions, so that reads stay short.
const TURNS_PER_LIST: usize = 20;
/// The most attempts of a transaction that has an idempotency token.
const ATTEMPTS: usize = 4;

/// The history of all clients, in Jepsen's format.
#[derive(Default)]
pub struct Lists {
    events: Mutex<Vec<Value>>,
    begun: AtomicUsize,
    committed: AtomicUsize,
}

#[derive(Clone, Copy)]
enum Step {
    Read(usize),
    Append(usize, usize),
}

impl Step {
    fn command(&self) -> String {
        match self {
            Step::Read(list) => format!("ITEMS l{list}"),
            Step::Append(list, number) => format!("PUSH l{list} {number}"),
        }
    }
}

impl Lists {
    /// The number of transactions that have succeeded.
    pub fn committed(&self) -> usize {
        self.committed.load(SeqCst)
    }

    /// Runs and records a random transaction. If `send` returns an error, its outcome is unknown.
    pub async fn turn(&self, dice: &mut Dice, send: impl AsyncFnMut(&[&str]) -> io::Result<Reply>) {
        let id = self.begun.fetch_add(1, SeqCst);
        let (reads, together) = [(0, 2), (0, 4), (1, 1), (2, 2), (3, 0)][dice.index(5)];
        let steps = Vec::from_iter((0..reads + together).map(|nth| {
            let list = id / TURNS_PER_LIST + dice.index(LISTS);
            match nth < reads || dice.percent(25) {
                true => Step::Read(list),
                false => Step::Append(list, id * 10 + nth),
            }
        }));
        let mut script = Vec::from_iter(steps.iter().map(Step::command));
        let mut commands = script.split_off(reads);
        if together > 0 {
            commands.extend(dice.percent(5).then(|| format!("REFUSE r{id}")));
            script.push(format!("atomic {}", commands.join(", ")));
        }
        self.run(id, &steps, &script.join("; "), dice.percent(30), send)
            .await;
    }

    /// Reads every list until that succeeds, which shows lost appends and holds that never end.
    pub async fn read_all(&self, mut send: impl AsyncFnMut(&[&str]) -> io::Result<Reply>) {
        for step in (0..self.begun.load(SeqCst) / TURNS_PER_LIST + LISTS).map(Step::Read) {
            let next_id = || self.begun.fetch_add(1, SeqCst);
            let mut failures = 0;
            while !self
                .run(next_id(), &[step], &step.command(), false, &mut send)
                .await
            {
                failures += 1;
                assert!(failures < 20, "{} keeps failing", step.command());
            }
        }
    }

    /// Returns whether the transaction has succeeded.
    async fn run(
        &self,
        id: usize,
        steps: &[Step],
        script: &str,
        retries: bool,
        mut send: impl AsyncFnMut(&[&str]) -> io::Result<Reply>,
    ) -> bool {
        let token = format!("t{id}");
        let words = ["VNODE.WITH", "ID", &token, "--", "TRANSACT", script];
        let (words, attempts) = if retries {
            (&words[..], ATTEMPTS)
        } else {
            (&words[4..], 1)
        };
        self.record(id, "invoke", steps, Vec::new());
        let mut outcome = "fail";
        for _ in 0..attempts {
            match send(words).await {
                Ok(Reply::Error(text)) if !text.starts_with("TIMEOUT") => {
                    let expected = ["REFUSED", "CLUSTERDOWN", "TRYAGAIN", "BUSY", "LOADING"];
                    assert!(
                        expected.iter().any(|code| text.starts_with(code)),
                        "{script}: {text}"
                    );
                }
                Ok(Reply::Error(_)) | Err(_) => outcome = "info",
                Ok(reply) => {
                    let lists = serde_json::from_str(&reply.text()).expect("lists");
                    self.record(id, "ok", steps, lists);
                    self.committed.fetch_add(1, SeqCst);
                    return true;
                }
            }
        }
        self.record(id, outcome, steps, Vec::new());
        false
    }

    fn record(&self, id: usize, kind: &str, steps: &[Step], lists: Vec<Value>) {
        let mut lists = lists.into_iter();
        let value = Vec::from_iter(steps.iter().map(|step| match step {
            Step::Read(list) => json!(["r", list, lists.next()]),
            Step::Append(list, number) => json!(["append", list, number]),
        }));
        let event = json!({"type": kind, "process": id, "value": value});
        self.events
            .lock()
            .expect("no client has panicked")
            .push(event);
    }

    /// The checker's report. All clients must have stopped.
    pub fn check(&self) -> Report {
        let events = json!(*self.events.lock().expect("no client has panicked"));
        let history = History::from_json(&events.to_string()).expect("a history");
        let options = Opts {
            models: vec!["strict-serializable".into()],
            timeout: crate::PATIENCE,
            ..Opts::default()
        };
        adya::check(&history, Workload::ListAppend, &options)
    }

    /// Asserts that the history is strictly serializable.
    pub fn require_valid(&self) {
        let report = self.check();
        println!(
            "{} of {:?} transactions succeeded",
            self.committed(),
            self.begun
        );
        for anomaly in report.anomalies.values().filter_map(|all| all.first()) {
            println!("{}: {}", anomaly.kind, anomaly.explanation);
        }
        assert_eq!(report.valid, Valid::True, "{:?}", report.anomaly_types);
    }
}
