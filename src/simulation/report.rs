//! The data behind the HTML report: activity spans, messages, residual and version curves, and
//! client latencies. It is collected during a run only if a report was requested.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::ids::SessionId;
use crate::protocol::frame::{Frame, FrameBody};
use crate::runtime::event::PublishedState;
use crate::runtime::moment::Moment;
use crate::runtime::recorder::Record;
use crate::runtime::recording::{RecordedEvent, RecordedLine};

/// What a client latency in the report measures: opening a session, delivering a frame, or getting
/// an update solved. Each has a latency objective.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// Opening a session, measured from the open request to the first frame.
    Connect,
    /// Delivering a frame of any type, measured from its creation to its arrival at the client.
    Update,
    /// Propagating an update, measured from sending it to receiving a solved state that includes
    /// it.
    Propagation,
}

impl Operation {
    const ALL: [Self; 3] = [Self::Connect, Self::Update, Self::Propagation];

    fn name(self) -> &'static str {
        match self {
            Self::Connect => "initial connection",
            Self::Update => "iteration update",
            Self::Propagation => "cost propagation",
        }
    }

    /// Returns the target latency, the maximum latency, and the percentage of operations that must
    /// be within the maximum.
    fn objective(self) -> (Duration, Duration, f64) {
        let milliseconds = Duration::from_millis;
        match self {
            Self::Connect => (milliseconds(100), milliseconds(500), 99.9),
            Self::Update => (milliseconds(1), milliseconds(5), 99.5),
            Self::Propagation => (milliseconds(2), milliseconds(10), 99.0),
        }
    }
}

/// The percentiles reported for each latency distribution.
const PERCENTILES: [f64; 13] =
    [0.0, 10.0, 25.0, 50.0, 75.0, 90.0, 95.0, 99.0, 99.5, 99.9, 99.95, 99.99, 100.0];

/// Maximum number of messages in a report. `MAX_POINTS` similarly limits a session's spans and
/// samples, since denser data would not be visible.
const MAX_MESSAGES: usize = 20_000;
const MAX_POINTS: usize = 4_000;

/// Collects activity spans, messages, residual curves and latencies from a simulation run or a
/// recording, for the HTML report.
#[derive(Debug, Default)]
pub struct ReportBuilder {
    spans: Vec<Span>,
    open_spans: BTreeMap<(SessionId, &'static str), Moment>,
    messages: Vec<Message>,
    /// Number of messages between clients, sessions and workers that were not recorded because the
    /// HTML report already has too many.
    omitted_messages: usize,
    samples: BTreeMap<SessionId, Vec<Sample>>,
    latencies: BTreeMap<Operation, Vec<Duration>>,
    /// For each session, the versions not yet seen as solved, with the time at which their updates
    /// were sent.
    pending_versions: BTreeMap<SessionId, Vec<(u64, Moment)>>,
    solved: BTreeMap<SessionId, u64>,
}

/// A bar on the HTML report's timeline: the interval of a session's lifetime, one of its turns on a
/// worker, a background setup or an injected fault.
#[derive(Debug)]
struct Span {
    session: Option<SessionId>,
    kind: &'static str,
    from: Moment,
    to: Moment,
}

#[derive(Debug)]
struct Message {
    at: Moment,
    from: Participant,
    to: Participant,
    text: String,
}

/// The sender or receiver of a message shown in the HTML report: a client, a session or a worker.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Participant {
    Client(String),
    Session(SessionId),
    Worker(String),
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Moment,
    residual: f64,
    version: u64,
    solved: Option<u64>,
}

/// The data that the HTML report of a simulation or recording displays: activity spans, messages,
/// residual curves and latencies. Times are in microseconds since the start of the run.
#[derive(Debug, Serialize)]
pub struct ReportData {
    spans: Vec<SpanData>,
    messages: Vec<MessageData>,
    /// Number of messages between clients, sessions and workers that the HTML report leaves out,
    /// because it shows only the first `MAX_MESSAGES`.
    omitted_messages: usize,
    curves: BTreeMap<String, Vec<SampleData>>,
    pub latencies: Vec<LatencySummary>,
}

