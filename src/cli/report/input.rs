//! Reads recordings and histogram logs into one timeline and one set of histograms.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::client_request::ClientRequest;
use weir_runtime::recording::{RecordedEvent, RecordedLine};
use weir_simulation::trace::details::Activity;
use weir_telemetry::{LatencyClock, LatencyLog};

use crate::cli::report::timeline::Timeline;
use crate::cli::text::plural;

const MAX_LINE_BYTES: u64 = 1 << 20;
const MAX_LOG_BYTES: u64 = 256 << 20;
const EXPECTED: &str = "expected a file from `weir serve --record` or from `--histograms`";

/// The ways in which a histogram log can begin.
const LOG_PREFIXES: [&str; 6] =
    ["#[Latencies", "#[Histogram", "#[StartTime", "#[BaseTime", "\"StartTime", "Tag="];

/// An opened file.
pub(crate) struct Input<'p> {
    pub path: &'p Path,
    /// When the recording began, or `None` for a histogram log.
    pub started: Option<Timestamp>,
    reader: BufReader<File>,
}

/// What the inputs contain, within a range of time since the first recording began.
pub(crate) struct Contents {
    pub range: RangeInclusive<Duration>,
    pub timeline: Timeline,
    pub requests: Vec<ClientRequest>,
    pub latencies: LatencyLog,
    pub warnings: Vec<String>,
    /// The time of the last event.
    pub end: Duration,
}

/// The state of reading one recording.
struct Cursor {
    lane: usize,
    /// When the recording began, since the first one did.
    offset: Duration,
    /// The time of the latest event that was read.
    last: Duration,
    /// Number of events that the server could not write.
    dropped: u64,
}

impl Cursor {
    /// Converts a time in the recording to the time since the first recording began.
    fn time(&self, nanoseconds: u64) -> Duration {
        self.offset.saturating_add(Duration::from_nanos(nanoseconds))
    }
}

impl<'p> Input<'p> {
    /// Opens a file, and checks that it is a recording or a histogram log.
    pub(crate) fn open(path: &'p Path) -> Result<Self, String> {
        let invalid = |problem: &str| format!("{}: {problem}; {EXPECTED}", path.display());
        let unreadable = |error: io::Error| invalid(&error.to_string());
        let reader = BufReader::new(File::open(path).map_err(unreadable)?);
        let mut input = Self { path, started: None, reader };

        let start = input.reader.fill_buf().map_err(unreadable)?;
        if start.is_empty() {
            return Err(invalid("the file is empty"));
        }
        if LOG_PREFIXES.iter().any(|prefix| start.starts_with(prefix.as_bytes())) {
            return Ok(input);
        }

        match input.next_line().map_err(unreadable)? {
            Some(Ok(RecordedLine {
                event: RecordedEvent::RecordingStarted { wall, .. }, ..
            })) => Ok(Self { started: Some(wall), ..input }),
            _ => Err(invalid("the first line is not the header of a recording")),
        }
    }

    fn next_line(&mut self) -> io::Result<Option<serde_json::Result<RecordedLine>>> {
        let mut line = vec![];
        (&mut self.reader).take(MAX_LINE_BYTES).read_until(b'\n', &mut line)?;
        Ok((!line.is_empty()).then(|| serde_json::from_slice(&line)))
    }
}

impl Contents {
    pub(crate) fn new(range: RangeInclusive<Duration>) -> Self {
        let timeline = Timeline::new(*range.start(), Default::default());
        let latencies = LatencyLog::default();
        Self { range, timeline, requests: vec![], latencies, warnings: vec![], end: Duration::ZERO }
    }

    pub(crate) fn read_log(&mut self, input: Input) -> Result<(), String> {
        let path = input.path.display();
        let mut log = vec![];
        let read = input.reader.take(MAX_LOG_BYTES).read_to_end(&mut log);
        read.map_err(|error| format!("{path}: {error}"))?;
        let merged = self.latencies.merge_bytes(&log);
        let end = merged.map_err(|error| format!("{path}: {error}; export the log again"))?;
        self.end = self.end.max(end);
        Ok(())
    }

