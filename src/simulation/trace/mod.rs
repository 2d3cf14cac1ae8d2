//! The trace of a run: the actors' events and the clients' observations, in order. Tests query the
//! typed entries. People read the text form, in which session names replace IDs.

pub mod details;
pub(crate) mod frame_format;
pub(crate) mod labels;
pub mod phase;
pub mod protocol_trace;
pub(crate) mod request_log;

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::ops::Deref;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use weir_policy::durability::epoch_of;
use weir_policy::ids::{NodeId, SessionId, SystemVersion};
use weir_protocol::stream::frame::{Frame, FrameBody, XPartial};
use weir_runtime::event::Event;
use weir_runtime::moment::Moment;
use weir_runtime::origin::Scope;
use weir_runtime::recorder::{EventSink, Record};
use weir_runtime::recording::{RecordedEvent, notice};
use weir_runtime::traced_message::{Label, Party, Role, TracedMessage};

use crate::scenario::Expectation;
use crate::scenario::duration::ScenarioDuration;
use crate::trace::details::{Activity, Detail, Details, Reading, Step};
use crate::trace::frame_format::describe;

/// Length of a session ID in text form.
const SESSION_ID_LENGTH: usize = 36;

/// The handle through which a simulation logs node events, received frames and injected faults, in
/// order. Clones share state. The lock is never contended, because a run is single-threaded.
#[derive(Debug, Clone, Default)]
pub struct Trace {
    log: Arc<Mutex<TraceLog>>,
    detail: Detail,
}

/// The ordered log of a simulation run: node events, frames that clients received, client actions
/// and injected faults. The text form is rendered on first use.
#[derive(Clone, Default)]
pub struct TraceLog {
    entries: Vec<TraceEntry>,
    names: BTreeMap<SessionId, String>,
    text: OnceLock<String>,
    details: Details,
}

/// One line of a simulation's log: an event in a node, a frame that a client received, or a note on
/// a client action or injected fault.
#[derive(Debug, Clone)]
pub enum TraceEntry {
    /// An event that an actor of a simulated node recorded, such as a session opening or ending,
    /// with its time and node.
    Event(Record),
    /// A frame received by a client. A long `x` is omitted.
    Frame { at: Moment, source: String, frame: Arc<Frame> },
    /// A free-form line in the simulation's log that describes a client action or an injected
    /// fault.
    Note { at: Moment, source: String, message: String },
}

/// Maximum number of entries of `x` in a traced frame. Longer vectors are dropped to keep traces
/// small.
const MAX_TRACED_ENTRIES: usize = 64;

/// Returns the number of entries of `x` in a frame.
fn entry_count(frame: &Frame) -> usize {
    match &frame.body {
        FrameBody::IterationUpdate(update) => update.x_partial.indices.len(),
        FrameBody::Solution(solution) | FrameBody::Snapshot(solution) => solution.x.len(),
        _ => 0,
    }
}

fn without_entries(frame: &Frame) -> Frame {
    let mut frame = frame.clone();
    match &mut frame.body {
        FrameBody::IterationUpdate(update) => update.x_partial = XPartial::default(),
        FrameBody::Solution(solution) | FrameBody::Snapshot(solution) => {
            solution.x = Arc::default();
        }
        _ => {}
    }
    frame
}

impl Trace {
    pub fn new(detail: Detail) -> Self {
        Self { detail, ..Self::default() }
    }

    /// Adds a message to the protocol trace. `describe` is called only if there is one.
    pub(crate) fn log_message(&self, at: Moment, describe: impl FnOnce() -> TracedMessage) {
        if self.traces_messages() {
            self.accept_message(at, describe());
        }
    }

    /// Adds a note about `party` to the protocol trace. `describe` is called only if there is one.
    pub(crate) fn log_note(&self, at: Moment, describe: impl FnOnce() -> (Party, Label)) {
        if self.traces_messages() {
            let (party, label) = describe();
            self.with(|log| log.details.push_step(at, Step::Note(party, label)));
        }
    }

