//! Runs scripted workflows. A script is a list of stages, each of which joins or races some steps.

mod ways_out;

use std::collections::BTreeSet;

use proptest::prelude::*;
use vnode_replica::tasks::{HttpRequest, Invocation};
use vnode_ring::strong::encode;

use crate::limits::*;
use crate::*;

const OK: &[u8] = b"+OK\r\n";
const NO: &[u8] = b"-NO never\r\n";

/// Each stage is `a&b` or `a|b`. A step is `KIND:name`, and may end with `!` for shielded, `*` for
/// three attempts and `?` for a timeout of 50 ms. A step `p:name` guards the next stage, and `n:id`
/// continues as new. The first error skips to the stages after `catch`, if there are any.
#[derive(Default)]
struct Script {
    stages: Vec<String>,
    stage: usize,
    next: u32,
    awaited: BTreeSet<u32>,
    /// The results and moments so far.
    seen: Vec<(String, Option<(u64, u64)>)>,
    /// The calls in this command, and how many use up its time.
    calls: usize,
    calls_max: Option<usize>,
}

fn script(text: &str) -> Script {
    let stages = text.split(' ').map(str::to_owned).collect();
    Script {
        stages,
        ..Script::default()
    }
}

fn step(text: &str) -> Step {
    let (kind, name) = text
        .trim_end_matches(['!', '*', '?'])
        .split_once(':')
        .unwrap();
    let action = match kind {
        "c" => Action::Call(Call {
            service: None,
            run: Invocation {
                command: "DO".into(),
                args: Vec::new(),
            },
        }),
        "n" => Action::Call(Call {
            service: None,
            run: Invocation {
                command: "WORKFLOW.CONTINUE".into(),
                args: vec![b"W".into(), name.into()],
            },
        }),
        "h" => Action::Http(HttpRequest {
            method: "GET".into(),
            url: name.into(),
            headers: Vec::new(),
            body: Vec::new(),
        }),
        "s" => Action::Sleep(name.parse().unwrap()),
        "e" => Action::Event(name.into()),
        _ => Action::Patch,
    };
    Step {
        name: name.into(),
        action,
        retry: text.contains('*').then_some(Retry {
            attempts: 3,
            first_delay_ms: 10,
            max_delay_ms: 15,
        }),
        timeout_ms: text.contains('?').then_some(50),
        is_shielded: text.contains('!'),
    }
}

impl Script {
    fn begin_stage(&mut self) -> Result<Progress, Fault> {
        let mut progress = Progress {
            abandoned: std::mem::take(&mut self.awaited).into_iter().collect(),
            ..Progress::default()
        };
        match self.stages.get(self.stage).map(String::as_str) {
            None | Some("catch") => {
                let last = self.seen.last().map_or("+", |(result, _)| result);
                progress.result = Some(format!("{last}\r\n").into_bytes());
            }
            Some("trap") => return Err(Fault::Crashed("a bug".into())),
            Some(stage) => progress.begun = stage.split(['&', '|']).map(step).collect(),
        }
        for _ in &progress.begun {
            self.awaited.insert(self.next);
            self.next += 1;
        }
        Ok(progress)
    }
}

impl Code for Script {
    fn is_out_of_time(&self) -> bool {
        self.calls_max.is_some_and(|most| self.calls >= most)
    }

    fn start(&mut self, _: Moment) -> Result<Progress, Fault> {
        (self.stage, self.next, self.awaited, self.seen) = Default::default();
        self.begin_stage()
    }

    fn resume(&mut self, step: u32, result: &[u8], at: Option<Moment>) -> Result<Progress, Fault> {
        assert!(self.awaited.remove(&step));
        self.calls += 1;
        let text = String::from_utf8_lossy(&result[..result.len().min(200)])
            .trim_end()
            .to_owned();
        self.seen.push((text, at.map(|at| (at.now_ms, at.stream))));
        if !self.awaited.is_empty() && self.stages[self.stage].contains('&') {
            return Ok(Progress::default());
        }
        if result.starts_with(b"-") {
            let mut later = self.stages[self.stage..].iter();
            self.stage += later.position(|one| one == "catch").unwrap_or(0);
        }
        self.stage += if result == b"#f\r\n" { 2 } else { 1 };
        self.begin_stage()
    }

