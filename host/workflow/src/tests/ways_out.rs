//! Each limit and state of a workflow, and its way out; see host/docs/internals/workflows.md.

use vnode_ring::strong::decode;

use super::*;

/// A workflow whose code keeps running between commands, as in a host.
struct Live {
    execution: Execution,
    code: Script,
    now_ms: u64,
    /// The rows of its entries, which get only the changes that a snapshot reports.
    rows: Vec<Entry>,
    withdrawn: Vec<usize>,
}

impl Live {
    fn start(text: &str) -> Live {
        let log = Log::new(("W".into(), vec![b"id".into()]), (None, [7; 32]), (0, 1000));
        let mut live = Live {
            execution: Execution::of(log),
            code: script(text),
            now_ms: 0,
            rows: Vec::new(),
            withdrawn: Vec::new(),
        };
        live.command(|_| ());
        live
    }

    /// A workflow that has used all its steps, and goes on with `text`.
    fn at_step_limit(text: &str) -> Live {
        Live::start(&("s:0 ".repeat(STEPS_MAX) + text))
    }

    fn log(&self) -> &Log {
        &self.execution.log
    }

    fn command<T>(&mut self, input: impl FnOnce(&mut Log) -> T) -> T {
        let before = self.execution.snapshot();
        let reply = input(&mut self.execution.log);
        self.code.calls = 0;
        let attempts = self.execution.advance(&mut self.code, self.now_ms).unwrap();
        self.withdrawn.extend(attempts.withdrawn);
        for (at, entry) in before.changes(&self.execution.log) {
            match entry {
                Some(entry) if at < self.rows.len() => self.rows[at] = entry.clone(),
                Some(entry) => self.rows.push(entry.clone()),
                None => self.rows.truncate(at),
            }
        }
        assert!(self.rows == self.log().entries, "a change was not stored");
        reply
    }

    /// Loses the running code, as in a failover or a deploy.
    fn restart(&mut self) {
        self.execution = Execution::of(decode(&encode(self.log())).unwrap());
    }

    fn wake(&mut self) {
        self.now_ms = self.now_ms.max(self.log().head.wake_ms.unwrap_or(0));
        self.command(|_| ());
    }

    fn signal(&mut self, name: &str, bytes: usize) -> Result<bool, Refusal> {
        self.command(|log| log.signal(name.as_bytes(), &vec![b'x'; bytes]))
    }

    fn in_flight(&self) -> Vec<&str> {
        let entries = self.rows.iter().filter(|one| one.phase == Phase::InFlight);
        entries.map(|one| &*one.name).collect()
    }

    /// Ends the oldest attempt in flight, if there is one.
    fn end(&mut self, result: &[u8]) {
        if let Some(at) = self
            .rows
            .iter()
            .position(|one| one.phase == Phase::InFlight)
        {
            self.command(|log| log.end_attempt((at, log.entries[at].attempts), result, 0));
        }
    }

    fn state(&self) -> &str {
        self.log().head.state_name()
    }
}

fn reply(bytes: usize) -> Vec<u8> {
    vec![b'+'; bytes]
}

#[test]
fn a_step_takes_one_call_and_a_few_rows_however_many_came_before() {
    let mut live = Live::start(&["h:turn|s:99"; 300].join(" "));
    for _ in 0..300 {
        let before = live.execution.snapshot();
        live.end(&reply(8000));
        assert_eq!(live.code.calls, 1);
        assert!(before.touched(live.log()).len() <= 5);
    }
    assert_eq!(live.state(), "completed");
}

#[test]
fn a_slow_replay_is_spread_over_commands_and_misses_no_event_or_cancellation() {
    let mut live = Live::start(&("s:0 ".repeat(30) + "e:go! e:never catch c:undo"));
    live.code.calls_max = Some(4);
    live.restart();
    live.signal("go", 1).unwrap();
    live.command(Log::cancel);
    while live.execution.is_paused() {
        assert_eq!((live.code.calls, live.log().head.wake_ms), (4, Some(0)));
        live.wake();
    }
    assert_eq!(
        (live.in_flight(), live.log().head.events.len()),
        (vec!["undo"], 0)
    );
}

