//! The requests of a load test's client, as a recording from which `weir report` draws its charts.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::time::Instant;

use weir_protocol::status::cluster::TimedOperation;
use weir_runtime::client_request::RequestOutcome;
use weir_runtime::clock::Clock;
use weir_runtime::recording::{RecordedEvent, RecordedLine};

use crate::open_loop::{Failure, Outcome};

pub(crate) struct ClientRecording {
    start: Instant,
    requests: Vec<RecordedLine>,
    last_end_ns: u64,
}

impl ClientRecording {
    pub(crate) fn new(start: Instant) -> Self {
        Self { start, requests: vec![], last_end_ns: 0 }
    }

    /// Adds a request. `accepted` is the time at which an update was acknowledged.
    pub(crate) fn add(
        &mut self,
        operation: TimedOperation,
        session: &str,
        outcome: &Outcome,
        accepted: Option<Instant>,
    ) {
        let nanoseconds = |time: Instant| (time - self.start).as_nanos() as u64;
        let event = RecordedEvent::Request {
            operation,
            session: session.to_owned(),
            accepted_ns: accepted.map(nanoseconds),
            ended_ns: nanoseconds(outcome.ended),
            outcome: match outcome.result {
                Ok(()) => RequestOutcome::Completed,
                Err(Failure::Rejected) => RequestOutcome::Rejected,
                Err(Failure::Unfinished) => RequestOutcome::Unfinished,
            },
        };
        self.last_end_ns = self.last_end_ns.max(nanoseconds(outcome.ended));
        self.requests.push(RecordedLine { at_ns: nanoseconds(outcome.due), event });
    }

    pub(crate) fn write(mut self, path: &str) {
        self.requests.sort_by_key(|line| line.at_ns);

        let mut wall = Clock::system().wall();
        wall.unix_microseconds -= self.start.elapsed().as_micros() as i64;
        let weir = env!("CARGO_PKG_VERSION").to_owned();
        let first =
            RecordedLine { at_ns: 0, event: RecordedEvent::RecordingStarted { weir, wall } };
        let at_ns = self.last_end_ns;
        let last = RecordedLine { at_ns, event: RecordedEvent::RecordingStopped };

        let mut file = BufWriter::new(File::create(path).expect("the directory is writable"));
        for line in [first].into_iter().chain(self.requests).chain([last]) {
            let text = serde_json::to_string(&line).expect("a line is JSON");
            writeln!(file, "{text}").expect("the file is writable");
        }
        file.flush().expect("the file is writable");
    }
}