    fn validate(&self, action: &Action) -> Result<(), Vec<u8>> {
        match action {
            Action::Http(request) if request.url == "bad" => Err(error("ERR", "bad URL")),
            _ => Ok(()),
        }
    }
}

struct Run {
    log: Log,
    code: Script,
    now_ms: u64,
    /// The steps of all attempts so far.
    attempts: Vec<String>,
}

impl Run {
    fn start(text: &str) -> Run {
        let log = Log::new(("W".into(), vec![b"id".into()]), (None, [7; 32]), (0, 1000));
        let mut run = Run {
            log,
            code: script(text),
            now_ms: 0,
            attempts: Vec::new(),
        };
        run.at(0);
        run
    }

    fn at(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        for (at, _) in advance(&mut self.log, &mut self.code, now_ms).unwrap() {
            self.attempts.push(self.log.entries[at].label());
        }
    }

    fn end(&mut self, label: &str, result: &[u8]) {
        let at = self
            .log
            .entries
            .iter()
            .position(|one| one.label() == label)
            .unwrap();
        self.log
            .end_attempt((at, self.log.entries[at].attempts), result, 0);
        self.at(self.now_ms);
    }

    fn signal(&mut self, name: &str) {
        self.log.signal(name.as_bytes(), b"x").unwrap();
        self.at(self.now_ms);
    }

    fn cancel(&mut self) {
        self.log.cancel();
        self.at(self.now_ms);
    }

    /// The first word of each result that the code has got.
    fn seen(&self) -> Vec<&str> {
        let results = self.code.seen.iter();
        results
            .map(|(text, _)| text.split([' ', '\r']).next().unwrap())
            .collect()
    }

    fn divergence(&self, text: &str) -> Option<String> {
        check(self.log.clone(), &mut script(text))
            .err()
            .map(|fault| fault.to_string())
    }
}

#[test]
fn each_step_is_attempted_once_and_a_finished_workflow_expires() {
    let mut run = Run::start("c:a&c:a s:30 e:go");
    run.at(1);
    run.end("a#2", OK);
    run.end("a", NO);
    assert_eq!(run.log.head.wake_ms, Some(31));
    run.signal("go");
    run.at(31);
    assert_eq!(run.attempts, ["a", "a#2"]);
    assert_eq!(run.seen(), ["+OK", "-NO", "_", "$1"]);
    assert_eq!(
        (run.log.head.state_name(), run.log.head.wake_ms),
        ("completed", Some(1031))
    );
    assert_eq!(run.log.signal(b"go", b""), Ok(false));
}

#[test]
fn a_failed_step_backs_off_until_its_attempts_are_used_up() {
    let mut run = Run::start("c:a*");
    for due_ms in [10, 25] {
        run.end("a", NO);
        assert_eq!(run.log.head.wake_ms, Some(due_ms));
        run.log.end_attempt((0, 1), OK, 0);
        run.at(due_ms);
    }
    run.log.end_attempt((0, 2), OK, 0);
    run.end("a", NO);
    assert_eq!(
        (run.attempts.len(), run.log.head.state_name()),
        (3, "failed")
    );
}

#[test]
fn a_deadline_awaits_the_attempt_in_flight() {
    let mut run = Run::start("h:a? h:b?");
    run.at(99);
    assert_eq!((run.seen().len(), run.log.head.wake_ms), (0, None));
    run.end("a", OK);
    run.end("b", NO);
    run.at(149);
    assert_eq!(run.seen(), ["+OK", "-DEADLINE"]);
    assert!(
        run.log
            .head
            .error()
            .unwrap()
            .ends_with("its last attempt: NO never")
    );
}

#[test]
fn an_invalid_action_fails_without_an_attempt() {
    let run = Run::start("h:bad");
    assert_eq!((run.seen(), run.attempts.len()), (vec!["-ERR"], 0));
}

#[test]
fn the_loser_of_a_race_takes_no_event_and_the_earlier_of_two_overdue_sleeps_wins() {
    let mut run = Run::start("c:first e:a|e:b s:20|s:10 e:a");
    run.signal("b");
    run.signal("a");
    run.end("first", OK);
    assert_eq!(run.log.head.events.len(), 1);
    run.at(500);
    let is_finished = |one: &&Entry| matches!(one.phase, Phase::Finished { .. });
    let finished = run.log.entries.iter().filter(is_finished).map(Entry::label);
    assert_eq!(Vec::from_iter(finished), ["first", "b", "10", "a#2"]);
}