#[test]
fn continuing_as_new_keeps_unread_events_and_waits_for_attempts() {
    let mut live = Live::start("e:go c:loser|s:1 n:id&e:go");
    let (seed, request) = (live.log().head.seed, (0, step("h:a").action));
    let first_task = tasks::of_attempt(live.log(), "shop", request.clone());
    live.signal("go", 1).unwrap();
    live.wake();
    live.command(|log| log.end_attempt((3, 1), OK, 0));
    for bytes in [2, 3] {
        live.signal("go", bytes).unwrap();
    }
    assert_eq!(
        (live.in_flight(), live.log().head.course.run),
        (vec!["loser"], 0)
    );
    live.end(OK);
    live.restart();
    let Log { head, entries } = live.log();
    assert_eq!(entries[0].result(), Some(&b"$2\r\nxx\r\n"[..]));
    assert_eq!((head.course.run, head.steps, head.events.len()), (1, 3, 1));
    assert_ne!(head.seed, seed);
    // The same step of the next run has another idempotency key.
    assert_ne!(tasks::of_attempt(live.log(), "shop", request), first_task);
    assert_eq!(Live::start("n:other").state(), "stuck");
}

#[test]
fn a_later_run_has_a_fixed_encoding() {
    let mut live = Live::start("h:a n:id");
    live.end(OK);
    live.end(OK);
    live.command(Log::cancel);
    let task = tasks::of_attempt(live.log(), "Shop", (0, step("h:a").action));
    let all = (live.log(), task, tasks::withdrawal(&live.log().head, 0));
    assert_eq!(
        encode(&all).escape_ascii().to_string(),
        include_str!("../golden-4.txt").trim_end()
    );
}

#[test]
fn at_the_step_limit_a_workflow_takes_events_compensates_or_continues_on_new_code() {
    let mut live = Live::at_step_limit("e:go c:more catch c:undo c:shielded!");
    live.signal("go", 1).unwrap();
    assert!(
        live.log()
            .head
            .error()
            .unwrap()
            .contains("continues as new")
    );
    let stuck = live.log().clone();
    live.command(Log::cancel);
    assert_eq!((live.state(), live.in_flight()), ("running", vec!["undo"]));
    live.restart();
    live.end(OK);
    assert_eq!(live.in_flight(), ["shielded"]);

    live.code.stages[STEPS_MAX + 1] = "n:id".into();
    (live.rows, live.execution) = (stuck.entries.clone(), Execution::of(stuck));
    live.wake();
    assert_eq!((live.state(), live.in_flight()), ("running", vec!["id"]));
}

#[test]
fn a_wide_join_begins_in_parts_and_one_beyond_the_limit_can_be_cancelled() {
    let join = |steps| Live::start(&(vec!["c:a"; steps].join("&") + " catch c:undo"));
    let mut live = join(IN_FLIGHT_MAX + 1);
    for in_flight in [IN_FLIGHT_MAX, IN_FLIGHT_MAX, IN_FLIGHT_MAX - 1] {
        assert_eq!(
            (live.in_flight().len(), live.log().head.wake_ms),
            (in_flight, None)
        );
        live.end(OK);
    }
    let mut live = join(STEPS_MAX + 1);
    assert_eq!((live.state(), live.rows.len()), ("stuck", 0));
    live.command(Log::cancel);
    assert_eq!(live.in_flight(), ["undo"]);
}

#[test]
fn a_full_log_refuses_a_step_beforehand_and_still_takes_events_and_compensation() {
    let mut live = Live::start("c:a e:go c:refused catch c:undo e:go");
    live.end(&reply(LOG_BYTES_MAX + 1));
    assert_eq!(live.signal("go", 1 << 20), Ok(true));
    assert!(live.code.seen[2].0.starts_with("-TOOBIG"));
    assert_eq!((live.rows[2].attempts, live.in_flight()), (0, vec!["undo"]));
    live.end(&reply(1 << 20));
    assert_eq!(
        (live.signal("go", 1), live.state()),
        (Ok(true), "completed")
    );

    let mut live = Live::start("c:a&c:unstored catch c:undo e:go");
    live.end(&reply(STORED_BYTES_MAX));
    live.end(&reply(2000));
    live.end(OK);
    assert_eq!(live.rows[2].result(), Some(OK));
    assert_eq!(
        (live.signal("go", 1 << 20), live.state()),
        (Ok(true), "completed")
    );
}

#[test]
fn unread_events_never_keep_out_an_awaited_one() {
    for (count, bytes) in [(EVENTS_MAX, 1), (2, EVENT_BYTES_MAX / 2)] {
        let mut live = Live::start("e:go c:a");
        (0..count).for_each(|_| assert_eq!(live.signal("noise", bytes), Ok(true)));
        assert_eq!(live.signal("noise", 1), Err(Refusal::Full));
        assert_eq!(live.signal("", 1), Err(Refusal::EventName));
        assert_eq!(live.signal("go", 1 << 20), Ok(true));
        assert_eq!(live.in_flight(), ["a"]);
    }
}

