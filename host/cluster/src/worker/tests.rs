use std::sync::Arc;

use tokio::time::{Instant, advance};

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

fn failed() -> Stop {
    Stop::Failed("no disk".into())
}

fn supervise<F: Future<Output = ()> + Send + 'static>(task: fn() -> F) -> Supervisor {
    let supervisor = Supervisor::default();
    supervisor.spawn("job", &Arc::new(()), move |_| task());
    supervisor
}

/// The pause after each of these outcomes, in milliseconds. If `changes` is set, an input changes
/// during every round.
async fn pauses(outcomes: &[Round], changes: bool) -> Vec<u128> {
    let (input, mut starts) = (watch::Sender::new(()), Vec::new());
    let mut outcomes = outcomes.iter().cloned();
    run(((), input.subscribe()), async || {
        starts.push(Instant::now());
        input.send_if_modified(|()| changes);
        outcomes.next().unwrap_or(Ok(Next::Done))
    })
    .await;
    Vec::from_iter(starts.windows(2).map(|two| (two[1] - two[0]).as_millis()))
}

#[tokio::test(start_paused = true)]
async fn failures_back_off_until_a_round_does_not_fail() {
    let mut outcomes = vec![Err(failed()); 50];
    outcomes.extend([Ok(Next::Again), Err(Stop::Held("paused".into()))]);
    outcomes.extend([Err(failed()), Ok(Next::Within(MINUTE))]);
    let pauses = pauses(&outcomes, false).await;
    assert_eq!(pauses[..5], [100, 200, 400, 800, 1000]);
    assert_eq!(pauses[49..], [1000, 0, 1000, 100, 60_000]);
}

#[tokio::test(start_paused = true)]
async fn a_change_during_a_round_ends_every_pause_except_a_fixed_one() {
    let waits = [Next::OnChange, Next::Within(MINUTE), Next::After(MINUTE)];
    assert_eq!(pauses(&waits.map(Ok), true).await, [0, 0, 60_000]);
    assert_eq!(pauses(&[Err(failed())], true).await, [0]);
}

#[tokio::test(start_paused = true)]
async fn an_idle_worker_runs_no_round_and_ends_when_its_input_closes() {
    let ((input, changes), mut rounds) = (watch::channel(()), 0);
    let worker = run(changes, async || {
        rounds += 1;
        Ok(Next::OnChange)
    });
    tokio::join!(worker, async {
        sleep(60 * MINUTE).await;
        drop(input);
    });
    assert_eq!(rounds, 1);
}

#[tokio::test(start_paused = true)]
async fn a_worker_is_reported_only_while_it_keeps_failing() {
    let supervisor = supervise(|| {
        let start = Instant::now();
        run((), async move || {
            if start.elapsed() < MINUTE {
                note(failed());
            }
            Ok(Next::After(BACKOFF_MIN))
        })
    });
    sleep(MINUTE / 10).await;
    assert_eq!(supervisor.troubles(), []);
    sleep(MINUTE / 10).await;
    let failing = Trouble::Failing("no disk".into());
    assert_eq!(supervisor.troubles(), [("job", failing)]);
    sleep(MINUTE).await;
    assert_eq!(supervisor.troubles(), []);
}

#[tokio::test(start_paused = true)]
async fn a_long_healthy_round_ends_the_report_of_earlier_failures() {
    let supervisor = supervise(|| {
        let start = Instant::now();
        run((), async move || {
            while start.elapsed() > MINUTE {
                progress();
                sleep(RETRY_WITHIN).await;
            }
            Err(failed())
        })
    });
    sleep(MINUTE).await;
    assert_eq!(supervisor.troubles().len(), 1);
    sleep(MINUTE).await;
    assert_eq!(supervisor.troubles(), []);
}

#[tokio::test(start_paused = true)]
async fn a_round_is_reported_only_while_it_makes_no_progress() {
    let supervisor = supervise(|| {
        monitored(async {
            sleep(6 * MINUTE).await;
            loop {
                progress();
                sleep(4 * MINUTE).await;
            }
        })
    });
    sleep(5 * MINUTE + RETRY_WITHIN).await;
    let (_, trouble) = &supervisor.troubles()[0];
    assert_eq!(trouble.to_string(), "has made no progress for 5 minutes");
    for _ in 0..30 {
        sleep(2 * MINUTE).await;
        assert_eq!(supervisor.troubles(), []);
    }
}

#[tokio::test(start_paused = true)]
async fn idle_held_and_waiting_workers_are_not_reported() {
    let supervisors = [
        supervise(|| run((), async || Ok(Next::OnChange))),
        supervise(|| run((), async || Err(Stop::Held("paused".into())))),
        supervise(|| monitored(unmonitored(pending()))),
    ];
    sleep(20 * MINUTE).await;
    assert!(supervisors.iter().all(|one| one.troubles().is_empty()));
}

#[tokio::test(start_paused = true)]
async fn a_frozen_process_raises_no_alarm() {
    let supervisors = [
        supervise(|| run((), async || Err(failed()))),
        supervise(|| monitored(pending())),
    ];
    sleep(RETRY_WITHIN).await;
    advance(60 * MINUTE).await;
    sleep(RETRY_WITHIN).await;
    assert!(supervisors.iter().all(|one| one.troubles().is_empty()));
}

/// Starts a subtask that keeps failing, and one that panics after ten minutes.
struct Parent(Subtasks);

impl Worker for Parent {
    async fn round(&mut self) -> Round {
        self.0.spawn(run((), async || Err(failed())));
        self.0.spawn(async {
            sleep(10 * MINUTE).await;
            panic!("a bug");
        });
        Ok(Next::OnChange)
    }

    async fn woken(&mut self) {
        self.0.next_end().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_a_subtask_restarts_its_worker_and_is_reported_for_a_while() {
    let supervisor = supervise(|| run((), Parent(Subtasks::default())));
    sleep(21 * MINUTE).await;
    let panicked = Trouble::Panicked(2, "a bug".into());
    assert_eq!(supervisor.troubles(), [("job", panicked)]);
    sleep(5 * MINUTE).await;
    assert!(matches!(
        supervisor.troubles()[..],
        [("job", Trouble::Failing(_))]
    ));
    assert_eq!(supervisor.panic_count(), 2);
}