    /// Adds the readable part of a recording that began at `offset`, as the lane `name`. A client's
    /// recording gets no lane.
    pub(crate) fn read_recording(&mut self, mut input: Input, name: String, offset: Duration) {
        let lane = self.timeline.add_lane(name);
        let earlier_requests = self.requests.len();
        self.latencies.clocks.insert(LatencyClock::Real);

        let mut cursor = Cursor { lane, offset, last: offset, dropped: 0 };
        let result = self.read_events(&mut input, &mut cursor);

        self.timeline.end_lane(lane, cursor.last, None);
        if self.requests.len() > earlier_requests {
            self.timeline.remove_last_lane();
        }
        self.end = self.end.max(cursor.last);

        let path = input.path.display();
        if let Err(problem) = result {
            self.warnings.push(format!("{path}: {problem}"));
        }
        if cursor.dropped > 0 {
            let count = plural(cursor.dropped as usize, "event");
            self.warnings.push(format!(
                "{path}: the timeline lacks {count} that the server could not write in time"
            ));
        }
    }

    /// Adds the events after a recording's header, up to its end marker or the end of the range.
    ///
    /// # Errors
    /// Returns a warning if the recording does not end properly. The events before that are added.
    fn read_events(&mut self, input: &mut Input, cursor: &mut Cursor) -> Result<(), String> {
        let mut number = 1_u64;
        loop {
            number += 1;
            let unreadable =
                |reason: &str| format!("line {number} {reason}, so the report ends before it");
            let RecordedLine { at_ns, event } = match input.next_line() {
                Ok(Some(Ok(line))) => line,
                Ok(Some(Err(error))) if error.is_eof() => return Err(unreadable("is truncated")),
                Ok(Some(Err(_))) => return Err(unreadable("is not a recorded event")),
                Err(error) => return Err(unreadable(&format!("cannot be read ({error})"))),
                Ok(None) => {
                    let causes =
                        "the server is still running or was killed, or the file is truncated";
                    return Err(format!("the recording has no end marker: {causes}"));
                }
            };

            let at = cursor.time(at_ns);
            if at > *self.range.end() {
                cursor.last = *self.range.end();
                return Ok(());
            }

            match event {
                RecordedEvent::RecordingFull => {
                    return Err("the recording stopped at its size limit".to_owned());
                }
                RecordedEvent::RecordingStopped => {
                    cursor.last = cursor.last.max(at);
                    return match input.next_line() {
                        Ok(None) => Ok(()),
                        _ => {
                            Err(format!("what follows the end marker in line {number} is ignored"))
                        }
                    };
                }
                event => self.add_event(cursor, at_ns, event).map_err(unreadable)?,
            }
            cursor.last = cursor.last.max(at);
        }
    }

    /// Adds one event of a recording, or returns what is wrong with its line.
    fn add_event(
        &mut self,
        cursor: &mut Cursor,
        at_ns: u64,
        event: RecordedEvent,
    ) -> Result<(), &'static str> {
        let at = cursor.time(at_ns);
        match event {
            RecordedEvent::Latencies { .. }
            | RecordedEvent::Request { .. }
            | RecordedEvent::Dropped { .. }
                if !self.range.contains(&at) => {}
            RecordedEvent::Latencies { operation, histogram } => {
                if self.latencies.server.merge_encoded(operation, &histogram).is_err() {
                    return Err("has a corrupt histogram");
                }
            }
            RecordedEvent::Request { ended_ns, .. } if ended_ns < at_ns => {
                return Err("has a request that ends before it is due");
            }
            RecordedEvent::Request { operation, session, accepted_ns, ended_ns, outcome } => {
                let accepted = accepted_ns.map(|nanoseconds| cursor.time(nanoseconds));
                let ended = cursor.time(ended_ns);
                let request =
                    ClientRequest { operation, session, due: at, accepted, ended, outcome };
                self.latencies.client.record(request.sample());
                self.requests.push(request);
            }
            RecordedEvent::Dropped { count } => {
                cursor.dropped = cursor.dropped.saturating_add(count);
            }
            event => self.timeline.add(cursor.lane, at, &Activity::Event(event)),
        }
        Ok(())
    }
}