    /// Adds an injected fault or a lie to the lane of `node` and to the protocol trace.
    pub(crate) fn log_activity(&self, at: Moment, node: NodeId, activity: Activity, label: Label) {
        self.log_note(at, || (Party::Node(node, Role::Node), label));
        if self.traces_messages() {
            self.with(|log| log.details.activity.push((at, node, activity)));
        }
    }

    /// Adds a reported or aggregated value of the session with this name to the details.
    pub(crate) fn log_reading(&self, at: Moment, session: &str, reading: Reading) {
        if self.traces_messages() {
            self.with(|log| {
                log.details.readings.entry(session.to_owned()).or_default().push((at, reading));
            });
        }
    }

    /// Sets the name that replaces a session's ID in the text form.
    pub(crate) fn name_session(&self, session: SessionId, name: &str) {
        self.with(|log| log.names.insert(session, name.to_owned()));
    }

    /// Appends a free-form `message` to the simulation's log, attributed to `source`, such as a
    /// client or node.
    pub fn log(&self, at: Moment, source: &str, message: impl Into<String>) {
        let entry = TraceEntry::Note { at, source: source.to_owned(), message: message.into() };
        self.with(|log| log.entries.push(entry));
    }

    /// Appends a frame that a client received to the simulation's log, without its entries of `x`
    /// if there are many.
    pub(crate) fn log_frame(&self, at: Moment, source: &str, frame: &Arc<Frame>) {
        let frame = if entry_count(frame) > MAX_TRACED_ENTRIES {
            Arc::new(without_entries(frame))
        } else {
            Arc::clone(frame)
        };
        let entry = TraceEntry::Frame { at, source: source.to_owned(), frame };
        self.with(|log| log.entries.push(entry));
    }

    /// Returns the node that last accepted updates for `target` in the epoch of `version`.
    pub(crate) fn accepted_by(&self, target: SessionId, version: SystemVersion) -> Option<NodeId> {
        let acceptor = |entry: &TraceEntry| {
            let TraceEntry::Event(Record { node, event, .. }) = entry else { return None };
            let Event::CostsAccepted { session, system_version, .. } = event else { return None };
            (*session == target && epoch_of(system_version.0) == epoch_of(version.0))
                .then_some(*node)
        };
        self.with(|log| log.entries.iter().rev().find_map(acceptor))
    }

    /// Removes and returns everything that the simulation has logged so far. Later entries are not
    /// part of the result.
    pub fn finish(&self) -> TraceLog {
        self.with(std::mem::take)
    }