#[derive(Debug, Serialize)]
struct SpanData {
    lane: String,
    kind: &'static str,
    from: f64,
    to: f64,
}

#[derive(Debug, Serialize)]
struct MessageData {
    at: f64,
    from: String,
    to: String,
    text: String,
}

#[derive(Debug, Serialize)]
struct SampleData {
    at: f64,
    residual: f64,
    version: u64,
    solved: Option<u64>,
}

/// The measured latency percentiles of one client operation, such as opening a session, with its
/// target and maximum latency, in microseconds.
#[derive(Debug, Serialize)]
pub struct LatencySummary {
    pub operation: &'static str,
    pub count: u64,
    target: f64,
    pub maximum: f64,
    /// Percentage of operations that must be within `maximum`.
    objective_percent: f64,
    pub achieved_percent: f64,
    pub percentiles: Vec<(f64, f64)>,
}

impl LatencySummary {
    /// Returns the latency at `percentile` in microseconds, or `None` if that percentile is not
    /// reported.
    pub fn percentile(&self, percentile: f64) -> Option<f64> {
        self.percentiles
            .iter()
            .find(|(candidate, _)| *candidate == percentile)
            .map(|(_, latency)| *latency)
    }
}

impl ReportBuilder {
    /// Adds a node's event, such as a session opening or a worker starting on it, to the HTML
    /// report's activity spans and messages.
    pub fn record_event(&mut self, record: &Record) {
        if let Some(event) = RecordedEvent::from_event(&record.event) {
            self.apply(record.at, &event);
        }
    }

    fn apply(&mut self, at: Moment, event: &RecordedEvent) {
        match event {
            RecordedEvent::SessionOpened { session, .. } => {
                self.begin_span(*session, "session", at)
            }
            RecordedEvent::SessionEnded { session, .. } => {
                for kind in ["quantum", "setup", "session"] {
                    self.end_span(*session, kind, at);
                }
            }
            RecordedEvent::QuantumStarted { session, worker } => {
                self.begin_span(*session, "quantum", at);
                let worker = Participant::Worker(worker.clone());
                self.record_message(
                    at,
                    Participant::Session(*session),
                    worker,
                    "quantum".to_owned(),
                );
            }
            RecordedEvent::QuantumDone { session, worker, iteration, .. } => {
                self.end_span(*session, "quantum", at);
                let text = format!("done, iteration {iteration}");
                self.record_message(
                    at,
                    Participant::Worker(worker.clone()),
                    Participant::Session(*session),
                    text,
                );
            }
            RecordedEvent::QuantumFailed { session, worker, message } => {
                self.end_span(*session, "quantum", at);
                let text = format!("failed: {message}");
                self.record_message(
                    at,
                    Participant::Worker(worker.clone()),
                    Participant::Session(*session),
                    text,
                );
            }
            RecordedEvent::SetupStarted { session } => self.begin_span(*session, "setup", at),
            RecordedEvent::SetupDone { session } => self.end_span(*session, "setup", at),
            RecordedEvent::CostsAccepted { .. }
            | RecordedEvent::RecordingStarted { .. }
            | RecordedEvent::RecordingFull => {}
        }
    }

    /// Adds one event from a server's recording file to the HTML report. A recording has no client
    /// side, so residuals and update latencies are taken from its events too.
    pub fn record_line(&mut self, line: &RecordedLine) {
        let at = line.at();
        self.apply(at, &line.event);
        match &line.event {
            RecordedEvent::QuantumDone { session, state: Some(state), .. } => {
                let PublishedState { version, residual_norm, solved } = *state;
                self.record_sample(
                    at,
                    *session,
                    residual_norm,
                    version.0,
                    solved.map(|solved| solved.0),
                );
            }
            RecordedEvent::CostsAccepted { session, system_version, waited_ns } => {
                let received = line.at_ns.saturating_sub(*waited_ns);
                let received = Moment::default().after(Duration::from_nanos(received));
                self.record_update(at, *session, system_version.0, received);
            }
            _ => {}
        }
    }

