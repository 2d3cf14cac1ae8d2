//! What a run records on request, for protocol traces and reports. None of it affects the run or
//! the text of its trace.

use std::collections::BTreeMap;

use weir_policy::ids::NodeId;
use weir_runtime::measurement::LatencySample;
use weir_runtime::moment::Moment;
use weir_runtime::recording::RecordedEvent;
use weir_runtime::traced_message::{Label, Party, TracedMessage};

use crate::scenario::faults::{FaultKind, FaultPlan};

/// Maximum number of messages and notes of one run, which take about 100 MB.
pub const MAX_STEPS: usize = 400_000;

/// How much a run records in addition to its events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Detail {
    #[default]
    None,
    Latencies,
    /// Latencies, messages and the activity of each node.
    Full,
}

#[derive(Debug, Clone, Default)]
pub struct Details {
    /// The times inside the nodes.
    pub latencies: Vec<LatencySample>,
    pub steps: Vec<(Moment, Step)>,
    /// Number of steps after the first [`MAX_STEPS`].
    pub omitted_steps: usize,
    pub activity: Vec<(Moment, NodeId, Activity)>,
    /// What the agents of each session have reported, by the session's name.
    pub readings: BTreeMap<String, Vec<(Moment, Reading)>>,
}

/// A value of `b[0]` in a session with agents.
#[derive(Debug, Clone, Copy)]
pub enum Reading {
    /// The agent with this index has sent it.
    Report { agent: u8, value: f64, is_false: bool },
    /// The session's solution implies it.
    Aggregate { value: f64 },
}

/// One step of a protocol trace.
#[derive(Debug, Clone)]
pub enum Step {
    /// A message, at the time of its arrival. What a session sends appears when it is sent.
    Message(TracedMessage),
    /// An injected fault, or something else that explains the messages around it.
    Note(Party, Label),
}

/// Something that a report shows in a node's lane.
#[derive(Debug, Clone)]
pub enum Activity {
    Event(RecordedEvent),
    Fault(Box<FaultPlan>),
    /// A message that a Byzantine node has falsified or withheld, with a description.
    Lie(FaultKind, String),
}

impl Details {
    pub(crate) fn push_step(&mut self, at: Moment, step: Step) {
        if self.steps.len() < MAX_STEPS {
            self.steps.push((at, step));
        } else {
            self.omitted_steps += 1;
        }
    }
}