    fn with<T>(&self, read: impl FnOnce(&mut TraceLog) -> T) -> T {
        // A panic elsewhere cannot leave a partial entry, so a poisoned lock is safe to use.
        read(&mut self.log.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl TraceEntry {
    pub fn at(&self) -> Moment {
        match self {
            Self::Event(record) => record.at,
            Self::Frame { at, .. } | Self::Note { at, .. } => *at,
        }
    }

    /// Returns the two text columns of a simulation log line: who logged it (such as a node or
    /// client) and what happened, with session IDs not yet replaced by names.
    fn source_and_message(&self) -> (String, String) {
        match self {
            Self::Event(record) => (record.node.to_string(), record.event.to_string()),
            Self::Frame { source, frame, .. } => (source.clone(), describe(frame)),
            Self::Note { source, message, .. } => (source.clone(), message.clone()),
        }
    }
}

/// Dereferences to the text form: one line per entry, with the time in microseconds, the source and
/// the message.
impl Deref for TraceLog {
    type Target = str;

    fn deref(&self) -> &str {
        self.text.get_or_init(|| {
            let mut text = String::new();
            for entry in &self.entries {
                let microseconds = entry.at().nanoseconds() as f64 / 1e3;
                let (source, message) = entry.source_and_message();
                write!(text, "{microseconds:>12.1} µs  {source:<10} ")
                    .expect("writing to a string cannot fail");
                text.extend(self.substitute_names(&message).chain(["\n"]));
            }
            text
        })
    }
}

impl TraceLog {
    /// Returns the node events, received frames and notes of a simulation run, in the order in
    /// which they were logged.
    pub fn entries(&self) -> &[TraceEntry] {
        &self.entries
    }

    /// Returns the first 16 hexadecimal digits of the text's hash, by which two runs are compared.
    pub fn fingerprint(&self) -> String {
        blake3::hash(self.as_bytes()).to_hex()[..16].to_owned()
    }

    pub fn details(&self) -> &Details {
        &self.details
    }

    /// Returns the scenario's name for each session whose client learned its ID.
    pub fn session_names(&self) -> &BTreeMap<SessionId, String> {
        &self.names
    }

    /// Returns the scenario's name for the session that `entry` concerns. Notes have no session.
    pub fn session(&self, entry: &TraceEntry) -> Option<&str> {
        let session = match entry {
            TraceEntry::Event(record) => record.event.session()?,
            TraceEntry::Frame { frame, .. } => frame.session_id,
            TraceEntry::Note { .. } => return None,
        };
        self.names.get(&session).map(String::as_str)
    }

    /// Checks a scenario's expectation that an event does (or never does) appear in the
    /// simulation's log within a time window. Returns a message about the missing or forbidden
    /// event, or `None` if the expectation is met.
    pub(crate) fn check_expectation(&self, expected: &Expectation) -> Option<String> {
        let Expectation { source, event, after, by, never } = expected;
        let is_match = |entry: &&TraceEntry| {
            let elapsed = entry.at().since(Moment::default());
            if !(after.0..=by.0).contains(&elapsed) {
                return false;
            }
            let (entry_source, message) = entry.source_and_message();
            entry_source == *source
                && String::from_iter(self.substitute_names(&message)).starts_with(event.as_str())
        };

        match (self.entries.iter().find(is_match).map(TraceEntry::at), never) {
            (None, false) => {
                Some(format!("expected `{event}` between {after} and {by}, but it did not occur"))
            }
            (Some(at), true) => {
                let at = ScenarioDuration(at.since(Moment::default()));
                Some(format!("unexpected `{event}` at {at}"))
            }
            (Some(_), false) | (None, true) => None,
        }
    }

    /// Returns the pieces of `message`, with the names of sessions in place of their IDs.
    fn substitute_names<'a>(&'a self, message: &'a str) -> impl Iterator<Item = &'a str> {
        message.split_inclusive(' ').flat_map(|word| {
            let (word, space) = word.strip_suffix(' ').map_or((word, ""), |word| (word, " "));
            // Most words are too short to be an id.
            let session = (word.len() == SESSION_ID_LENGTH).then(|| word.parse().ok()).flatten();
            let name = session.and_then(|session| self.names.get(&session));
            [name.map_or(word, String::as_str), space]
        })
    }
}

impl fmt::Display for TraceLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

impl fmt::Debug for TraceLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

impl PartialEq for TraceLog {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for TraceLog {}

impl EventSink for Trace {
    fn accept(&self, record: Record, scope: &Scope) {
        let Record { at, node, event } = &record;
        if self.traces_messages() {
            if let Some(text) = notice(event) {
                self.log_note(*at, || (Party::Node(*node, Role::Node), Label::new(&text)));
            }
            let event = RecordedEvent::from_event(event, scope).map(Activity::Event);
            self.with(|log| {
                log.details.activity.extend(event.map(|activity| (*at, *node, activity)))
            });
        }
        match event {
            Event::Measured(_) if self.detail == Detail::None => {}
            Event::Measured(measurement) => {
                self.with(|log| log.details.latencies.extend(measurement.latency()))
            }
            _ => self.with(|log| log.entries.push(TraceEntry::Event(record))),
        }
    }

    fn traces_messages(&self) -> bool {
        self.detail == Detail::Full
    }

    fn accept_message(&self, at: Moment, message: TracedMessage) {
        self.with(|log| log.details.push_step(at, Step::Message(message)));
    }
}