    /// Adds an injected fault to the HTML report's timeline, as a span that starts at `from` and
    /// lasts for `duration`.
    pub fn record_fault(&mut self, kind: &'static str, from: Moment, duration: Duration) {
        self.spans.push(Span { session: None, kind, from, to: from.after(duration) });
    }

    /// Adds a message between clients, sessions or workers to the HTML report, or only counts it if
    /// the report has too many.
    pub fn record_message(&mut self, at: Moment, from: Participant, to: Participant, text: String) {
        // Store more than the limit, because messages are sorted by time before truncation.
        match self.messages.len() < 2 * MAX_MESSAGES {
            true => self.messages.push(Message { at, from, to, text }),
            false => self.omitted_messages += 1,
        }
    }

    /// Adds the residual and system version in a frame that a client has read to the session's
    /// curve in the HTML report. Only iteration and convergence frames are used.
    pub fn record_frame(&mut self, at: Moment, session: SessionId, frame: &Frame) {
        let version = frame.system_version.0;
        let (residual, solved) = match &frame.body {
            FrameBody::IterationUpdate(update) => {
                let settled = update.live.and_then(|live| live.settled);
                (update.residual_norm, settled.map(|settled| settled.version.0))
            }
            FrameBody::ConvergenceSignal(signal) => {
                let settled = signal.settled_version.map_or(version, |settled| settled.0);
                (signal.current_state.residual_norm, signal.converged.then_some(settled))
            }
            _ => return,
        };
        self.record_sample(at, session, residual, version, solved);
    }

    /// Adds a point (residual, system version and solved version) to a session's curve in the HTML
    /// report, and records the propagation latency of the updates that are now solved.
    fn record_sample(
        &mut self,
        at: Moment,
        session: SessionId,
        residual: f64,
        version: u64,
        solved: Option<u64>,
    ) {
        self.samples.entry(session).or_default().push(Sample { at, residual, version, solved });
        let Some(solved) = solved else { return };
        let newest = self.solved.entry(session).or_default();
        *newest = solved.max(*newest);
        let pending = self.pending_versions.entry(session).or_default();
        let completed: Vec<_> = pending.extract_if(.., |(version, _)| *version <= solved).collect();
        for (_, sent_at) in completed {
            self.record_latency(Operation::Propagation, at.since(sent_at));
        }
    }

    /// Records that the update sent at `sent_at` produced system version `version`, in order to
    /// measure the time until that version is solved.
    pub fn record_update(&mut self, at: Moment, session: SessionId, version: u64, sent_at: Moment) {
        match self.solved.get(&session).is_some_and(|solved| *solved >= version) {
            true => self.record_latency(Operation::Propagation, at.since(sent_at)),
            false => self.pending_versions.entry(session).or_default().push((version, sent_at)),
        }
    }

    pub fn record_latency(&mut self, operation: Operation, elapsed: Duration) {
        self.latencies.entry(operation).or_default().push(elapsed);
    }

    fn begin_span(&mut self, session: SessionId, kind: &'static str, at: Moment) {
        self.open_spans.insert((session, kind), at);
    }

    fn end_span(&mut self, session: SessionId, kind: &'static str, to: Moment) {
        if let Some(from) = self.open_spans.remove(&(session, kind)) {
            self.spans.push(Span { session: Some(session), kind, from, to });
        }
    }

