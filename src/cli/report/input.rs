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
        if ["#[Latencies", "#[Histogram", "#[StartTime", "#[BaseTime", "\"StartTime", "Tag="]
            .iter()
            .any(|prefix| start.starts_with(prefix.as_bytes()))
        {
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
        let time = |nanoseconds| offset.saturating_add(Duration::from_nanos(nanoseconds));
        self.latencies.clocks.insert(LatencyClock::Real);

        let mut last = offset;
        let mut dropped = 0_u64;
        let mut numbers = 2_u64..;
        let problem = loop {
            let number = numbers.next().unwrap_or_default();
            let unreadable = |reason: &str| {
                Some(format!("line {number} {reason}, so the report ends before it"))
            };
            let RecordedLine { at_ns, event } = match input.next_line() {
                Ok(Some(Ok(line))) => line,
                Ok(Some(Err(error))) if error.is_eof() => break unreadable("is truncated"),
                Ok(Some(Err(_))) => break unreadable("is not a recorded event"),
                Err(error) => break unreadable(&format!("cannot be read ({error})")),
                Ok(None) => {
                    let causes =
                        "the server is still running or was killed, or the file is truncated";
                    break Some(format!("the recording has no end marker: {causes}"));
                }
            };
            let at = time(at_ns);
            if at > *self.range.end() {
                last = *self.range.end();
                break None;
            }
            match event {
                RecordedEvent::Latencies { .. }
                | RecordedEvent::Request { .. }
                | RecordedEvent::Dropped { .. }
                    if !self.range.contains(&at) => {}
                RecordedEvent::Latencies { operation, histogram } => {
                    if self.latencies.server.merge_encoded(operation, &histogram).is_err() {
                        break unreadable("has a corrupt histogram");
                    }
                }
                RecordedEvent::Request { ended_ns, .. } if ended_ns < at_ns => {
                    break unreadable("has a request that ends before it is due");
                }
                RecordedEvent::Request { operation, session, accepted_ns, ended_ns, outcome } => {
                    let accepted = accepted_ns.map(time);
                    let ended = time(ended_ns);
                    let request =
                        ClientRequest { operation, session, due: at, accepted, ended, outcome };
                    self.latencies.client.record(request.sample());
                    self.requests.push(request);
                }
                RecordedEvent::Dropped { count } => dropped = dropped.saturating_add(count),
                RecordedEvent::RecordingFull => {
                    break Some("the recording stopped at its size limit".to_owned());
                }
                RecordedEvent::RecordingStopped => {
                    last = last.max(at);
                    let has_more = !matches!(input.next_line(), Ok(None));
                    break has_more.then(|| {
                        format!("what follows the end marker in line {number} is ignored")
                    });
                }
                event => self.timeline.add(lane, at, &Activity::Event(event)),
            }
            last = last.max(at);
        };

        self.timeline.end_lane(lane, last, None);
        if self.requests.len() > earlier_requests {
            self.timeline.remove_last_lane();
        }
        self.end = self.end.max(last);
        let dropped = (dropped > 0).then(|| {
            let count = plural(dropped as usize, "event");
            format!("the timeline lacks {count} that the server could not write in time")
        });
        let problems = problem.into_iter().chain(dropped);
        self.warnings
            .extend(problems.map(|problem| format!("{}: {problem}", input.path.display())));
    }
}
