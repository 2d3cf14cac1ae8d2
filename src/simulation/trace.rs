//! What happened in a simulated world, in order: the events of its actors and what its clients saw. Tests ask for
//! it by type. People read it as lines of text, with session names in place of ids.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::ops::Deref;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use crate::ids::{NodeId, SessionId, SystemVersion};
use crate::policy::durability::life_of;
use crate::protocol::frame::{Frame, FrameBody, XPartial};
use crate::runtime::event::Event;
use crate::runtime::moment::Moment;
use crate::runtime::recorder::{EventSink, Record};
use crate::simulation::chronicle::{Chronicle, Told};
use crate::simulation::duration::ScenarioDuration;
use crate::simulation::frame_line::describe;
use crate::simulation::scenario::Expectation;

/// Of a session's id as text.
const SESSION_ID_LENGTH: usize = 36;

/// The trace of one world; clones share it. The lock is never contended: a world has one thread.
#[derive(Debug, Clone, Default)]
pub struct Trace {
    inner: Arc<Mutex<Lines>>,
}

#[derive(Debug, Default)]
struct Lines {
    story: Story,
    /// Where somebody wants a report.
    chronicle: Option<Box<Chronicle>>,
}

/// All that happened in a world. Its text is written when it is first read.
#[derive(Clone, Default)]
pub struct Story {
    lines: Vec<Line>,
    names: BTreeMap<SessionId, String>,
    text: OnceLock<String>,
}

/// One thing that happened.
#[derive(Debug, Clone)]
pub enum Line {
    /// An actor did or saw something.
    Event(Record),
    /// A client was told this. Many entries of `x` are left out.
    Frame { at: Moment, who: String, frame: Arc<Frame> },
    /// A client did something, or something befell a node.
    Note { at: Moment, who: String, what: String },
}

/// Frames with more entries of `x` are held without them: a trace is not to hold solutions.
const ENTRIES_HELD_MAX: usize = 64;