#[test]
fn cancellation_is_raised_once_after_the_attempts_in_flight() {
    let mut run = Run::start("c:a&s:99 c:undo");
    run.cancel();
    assert!(run.seen().is_empty());
    run.end("a", OK);
    run.cancel();
    run.end("undo", OK);
    assert_eq!(run.seen(), ["+OK", "-CANCELLED", "+OK"]);

    let mut run = Run::start("c:a c:undo! c:never");
    run.cancel();
    run.end("a", OK);
    run.end("undo", OK);
    assert_eq!(run.attempts, ["a", "undo"]);
    assert_eq!(run.log.head.state_name(), "cancelled");
}

#[test]
fn new_code_may_add_steps_ahead_but_must_reach_each_logged_one() {
    let mut run = Run::start("c:a e:go");
    run.end("a", OK);
    for same in [
        "c:a e:go c:new",
        "c:a&c:new|c:b e:go",
        "c:a e:go&c:new",
        "p:v c:new c:a e:go",
    ] {
        let expected = same
            .contains("c:b")
            .then_some("\"go\": the code begins \"new\" instead");
        let found = run.divergence(same);
        assert_eq!(
            found
                .as_deref()
                .and_then(|all| all.strip_prefix("it diverges at step ")),
            expected
        );
    }
    for (other, why) in [
        ("c:b e:go", "\"a\": the code begins \"b\" instead"),
        (
            "h:a e:go",
            "\"a\": it was call \"DO\", but now is http \"GET\"",
        ),
        (
            "c:a",
            "\"go\": the code finishes without it, although the workflow has already begun that \
             step",
        ),
    ] {
        assert_eq!(
            run.divergence(other),
            Some(format!("it diverges at step {why}"))
        );
    }
}

#[test]
fn a_divergence_names_the_error_with_which_the_code_fails() {
    let mut run = Run::start("c:a catch e:go");
    run.end("a", b"-INVALID no scale\r\n");
    let why = "it diverges at step \"go\": the code fails before it, with INVALID no scale";
    assert_eq!(run.divergence("c:a").as_deref(), Some(why));
}

#[test]
fn a_patch_keeps_its_answer_and_can_be_dropped() {
    let mut old = Run::start("e:go e:end");
    old.code = script("p:v c:new e:go p:w c:newer e:end");
    old.signal("go");
    old.end("newer", OK);
    assert_eq!(old.seen(), ["#f", "$1", "#t", "+OK"]);
    assert_eq!(old.divergence("e:go c:newer e:end"), None);
}

#[test]
fn a_stuck_workflow_keeps_its_results_until_fixed_code_continues_it() {
    let mut run = Run::start("c:a trap");
    run.end("a", OK);
    run.signal("go");
    run.at(5000);
    assert_eq!(
        (run.log.head.state_name(), run.log.head.wake_ms),
        ("stuck", Some(10_000))
    );
    run.code = script("c:a e:go");
    run.at(10_000);
    assert_eq!(
        (run.seen(), &*run.attempts),
        (vec!["+OK", "$1"], &["a".to_owned()][..])
    );
}

#[test]
fn only_a_last_step_that_failed_is_retried() {
    let mut run = Run::start("c:a c:b");
    run.end("a", OK);
    run.end("b", NO);
    run.log.retry(5).unwrap();
    run.at(5);
    run.end("b", OK);
    assert_eq!(run.attempts, ["a", "b", "b"]);
    assert_eq!(run.log.retry(6), Err(Refusal::Final));

    let mut run = Run::start("c:a*");
    run.end("a", &vec![b'+'; STORED_BYTES_MAX + 1]);
    assert_eq!((run.seen(), run.attempts.len()), (vec!["-TOOBIG"], 1));
    assert_eq!(run.log.retry(0), Err(Refusal::Final));
}

#[test]
fn a_step_whose_reply_was_erased_does_not_run_again() {
    let mut run = Run::start("c:a*");
    run.end("a", vnode_replica::ERASED_REPLY);
    assert_eq!((run.seen(), run.attempts.len()), (vec!["-ERASED"], 1));
    assert_eq!(run.log.retry(0), Err(Refusal::Final));
}

