//! What a report tells of a world beside its trace: who was at what and when, who told whom what, how residuals
//! and versions went, and how long clients waited. Gathered while the world runs, for those who ask for it.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::ids::SessionId;
use crate::protocol::frame::{Frame, FrameBody};
use crate::runtime::event::StateReached;
use crate::runtime::moment::Moment;
use crate::runtime::recorder::Record;
use crate::runtime::recording::{Note, RecordedLine};

/// Something that clients wait for, and what is promised of it (plan 7.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// From asking for a session to its first frame.
    Connection,
    /// From a frame's being made to its being read.
    Update,
    /// From sending a change to reading of a state that has it worked in.
    Propagation,
}

impl Operation {
    const ALL: [Self; 3] = [Self::Connection, Self::Update, Self::Propagation];

    fn name(self) -> &'static str {
        match self {
            Self::Connection => "initial connection",
            Self::Update => "iteration update",
            Self::Propagation => "cost propagation",
        }
    }

    /// The usual time, the longest, and the part of all that must keep to that, in percent.
    fn promise(self) -> (Duration, Duration, f64) {
        let milliseconds = Duration::from_millis;
        match self {
            Self::Connection => (milliseconds(100), milliseconds(500), 99.9),
            Self::Update => (milliseconds(1), milliseconds(5), 99.5),
            Self::Propagation => (milliseconds(2), milliseconds(10), 99.0),
        }
    }
}

/// Percentiles of a latency's curve.
const PERCENTILES: [f64; 13] =
    [0.0, 10.0, 25.0, 50.0, 75.0, 90.0, 95.0, 99.0, 99.5, 99.9, 99.95, 99.99, 100.0];

/// A page tells of so many messages, and of a session in so many pieces of work and states; what is closer
/// together could not be seen.
const MESSAGES_MAX: usize = 20_000;
const PIECES_MAX: usize = 4_000;

#[derive(Debug, Default)]
pub struct Chronicle {
    spans: Vec<Span>,
    begun: BTreeMap<(SessionId, &'static str), Moment>,
    messages: Vec<Message>,
    /// Later ones, which are not kept.
    untold: usize,
    samples: BTreeMap<SessionId, Vec<Sample>>,
    waits: BTreeMap<Operation, Vec<Duration>>,
    /// Versions whose senders wait for a state, and the newest that was read of as solved.
    sent: BTreeMap<SessionId, Vec<(u64, Moment)>>,
    solved: BTreeMap<SessionId, u64>,
}

/// Something that lasted.
#[derive(Debug)]
struct Span {
    of: Option<SessionId>,
    kind: &'static str,
    from: Moment,
    to: Moment,
}

#[derive(Debug)]
struct Message {
    at: Moment,
    from: Party,
    to: Party,
    what: String,
}

/// Who takes part in what happens.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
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

/// All of it as a page reads it; times in microseconds of the world.
#[derive(Debug, Serialize)]
pub struct Told {
    spans: Vec<ToldSpan>,
    messages: Vec<ToldMessage>,
    /// Later messages that are left out.
    untold: usize,
    curves: BTreeMap<String, Vec<ToldSample>>,
    pub latencies: Vec<ToldLatency>,
}

#[derive(Debug, Serialize)]
struct ToldSpan {
    of: String,
    kind: &'static str,
    from: f64,
    to: f64,
}

#[derive(Debug, Serialize)]
struct ToldMessage {
    at: f64,
    from: String,
    to: String,
    what: String,
}

#[derive(Debug, Serialize)]
struct ToldSample {
    at: f64,
    residual: f64,
    version: u64,
    solved: Option<u64>,
}

#[derive(Debug, Serialize)]
pub struct ToldLatency {
    pub operation: &'static str,
    pub count: u64,
    target: f64,
    pub maximum: f64,
    /// In percent: what must be within the maximum, and what is.
    promised: f64,
    pub kept: f64,
    pub percentiles: Vec<(f64, f64)>,
}

impl ToldLatency {
    /// In microseconds; of one of the percentiles that are told.
    pub fn at(&self, percentile: f64) -> Option<f64> {
        self.percentiles.iter().find(|(told, _)| *told == percentile).map(|(_, wait)| *wait)
    }
}

impl Chronicle {
    /// An actor of the node did something.
    pub fn follow(&mut self, record: &Record) {
        if let Some(note) = Note::of(&record.event) {
            self.note(record.at, &note);
        }
    }

