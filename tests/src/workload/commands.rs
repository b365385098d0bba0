//! Maps workload requests to commands of the built-in guests, and their replies to outcomes.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::{Kind, Plan, Request};
use crate::checkers::{Action, Answer, History, Outcome, Row};
use crate::resp::Reply;

/// The key prefix of sets that store each element under its own key.
pub const BAG: &str = "bag-";
/// The key prefix of sets that store each element as a separate counter. Adding the element
/// increments its counter, so a count above 1 means that the command ran twice.
pub const ONCE: &str = "once-";
/// The key prefix of sets that are stored under a single key.
pub const SET: &str = "set-";
/// The key prefix of causal registers, which have siblings.
pub const CAUSAL: &str = "causal-";
/// The key prefix of single-value registers.
pub const REGISTER: &str = "register-";
/// The key prefix of counters.
pub const COUNTER: &str = "counter-";

/// The plans of the five workloads. Each client moves to new keys after every `turns_per_round`
/// requests.
pub fn plans(turns_per_round: u64) -> [Plan; 5] {
    let plan = |kind, prefix: &str, reads_percent| Plan {
        prefix: prefix.into(),
        reads_percent,
        // Send no deletes. The kv guest's deletes carry no context, so the checker cannot determine
        // which versions they supersede.
        deletes_percent: 0,
        turns_per_round: Some(turns_per_round),
        ..Plan::new(kind)
    };
    [
        plan(Kind::Set, BAG, 0),
        plan(Kind::Set, ONCE, 0),
        plan(Kind::Set, SET, 10),
        plan(Kind::Causal, CAUSAL, 10),
        plan(Kind::Counter, COUNTER, 10),
    ]
}

/// A workload client that sends commands to the built-in guests.
#[derive(Default)]
pub struct Session {
    /// The causal context from the last read of each register.
    contexts: BTreeMap<String, String>,
}

impl Session {
    /// Performs a request, which may take several commands. `call` runs one command, and an error
    /// from it means that the outcome is unknown.
    ///
    /// # Panics
    /// On a malformed reply, or a request that none of these workloads generates.
    pub async fn ask(
        &mut self,
        request: &Request,
        mut call: impl AsyncFnMut(&[&str]) -> io::Result<Reply>,
    ) -> Outcome {
        let key = request.key.as_str();
        let asked = match &request.action {
            Action::Add { element } if key.starts_with(BAG) => {
                let (key, element) = (format!("{key}:{element}"), element.to_string());
                let reply = call(&["SET", &key, &element]).await;
                written(reply).map(|_| Answer::Done)
            }
            Action::Add { element } if key.starts_with(ONCE) => {
                let reply = call(&["INCR", &format!("{key}:{element}")]).await;
                written(reply).map(|_| Answer::Done)
            }
            Action::Add { element } => add(key, *element, &mut call).await,
            Action::Put { id, read } => {
                let context = self.contexts.get(key).filter(|_| !read.is_empty());
                let context = context.cloned().unwrap_or_default();
                let reply = call(&["VPUT", key, &id.to_string(), &context]).await;
                written(reply).map(|_| Answer::Done)
            }
            Action::Write { value } => {
                let reply = call(&["SET", key, &value.to_string()]).await;
                written(reply).map(|_| Answer::Done)
            }
            Action::Increment { .. } => {
                written(call(&["INCR", key]).await).map(|reply| count(&reply))
            }
            Action::Read if key.starts_with(COUNTER) => {
                read(call(&["COUNT", key]).await).map(|reply| count(&reply))
            }
            Action::Read if key.starts_with(REGISTER) => {
                read(call(&["GET", key]).await).map(|reply| {
                    let value = match reply {
                        Reply::Nil => None,
                        value => Some(value.text().parse().expect("a number")),
                    };
                    Answer::Values(value.into_iter().collect())
                })
            }
            Action::Read => read(call(&["VGET", key]).await).map(|reply| {
                let (context, values) = versions(reply);
                self.contexts.insert(key.to_owned(), context);
                Answer::Values(values.into_iter().flatten().collect())
            }),
            other => panic!("unsupported action: {other}"),
        };
        match asked {
            Ok(answer) => Outcome::Ok(answer),
            Err(outcome) => outcome,
        }
    }
}

/// Adds `element` to a set that is stored under one key. Reads all siblings, and replaces them with
/// their union plus the element.
async fn add(
    key: &str,
    element: u64,
    call: &mut impl AsyncFnMut(&[&str]) -> io::Result<Reply>,
) -> Result<Answer, Outcome> {
    let (context, mut values) = versions(read(call(&["VGET", key]).await)?);
    values.push(BTreeSet::from([element]));
    let all: BTreeSet<u64> = values.into_iter().flatten().collect();
    let all: Vec<String> = all.iter().map(u64::to_string).collect();
    written(call(&["VPUT", key, &all.join(" "), &context]).await)?;
    Ok(Answer::Done)
}