/// Entries of `x` that a frame carries.
fn entries(frame: &Frame) -> usize {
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
    /// One that gathers what a report tells, too.
    pub fn with_chronicle() -> Self {
        let trace = Self::default();
        trace.with(|lines| lines.chronicle = Some(Box::default()));
        trace
    }

    /// Has something written down for the report, where there will be one.
    pub fn chronicle(&self, write: impl FnOnce(&mut Chronicle)) {
        self.with(|lines| lines.chronicle.as_deref_mut().map(write));
    }

    /// What the report tells.
    pub fn told(&self, now: Moment) -> Option<Told> {
        let from = Moment::default();
        self.with(|lines| {
            lines.chronicle.take().map(|chronicle| chronicle.told(from, now, &lines.story.names))
        })
    }

    /// Lets a session appear under its scenario's name.
    pub fn name(&self, session: SessionId, name: &str) {
        self.with(|lines| lines.story.names.insert(session, name.to_owned()));
    }

    /// Notes what a client did or saw.
    pub fn note(&self, at: Moment, who: &str, what: impl Into<String>) {
        let line = Line::Note { at, who: who.to_owned(), what: what.into() };
        self.with(|lines| lines.story.lines.push(line));
    }

    /// Notes what a client was told.
    pub fn frame(&self, at: Moment, who: &str, frame: &Arc<Frame>) {
        let frame = match entries(frame) > ENTRIES_HELD_MAX {
            true => Arc::new(without_entries(frame)),
            false => Arc::clone(frame),
        };
        let line = Line::Frame { at, who: who.to_owned(), frame };
        self.with(|lines| lines.story.lines.push(line));
    }

    /// The node that has last accepted updates of a session in the life of this version.
    pub fn accepted_by(&self, of: SessionId, version: SystemVersion) -> Option<NodeId> {
        let acceptor = |line: &Line| {
            let Line::Event(Record { node, event, .. }) = line else { return None };
            let Event::CostsAccepted { session, system_version, .. } = event else { return None };
            (*session == of && life_of(system_version.0) == life_of(version.0)).then_some(*node)
        };
        self.with(|lines| lines.story.lines.iter().rev().find_map(acceptor))
    }

    /// Ends the story; what happens afterwards is no part of it.
    pub fn end(&self) -> Story {
        self.with(|lines| std::mem::take(&mut lines.story))
    }

    fn with<T>(&self, read: impl FnOnce(&mut Lines) -> T) -> T {
        // A panic elsewhere leaves whole lines behind; the trace stays readable.
        read(&mut self.inner.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Line {
    pub fn at(&self) -> Moment {
        match self {
            Self::Event(record) => record.at,
            Self::Frame { at, .. } | Self::Note { at, .. } => *at,
        }
    }

    /// Who, and what, with ids.
    fn told(&self) -> (String, String) {
        match self {
            Self::Event(record) => (record.node.to_string(), record.event.to_string()),
            Self::Frame { who, frame, .. } => (who.clone(), describe(frame)),
            Self::Note { who, what, .. } => (who.clone(), what.clone()),
        }
    }
}

/// The text: a line for each thing that happened, with microseconds, who, what.
impl Deref for Story {
    type Target = str;

    fn deref(&self) -> &str {
        self.text.get_or_init(|| {
            let mut text = String::new();
            for line in &self.lines {
                let microseconds = line.at().nanoseconds() as f64 / 1e3;
                let (who, what) = line.told();
                write!(text, "{microseconds:>12.1} µs  {who:<10} ")
                    .expect("writing to a string cannot fail");
                text.extend(self.named(&what).chain(["\n"]));
            }
            text
        })
    }
}

impl Story {
    /// Everything, in order.
    pub fn all(&self) -> &[Line] {
        &self.lines
    }

    /// The session that a line is about, by its scenario's name. Notes are about none.
    pub fn session(&self, line: &Line) -> Option<&str> {
        let session = match line {
            Line::Event(record) => record.event.session()?,
            Line::Frame { frame, .. } => frame.session_id,
            Line::Note { .. } => return None,
        };
        self.names.get(&session).map(String::as_str)
    }

    /// What actors did or saw of this session, in order.
    pub fn events_of(&self, session: &str) -> impl Iterator<Item = &Record> {
        self.lines_of(session).filter_map(|line| match line {
            Line::Event(record) => Some(record),
            Line::Frame { .. } | Line::Note { .. } => None,
        })
    }

    /// What its client was told, and when, in order.
    pub fn frames_of(&self, session: &str) -> impl Iterator<Item = (Moment, &Frame)> {
        self.lines_of(session).filter_map(|line| match line {
            Line::Frame { at, frame, .. } => Some((*at, &**frame)),
            Line::Event(_) | Line::Note { .. } => None,
        })
    }

    /// Whether a session has begun one life twice. Only a store that forgets a takeover lets it.
    pub fn has_repeated_a_life(&self, session: SessionId) -> bool {
        self.lives(session)
            .any(|life| self.lives(session).filter(|other| *other == life).count() > 1)
    }

    /// In the order in which they began.
    fn lives(&self, of: SessionId) -> impl Iterator<Item = u64> {
        let restored =
            self.lines.iter().filter_map(move |line| match line {
                Line::Event(Record {
                    event: Event::SessionRestored { session, life, .. }, ..
                }) if *session == of => Some(*life),
                _ => None,
            });
        [0].into_iter().chain(restored)
    }

    fn lines_of(&self, session: &str) -> impl Iterator<Item = &Line> {
        self.lines.iter().filter(move |line| self.session(line) == Some(session))
    }

    /// How what happened is not what was expected.
    pub fn disappoints(&self, expected: &Expectation) -> Option<String> {
        let Expectation { source, event, after, by, never } = expected;
        let is_it = |line: &&Line| {
            let since = line.at().since(Moment::default());
            (after.0..=by.0).contains(&since) && {
                let (who, what) = line.told();
                who == *source && self.named(&what).collect::<String>().starts_with(event.as_str())
            }
        };
        match (self.lines.iter().find(is_it).map(Line::at), never) {
            (None, false) => Some(format!("`{event}` is missing from {after} to {by}")),
            (Some(at), true) => {
                let at = ScenarioDuration(at.since(Moment::default()));
                Some(format!("`{event}` at {at}"))
            }
            (Some(_), false) | (None, true) => None,
        }
    }

    fn named<'a>(&'a self, what: &'a str) -> impl Iterator<Item = &'a str> {
        what.split_inclusive(' ').flat_map(|word| {
            let (word, space) = word.strip_suffix(' ').map_or((word, ""), |word| (word, " "));
            // Most words are too short to be an id.
            let session = (word.len() == SESSION_ID_LENGTH).then(|| word.parse().ok()).flatten();
            let name = session.and_then(|session| self.names.get(&session));
            [name.map_or(word, String::as_str), space]
        })
    }
}

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

impl fmt::Debug for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

impl PartialEq for Story {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Story {}

impl EventSink for Trace {
    fn accept(&self, record: Record) {
        self.chronicle(|chronicle| chronicle.follow(&record));
        self.with(|lines| lines.story.lines.push(Line::Event(record)));
    }
}