#[test]
fn a_finished_workflow_is_kept_until_its_last_attempt_has_ended() {
    let mut run = Run::start("c:slow|s:5");
    run.at(5);
    let retained_ms = run.log.head.wake_ms.unwrap();
    assert!(run.log.head.is_finished() && !run.log.is_expired(retained_ms));
    run.at(retained_ms);
    run.end("slow", OK);
    let removal_ms = run.log.head.wake_ms.unwrap();
    assert!(removal_ms > retained_ms && run.log.is_expired(removal_ms));
}

#[test]
fn a_step_that_keeps_failing_is_a_concern_however_slowly_it_is_retried() {
    let mut log = Run::start("c:a*").log;
    let waiting = || Phase::Waiting { until_ms: u64::MAX };
    for (attempts, phase, now_ms, wanted) in [
        (3, waiting(), 100, None),
        (3, Phase::InFlight, 86_400_000, None),
        (3, waiting(), 86_400_000, Some(Concern::FailingStep)),
        (4, Phase::InFlight, 86_400_000, Some(Concern::FailingStep)),
        (4, Phase::Abandoned, 86_400_000, None),
    ] {
        (log.entries[0].attempts, log.entries[0].phase) = (attempts, phase);
        assert_eq!(Concern::of(&log.head, &log.entries, now_ms), wanted);
    }
}

#[test]
fn a_workflow_that_ran_out_of_attempts_is_a_concern_until_it_is_retried_or_dismissed() {
    let concern = |log: &Log| Concern::of(&log.head, &log.entries, 0);
    for (text, attempts, wanted) in [
        ("c:a", 1, None),
        ("c:a*", 3, Some(Concern::Halted)),
        ("h:a*", 3, Some(Concern::Halted)),
    ] {
        let mut run = Run::start(text);
        for attempt in 1..=attempts {
            run.end("a", NO);
            run.at(attempt * 100);
        }
        assert_eq!(concern(&run.log), wanted, "{text}");
        let mut retried = run.log.clone();
        retried.retry(400).unwrap();
        assert_eq!(run.log.dismiss(400), wanted.is_some());
        assert_eq!((concern(&retried), concern(&run.log)), (None, None));
    }
}

#[test]
fn a_log_and_its_tasks_have_a_fixed_encoding() {
    let mut run = Run::start("c:a h:b&s:9");
    run.end("a", OK);
    run.signal("e");
    let attempt = |at, text| tasks::of_attempt(&run.log, "Shop", (at, step(text).action));
    let all = (
        &run.log,
        attempt(0, "c:a"),
        attempt(1, "h:b"),
        tasks::timer(&run.log.head),
    );
    assert_eq!(
        encode(&all).escape_ascii().to_string(),
        include_str!("golden.txt").trim_end()
    );
}

proptest! {
    /// Whatever happens in whatever order, each replay sees a prefix of what the last one sees, no
    /// step is attempted after it has succeeded, and the workflow ends.
    #[test]
    fn replays_agree_under_any_order_of_events(choices in prop::collection::vec(0..8_usize, 0..40)) {
        let mut run = Run::start("c:a*&h:b?&s:20 e:go?|c:a*|s:30 c:c!&e:go? s:5");
        let (mut seen, mut succeeded) = (Vec::new(), BTreeSet::new());
        for choice in choices.into_iter().chain([0, 4].repeat(20)) {
            let entries = run.log.entries.iter().filter(|one| one.phase == Phase::InFlight);
            let in_flight = Vec::from_iter(entries.map(Entry::label));
            let before = run.attempts.len();
            match (choice, in_flight.get(choice % in_flight.len().max(1))) {
                (0 | 1, Some(label)) => {
                    succeeded.insert(label.clone());
                    run.end(label, OK);
                }
                (2 | 3, Some(label)) => run.end(label, NO),
                (5, _) => run.signal("go"),
                (6, _) => run.cancel(),
                _ => run.at(run.log.head.wake_ms.unwrap_or(0).max(run.now_ms + 1)),
            }
            prop_assert!(run.attempts[before..].iter().all(|label| !succeeded.contains(label)));
            prop_assert!(run.code.seen.starts_with(&seen));
            prop_assert_ne!(run.log.head.state_name(), "stuck");
            seen.clone_from(&run.code.seen);
        }
        prop_assert!(run.log.head.is_finished());
    }
}