/// Classifies a read's reply. A read has no effect, so every error is a definite failure.
fn read(reply: io::Result<Reply>) -> Result<Reply, Outcome> {
    written(reply).map_err(|outcome| match outcome {
        Outcome::Unknown(why) => Outcome::Fail(why),
        other => other,
    })
}

fn written(reply: io::Result<Reply>) -> Result<Reply, Outcome> {
    match reply {
        Ok(Reply::Error(text)) if has_no_effect(&text) => Err(Outcome::Fail(text)),
        Ok(Reply::Error(text)) => Err(Outcome::Unknown(text)),
        Ok(reply) => Ok(reply),
        Err(error) => Err(Outcome::Unknown(error.to_string())),
    }
}

/// Whether an error guarantees that nothing was written, because the command was rejected before it
/// ran.
pub(super) fn has_no_effect(error: &str) -> bool {
    let says = |words: &str| error.contains(words);
    says("cannot be reached; retry")
        || says("NOREPLICAS wanted r=")
        || says("nothing was written")
        || error.starts_with("BUSY")
}

/// Parses the reply of INCR or COUNT.
///
/// # Panics
/// If it is not a non-negative integer.
pub fn count(reply: &Reply) -> Answer {
    Answer::Count(u64::try_from(reply.int()).expect("a non-negative count"))
}

/// Parses the reply of VGET into the context and the numbers in each sibling.
///
/// # Panics
/// If the reply has another shape.
pub fn versions(reply: Reply) -> (String, Vec<BTreeSet<u64>>) {
    let parts = reply.items();
    let numbers = |value: &Reply| {
        let text = value.text();
        let numbers = text.split(' ').map(|number| number.parse::<u64>());
        numbers.map(|number| number.expect("a number")).collect()
    };
    let values = parts[1].clone().items().iter().map(numbers).collect();
    (parts[0].text(), values)
}

/// The stored keys that a history touched, each with its service. [`BAG`] and [`ONCE`] sets have
/// one key per element.
pub fn keys(history: &History) -> Vec<(&'static str, String)> {
    let mut keys = BTreeSet::new();
    for operation in &history.operations {
        let key = operation.key.clone();
        match operation.action.written() {
            Some(element) if key.starts_with(BAG) => {
                keys.insert(("kv", format!("{key}:{element}")));
            }
            Some(element) if key.starts_with(ONCE) => {
                keys.insert(("counter", format!("{key}:{element}")));
            }
            _ if key.starts_with(COUNTER) => {
                keys.insert(("counter", key));
            }
            _ => {
                keys.insert(("kv", key));
            }
        }
    }
    keys.into_iter().collect()
}

/// The final contents of all keys of a run, grouped by checker.
#[derive(Clone, Debug, Default)]
pub struct End {
    /// The elements of each set, for all kinds of set.
    pub sets: BTreeMap<String, BTreeSet<u64>>,
    /// The values of each causal register.
    pub registers: BTreeMap<String, BTreeSet<u64>>,
    /// The sum of each counter.
    pub counters: BTreeMap<String, u64>,
    /// The number of executions of each command that adds an element to a [`ONCE`] set.
    pub runs: Vec<Row>,
}

impl End {
    /// The command that reads the final value of a key returned by [`keys`].
    pub fn command<'a>(service: &str, key: &'a str) -> [&'a str; 2] {
        match service {
            "counter" => ["COUNT", key],
            _ => ["VGET", key],
        }
    }

    /// Records the reply to [`End::command`].
    ///
    /// # Panics
    /// On a malformed reply.
    pub fn take(&mut self, service: &str, key: &str, reply: Reply) {
        if service == "counter" {
            let count = u64::try_from(reply.int()).expect("a non-negative count");
            match key.split_once(':') {
                Some((set, element)) => self.ran(set, element.parse().expect("a number"), count),
                None => drop(self.counters.insert(key.to_owned(), count)),
            }
            return;
        }
        let values: BTreeSet<u64> = versions(reply).1.into_iter().flatten().collect();
        match key.split_once(':') {
            Some((bag, _)) => self.sets.entry(bag.to_owned()).or_default().extend(values),
            None if key.starts_with(CAUSAL) => {
                self.registers.insert(key.to_owned(), values);
            }
            None => {
                self.sets.insert(key.to_owned(), values);
            }
        }
    }

    /// Records how often the command that adds `element` ran.
    fn ran(&mut self, set: &str, element: u64, count: u64) {
        let elements = self.sets.entry(set.to_owned()).or_default();
        if count > 0 {
            elements.insert(element);
        }
        self.runs.push(Row {
            vnode: set.to_owned(),
            command: element.into(),
            digest: 0,
            generation: 0,
            count,
        });
    }
}
