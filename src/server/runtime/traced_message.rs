//! The description of a message between actors, nodes or clients, for protocol traces. Messages are
//! described only in a simulation that asks for it.

use std::fmt::Debug;

use weir_policy::ids::{NodeId, SessionId};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TracedMessage {
    pub from: Party,
    pub to: Party,
    pub session: Option<SessionId>,
    pub label: Label,
}

/// The sender or the receiver of a message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Party {
    Client(String),
    Node(NodeId, Role),
}

/// A part of a node, or the store that it uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The handling of requests, streams and feeds, which has no actor of its own.
    Node,
    Directory,
    Session,
    Worker,
    Verifier,
    DriftDetector,
    Coordinator,
    Validator,
    FailoverSupervisor,
    Store,
}

/// What a trace shows of a message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Label {
    /// The name of the message's type or variant.
    pub kind: String,
    /// The fields that the protocol determines.
    pub detail: String,
    /// The fields that depend on timing or rounding. Snapshots omit them.
    pub values: String,
}

impl Label {
    pub fn new(kind: &str) -> Self {
        Self { kind: kind.to_owned(), ..Self::default() }
    }

    /// Labels an enum value with the name of its variant.
    pub fn variant(value: &impl Debug) -> Self {
        Self::new(&variant_name(value))
    }

    pub fn error(error: &impl Debug) -> Self {
        Self::new("Error").detail(variant_name(error))
    }

    #[must_use]
    pub fn detail(self, detail: impl Into<String>) -> Self {
        Self { detail: detail.into(), ..self }
    }

    #[must_use]
    pub fn values(self, values: impl Into<String>) -> Self {
        Self { values: values.into(), ..self }
    }
}

/// Returns the name of an enum's variant. For an error of the store, that is the store's own variant.
pub fn variant_name(value: &impl Debug) -> String {
    let text = format!("{value:?}");
    let mut words = text.split(|letter: char| !letter.is_alphanumeric());
    words.find(|word| *word != "Store").unwrap_or_default().to_owned()
}