    /// Builds the report data, labeling sessions with `names`. Open spans end at `now`. The
    /// interval from `from` to `now` determines which gaps between spans are too small to show.
    pub fn build(
        mut self,
        from: Moment,
        now: Moment,
        names: &BTreeMap<SessionId, String>,
    ) -> ReportData {
        for (session, kind) in self.open_spans.keys().copied().collect::<Vec<_>>() {
            self.end_span(session, kind, now);
        }
        let name = |session: &SessionId| {
            names.get(session).cloned().unwrap_or_else(|| session.to_string())
        };
        let participant = |participant: &Participant| match participant {
            Participant::Client(client) => format!("client {client}"),
            Participant::Session(session) => name(session),
            Participant::Worker(worker) => worker.clone(),
        };
        let spans = merge_spans(std::mem::take(&mut self.spans), now.since(from));
        let spans = spans.iter().map(|span| SpanData {
            lane: span.session.as_ref().map_or_else(|| "faults".to_owned(), name),
            kind: span.kind,
            from: microseconds(span.from),
            to: microseconds(span.to),
        });
        // A request is recorded only when its response arrives, so messages are out of order.
        self.messages.sort_by_key(|message| message.at);
        let omitted_messages =
            self.omitted_messages + self.messages.len().saturating_sub(MAX_MESSAGES);
        self.messages.truncate(MAX_MESSAGES);
        let messages = self.messages.iter().map(|message| MessageData {
            at: microseconds(message.at),
            from: participant(&message.from),
            to: participant(&message.to),
            text: message.text.clone(),
        });
        let mut curves: BTreeMap<String, Vec<SampleData>> = BTreeMap::new();
        for (session, samples) in &self.samples {
            // Downsample so that the last sample is included.
            let step = samples.len().div_ceil(MAX_POINTS);
            let thinned = samples.iter().skip((samples.len() - 1) % step).step_by(step);
            curves.entry(name(session)).or_default().extend(thinned.map(|sample| {
                let Sample { at, residual, version, solved } = *sample;
                SampleData { at: microseconds(at), residual, version, solved }
            }));
        }
        let latencies = Operation::ALL.into_iter().filter_map(|operation| {
            self.latencies.get(&operation).map(|samples| summarize_latency(operation, samples))
        });
        ReportData {
            spans: spans.collect(),
            messages: messages.collect(),
            omitted_messages,
            curves,
            latencies: latencies.collect(),
        }
    }
}

/// Merges consecutive spans of the same session and kind whose gap would be too small to see.
fn merge_spans(spans: Vec<Span>, window: Duration) -> Vec<Span> {
    let min_gap = window / MAX_POINTS as u32;
    let mut latest: BTreeMap<(SessionId, &'static str), usize> = BTreeMap::new();
    let mut merged: Vec<Span> = vec![];
    for span in spans {
        let previous =
            span.session.and_then(|session| latest.insert((session, span.kind), merged.len()));
        match (previous, span.session) {
            (Some(index), Some(session)) if span.from.since(merged[index].to) < min_gap => {
                merged[index].to = span.to;
                latest.insert((session, span.kind), index);
            }
            _ => merged.push(span),
        }
    }
    merged
}

fn microseconds(at: Moment) -> f64 {
    at.nanoseconds() as f64 / 1e3
}

fn summarize_latency(operation: Operation, samples: &[Duration]) -> LatencySummary {
    let mut histogram =
        Histogram::<u64>::new(3).expect("three significant digits are a valid precision");
    for sample in samples {
        histogram.record(sample.as_nanos() as u64).expect("the histogram resizes automatically");
    }
    let (target, maximum, objective_percent) = operation.objective();
    let within = samples.iter().filter(|sample| **sample <= maximum).count();
    let value_at = |percentile| histogram.value_at_percentile(percentile) as f64 / 1e3;
    LatencySummary {
        operation: operation.name(),
        count: histogram.len(),
        target: target.as_secs_f64() * 1e6,
        maximum: maximum.as_secs_f64() * 1e6,
        objective_percent,
        achieved_percent: 1e2 * within as f64 / samples.len() as f64,
        percentiles: PERCENTILES.map(|percentile| (percentile, value_at(percentile))).to_vec(),
    }
}
