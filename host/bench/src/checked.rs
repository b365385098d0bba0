//! The traffic of `host bench`: a workload whose replies are verified. To keep the measurements
//! accurate, a generator thread leaves each finished sampling window to the collector thread.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use super::generator::{Generator, Traffic};
use super::reply::Malformed;
use super::windows::{Failures, Window};
use super::worker::{Shared, Tally, Worker};

/// A message from a generator thread to the collector.
pub(super) enum ThreadMessage {
    /// The thread's results for a sampling window that has ended.
    Window(Window),
    /// The generator thread has finished, with these final results.
    End(End),
}

/// The final results of a generator thread.
pub(super) struct End {
    pub(super) last: Window,
    pub(super) failures: Failures,
    /// Number of scheduled operations that could not be sent because all connections were busy.
    pub(super) not_sent: u64,
    /// Number of connections that were lost or could not be established.
    pub(super) connections_lost: u64,
}

pub(super) struct Checked<'a> {
    pub(super) shared: &'a Shared,
    pub(super) tally: Tally,
    /// Sending fails only after the run is over.
    pub(super) collector: Sender<ThreadMessage>,
    /// Set by another thread to stop the run early.
    pub(super) stop: &'a AtomicBool,
}

/// Runs a generator. Replies that arrive after `duration` count in the last sampling window.
pub(super) fn run(
    mut generator: Generator<Checked<'_>>,
    start: Instant,
    duration: Duration,
) -> std::io::Result<()> {
    let ended = generator.run(start, duration)?;
    let end = End {
        not_sent: generator.not_sent(ended),
        connections_lost: generator.lost,
        last: generator.traffic.tally.windows.end(ended),
        failures: generator.traffic.tally.failures,
    };
    let _ = generator.traffic.collector.send(ThreadMessage::End(end));
    Ok(())
}

impl Traffic for Checked<'_> {
    type Client = Worker;

    fn in_flight(worker: &Worker) -> usize {
        worker.in_flight()
    }

    fn waits_since(worker: &Worker) -> Option<Duration> {
        worker.waits_since()
    }

    fn output(worker: &mut Worker) -> &mut Vec<u8> {
        &mut worker.output
    }

    fn enqueue(&mut self, worker: &mut Worker, since: Duration, now: Duration) {
        worker.enqueue(self.shared, since, now);
    }

    fn receive(
        &mut self,
        worker: &mut Worker,
        input: &[u8],
        now: Duration,
    ) -> Result<usize, Malformed> {
        worker.receive(input, now, self.shared, &mut self.tally)
    }

    fn lose(&mut self, worker: &mut Worker, kind: &str, detail: &str) {
        worker.lose(kind, detail, &mut self.tally);
    }

    fn is_over(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    fn advance(&mut self, now: Duration) -> Option<Duration> {
        while let Some(window) = self.tally.windows.next(now) {
            let _ = self.collector.send(ThreadMessage::Window(window));
        }
        self.tally.windows.ends()
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use super::super::generator::GeneratorConfig;
    use super::super::worker::tests::{shared, tally};
    use super::super::workload::Workload;
    use super::*;

    #[test]
    fn late_reply_is_counted_without_extending_the_benchmark_duration() {
        let shared = shared(Workload::named("write").unwrap());
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let node = listener.local_addr().unwrap();
        let mut worker = Worker::new(0, &shared);
        worker.enqueue(&shared, Duration::ZERO, Duration::ZERO);
        let config = GeneratorConfig {
            timeout: Duration::from_secs(60),
            ..GeneratorConfig::default()
        };
        let stream = config.dialer.connect(node, config.timeout).unwrap();
        let (collector, receiver) = std::sync::mpsc::channel();
        let traffic = Checked {
            shared: &shared,
            tally: tally(&shared),
            collector,
            stop: &AtomicBool::new(false),
        };
        let mut generator = Generator::new(config, traffic).unwrap();
        generator.add(worker, stream, 0).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let (mut client, _) = listener.accept().unwrap();
                client.read_exact(&mut [0; 100]).unwrap();
                client.write_all(b"+OK\r\n").unwrap();
                // Wait for the client to disconnect.
                client.read_to_end(&mut Vec::new()).unwrap();
            });
            // The run ends immediately, with one request in flight.
            run(generator, Instant::now(), Duration::ZERO).unwrap();
        });
        let Ok(ThreadMessage::End(End { last, .. })) = receiver.recv() else {
            panic!("expected the End message");
        };
        assert_eq!(
            (last.until(), last.length()),
            (Duration::ZERO, Duration::ZERO)
        );
        assert_eq!(last.whole().unwrap().successful, 1);
    }
}