    fn note(&mut self, at: Moment, note: &Note) {
        match note {
            Note::SessionOpened { session, .. } => self.begin(*session, "life", at),
            Note::SessionEnded { session, .. } => {
                for kind in ["quantum", "set-up", "life"] {
                    self.end(*session, kind, at);
                }
            }
            Note::QuantumStarted { session, worker } => {
                self.begin(*session, "quantum", at);
                let worker = Party::Worker(worker.clone());
                self.tell(at, Party::Session(*session), worker, "quantum".to_owned());
            }
            Note::QuantumDone { session, worker, iteration, .. } => {
                self.end(*session, "quantum", at);
                let what = format!("done, iteration {iteration}");
                self.tell(at, Party::Worker(worker.clone()), Party::Session(*session), what);
            }
            Note::QuantumFailed { session, worker, message } => {
                self.end(*session, "quantum", at);
                let what = format!("failed: {message}");
                self.tell(at, Party::Worker(worker.clone()), Party::Session(*session), what);
            }
            Note::SetupStarted { session } => self.begin(*session, "set-up", at),
            Note::SetupDone { session } => self.end(*session, "set-up", at),
            Note::CostsAccepted { .. } | Note::RecordingStarted { .. } | Note::RecordingFull => {}
        }
    }

    /// The same from a recording, in which nobody else tells of states and changes.
    pub fn follow_recorded(&mut self, line: &RecordedLine) {
        let at = line.at();
        self.note(at, &line.note);
        match &line.note {
            Note::QuantumDone { session, state: Some(state), .. } => {
                let StateReached { version, residual_norm, solved } = *state;
                self.sample(at, *session, residual_norm, version.0, solved.map(|solved| solved.0));
            }
            Note::CostsAccepted { session, system_version, waited_ns } => {
                let came = line.at_ns.saturating_sub(*waited_ns);
                let came = Moment::default().after(Duration::from_nanos(came));
                self.send(at, *session, system_version.0, came);
            }
            _ => {}
        }
    }

    /// Something befell the node.
    pub fn strike(&mut self, kind: &'static str, from: Moment, lasts: Duration) {
        self.spans.push(Span { of: None, kind, from, to: from.after(lasts) });
    }

    /// One party told another something.
    pub fn tell(&mut self, at: Moment, from: Party, to: Party, what: String) {
        // Some more than are told: they are put in order in the end.
        match self.messages.len() < 2 * MESSAGES_MAX {
            true => self.messages.push(Message { at, from, to, what }),
            false => self.untold += 1,
        }
    }

    /// A client has read a frame.
    pub fn read(&mut self, at: Moment, session: SessionId, frame: &Frame) {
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
        self.sample(at, session, residual, version, solved);
    }

    /// A state was read of, or announced where nobody reads.
    fn sample(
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
        let waiting = self.sent.entry(session).or_default();
        let served: Vec<_> = waiting.extract_if(.., |(version, _)| *version <= solved).collect();
        for (_, sent) in served {
            self.wait(Operation::Propagation, at.since(sent));
        }
    }

    /// A change that was sent at `sent` makes this version of the system.
    pub fn send(&mut self, at: Moment, session: SessionId, version: u64, sent: Moment) {
        match self.solved.get(&session).is_some_and(|solved| *solved >= version) {
            true => self.wait(Operation::Propagation, at.since(sent)),
            false => self.sent.entry(session).or_default().push((version, sent)),
        }
    }

    pub fn wait(&mut self, operation: Operation, took: Duration) {
        self.waits.entry(operation).or_default().push(took);
    }

    fn begin(&mut self, session: SessionId, kind: &'static str, at: Moment) {
        self.begun.insert((session, kind), at);
    }