#[test]
fn a_cancellation_reaches_the_code_wherever_it_waits() {
    // The script, the result of the attempt in flight, and what the code sees.
    for (text, result, seen) in [
        ("e:go", None, "-CANCELLED"),
        ("s:99", None, "-CANCELLED"),
        ("c:a c:b", Some(OK), "+OK -CANCELLED"),
        ("h:a c:b", Some(OK), "+OK -CANCELLED"),
        ("c:withdrawn", Some(NO), "-CANCELLED"),
        ("h:last", Some(OK), "-CANCELLED"),
        ("h:retried", Some(NO), "-CANCELLED"),
        ("n:id", None, "-CANCELLED"),
        ("c:a! n:id!", Some(OK), "+OK -CANCELLED"),
    ] {
        let mut live = Live::start(&format!("{text} catch c:undo n:id"));
        let is_withdrawn = result.is_none() && !live.in_flight().is_empty();
        assert!(live.command(Log::cancel));
        match result {
            Some(result) => live.end(result),
            None => live.wake(),
        }
        let words = live
            .code
            .seen
            .iter()
            .flat_map(|one| one.0.split(' ').take(1));
        assert_eq!(Vec::from_iter(words).join(" "), seen, "{text}");
        assert_eq!(live.in_flight(), ["undo"], "{text}");
        assert_eq!(live.withdrawn == [0], is_withdrawn, "{text}");
        live.end(OK);
        assert_eq!(live.state(), "cancelled", "{text}");
    }
}

#[test]
fn an_unsent_request_uses_no_attempt_and_can_be_cancelled() {
    let mut live = Live::start("h:a catch c:undo");
    let args = ["0", "1", "no secret", "70", "unsent"].map(str::as_bytes);
    live.command(|log| tasks::record_at(log, &args, 5)).unwrap();
    assert_eq!(
        (live.rows[0].attempts, live.log().head.wake_ms),
        (0, Some(75))
    );
    live.command(Log::cancel);
    assert_eq!(live.in_flight(), ["undo"]);
}

#[test]
fn a_cancellation_withdraws_the_attempts_in_flight_that_are_not_shielded() {
    let mut live = Live::start("c:a&c:b!&h:c");
    let marks = |live: &Live| Vec::from_iter(live.rows.iter().map(Entry::is_withdrawing));
    live.command(Log::cancel);
    assert_eq!(marks(&live), [true, false, true]);
    live.end(OK);
    assert_eq!(marks(&live), [false, false, true]);
}

#[test]
fn a_cancellation_never_fails_a_call_that_has_been_applied() {
    let mut live = Live::start("c:last catch c:undo");
    live.command(Log::cancel);
    live.end(OK);
    assert_eq!((live.state(), live.rows.len()), ("completed", 1));
}

#[test]
fn a_stuck_workflow_keeps_its_cancellation_until_its_code_is_fixed() {
    let mut live = Live::start("c:a trap catch c:undo");
    live.end(OK);
    live.command(Log::cancel);
    live.code.stages[1] = "c:b".into();
    live.wake();
    assert_eq!(live.in_flight(), ["undo"]);
}

#[test]
fn any_workflow_can_be_terminated_once_it_is_stuck_or_cancelled() {
    for text in ["trap", "e:ignored s:99", "h:refund!", "c:unanswered"] {
        let mut live = Live::start(text);
        if text != "trap" {
            assert_eq!(live.command(|log| log.terminate(0)), Err(Refusal::NotStuck));
            live.command(Log::cancel);
        }
        let in_flight = live.in_flight().len();
        let ended = live.command(|log| (log.terminate(0), log.abandon_steps().len()));
        assert_eq!((ended, live.state()), ((Ok(true), in_flight), "cancelled"));
        assert_eq!(live.command(|log| log.terminate(1)), Ok(false));
        assert!(live.log().is_expired(1000));
    }
}

proptest! {
    #[test]
    fn running_code_and_replayed_code_write_the_same_log(
        choices in prop::collection::vec(0..30_usize, 0..60),
    ) {
        let text = "c:a*&h:b?&s:20 p:v e:go?|c:a*|s:30 c:c!&e:go? n:id catch h:undo";
        let [mut kept, mut replayed] = [text; 2].map(Live::start);
        for choice in choices {
            replayed.restart();
            for live in [&mut kept, &mut replayed] {
                match choice {
                    0 => drop(live.command(Log::cancel)),
                    1 => drop(live.command(|log| log.retry(0))),
                    2..5 => live.end(NO),
                    5..10 => drop(live.signal("go", 1)),
                    10..16 => live.wake(),
                    _ => live.end(OK),
                }
            }
            prop_assert_eq!(kept.log(), replayed.log());
            prop_assert_ne!(kept.state(), "stuck");
        }
    }
}