    fn end(&mut self, session: SessionId, kind: &'static str, to: Moment) {
        if let Some(from) = self.begun.remove(&(session, kind)) {
            self.spans.push(Span { of: Some(session), kind, from, to });
        }
    }

    /// All of it, with these names, to be looked at from a moment on; what has not ended by `now` ends there.
    pub fn told(mut self, from: Moment, now: Moment, names: &BTreeMap<SessionId, String>) -> Told {
        for (session, kind) in self.begun.keys().copied().collect::<Vec<_>>() {
            self.end(session, kind, now);
        }
        let name = |session: &SessionId| {
            names.get(session).cloned().unwrap_or_else(|| session.to_string())
        };
        let party = |party: &Party| match party {
            Party::Client(who) => format!("client {who}"),
            Party::Session(session) => name(session),
            Party::Worker(worker) => worker.clone(),
        };
        let spans = joined(std::mem::take(&mut self.spans), now.since(from));
        let spans = spans.iter().map(|span| ToldSpan {
            of: span.of.as_ref().map_or_else(|| "faults".to_owned(), name),
            kind: span.kind,
            from: microseconds(span.from),
            to: microseconds(span.to),
        });
        // Whoever asks is known when he is answered.
        self.messages.sort_by_key(|message| message.at);
        let untold = self.untold + self.messages.len().saturating_sub(MESSAGES_MAX);
        self.messages.truncate(MESSAGES_MAX);
        let messages = self.messages.iter().map(|message| ToldMessage {
            at: microseconds(message.at),
            from: party(&message.from),
            to: party(&message.to),
            what: message.what.clone(),
        });
        let mut curves: BTreeMap<String, Vec<ToldSample>> = BTreeMap::new();
        for (session, samples) in &self.samples {
            // The last one is among them.
            let step = samples.len().div_ceil(PIECES_MAX);
            let some = samples.iter().skip((samples.len() - 1) % step).step_by(step);
            curves.entry(name(session)).or_default().extend(some.map(|sample| {
                let Sample { at, residual, version, solved } = *sample;
                ToldSample { at: microseconds(at), residual, version, solved }
            }));
        }
        let latencies = Operation::ALL.into_iter().filter_map(|operation| {
            self.waits.get(&operation).map(|waits| latency(operation, waits))
        });
        Told {
            spans: spans.collect(),
            messages: messages.collect(),
            untold,
            curves,
            latencies: latencies.collect(),
        }
    }
}

/// What a session does again and again with hardly a pause is told of as one piece.
fn joined(spans: Vec<Span>, looked_at: Duration) -> Vec<Span> {
    let pause = looked_at / PIECES_MAX as u32;
    let mut latest: BTreeMap<(SessionId, &'static str), usize> = BTreeMap::new();
    let mut joined: Vec<Span> = vec![];
    for span in spans {
        let before = span.of.and_then(|of| latest.insert((of, span.kind), joined.len()));
        match (before, span.of) {
            (Some(at), Some(of)) if span.from.since(joined[at].to) < pause => {
                joined[at].to = span.to;
                latest.insert((of, span.kind), at);
            }
            _ => joined.push(span),
        }
    }
    joined
}

fn microseconds(at: Moment) -> f64 {
    at.nanoseconds() as f64 / 1e3
}

fn latency(operation: Operation, waits: &[Duration]) -> ToldLatency {
    let mut histogram = Histogram::<u64>::new(3).expect("three digits are allowed");
    for wait in waits {
        histogram.record(wait.as_nanos() as u64).expect("it grows with what it is given");
    }
    let (target, maximum, promised) = operation.promise();
    let within = waits.iter().filter(|wait| **wait <= maximum).count();
    let at = |percentile| histogram.value_at_percentile(percentile) as f64 / 1e3;
    ToldLatency {
        operation: operation.name(),
        count: histogram.len(),
        target: target.as_secs_f64() * 1e6,
        maximum: maximum.as_secs_f64() * 1e6,
        promised,
        kept: 1e2 * within as f64 / waits.len() as f64,
        percentiles: PERCENTILES.map(|percentile| (percentile, at(percentile))).to_vec(),
    }
}
