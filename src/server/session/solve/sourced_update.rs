//! An update on its way from a client to the solve: its content, its sender and its encoding.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};
use weir_policy::access::Permission;
use weir_policy::ids::UpdateSource;
use weir_policy::reports::CostReport;
use weir_policy::stored_bytes::network_edit_bytes;
use weir_protocol::costs::{IDEMPOTENCY_KEY, MAX_NAME_BYTES, Propagation};
use weir_protocol::history::{LineChange, LineParts};
use weir_protocol::problem::Problem;
use weir_protocol::queries::system::ReplacementRequest;
use weir_solver::advanced::LinearSystem;
use weir_solver::{Network, Update};

use crate::solve::replacement::Replacement;

/// What an update changes in a session's system.
#[derive(Debug, Clone, PartialEq)]
pub enum UpdateContent {
    /// Edits to `A`, `b` or the network. A sender that may have to retry shares them with the session.
    Edits(Arc<Update>),
    /// An agent's values for entries of `b`, to be merged with those of other agents.
    Report(Box<CostReport>),
    /// A system that replaces the session's.
    Replacement(Box<Replacement>),
}

impl UpdateContent {
    pub fn as_edits(&self) -> Option<&Update> {
        match self {
            Self::Edits(update) => Some(update),
            Self::Report(_) | Self::Replacement(_) => None,
        }
    }

    pub fn as_report(&self) -> Option<&CostReport> {
        match self {
            Self::Report(report) => Some(report),
            Self::Edits(_) | Self::Replacement(_) => None,
        }
    }

    fn as_replacement(&self) -> Option<&Replacement> {
        match self {
            Self::Replacement(replacement) => Some(replacement),
            Self::Edits(_) | Self::Report(_) => None,
        }
    }

    /// Returns the edits, or an empty update for a report or a replacement.
    pub fn edits_or_empty(&self) -> Cow<'_, Update> {
        self.as_edits().map(Cow::Borrowed).unwrap_or_default()
    }
}

/// An update, an agent's report or a replacement, with its sender and idempotency key.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(from = "WireUpdate<Update, Box<CostReport>, Box<Replacement>, UpdateSource>")]
pub struct SourcedUpdate {
    pub content: UpdateContent,
    /// The sender and idempotency key. Without them, a retry cannot be distinguished from a new
    /// update. A report has none, because it names its agent.
    pub source: Option<UpdateSource>,
    /// The name of the sender, if `source` does not have it.
    pub sender: Option<Arc<str>>,
    /// The name of the caller's API key or token. The session's node sets this.
    pub key_name: Option<Arc<str>>,
    pub propagation: Propagation,
    /// Whether the update is from a feed. The session sets this.
    pub is_from_feed: bool,
}

impl SourcedUpdate {
    /// Returns the permission that a caller needs to send all of `updates` to a session.
    pub fn required_permission(updates: &[Self]) -> Permission {
        let are_reports = updates.iter().all(|update| update.content.as_report().is_some());
        if are_reports { Permission::Report } else { Permission::Change }
    }

    /// Creates an update that may be forwarded to the session's owner.
    pub fn new(update: Update, source: Option<UpdateSource>) -> Self {
        Self::from_content(UpdateContent::Edits(Arc::new(update)), source)
    }

    /// Wraps any content, which may be forwarded to the session's owner.
    pub fn from_content(content: UpdateContent, source: Option<UpdateSource>) -> Self {
        Self {
            content,
            source,
            sender: None,
            key_name: None,
            propagation: Propagation::ToOwner,
            is_from_feed: false,
        }
    }

    /// Wraps an agent's report, which may be forwarded to the session's owner.
    pub fn from_report(report: CostReport) -> Self {
        Self::from_content(UpdateContent::Report(Box::new(report)), None)
    }

    /// Wraps a replacement of the whole system, which may be forwarded to the session's owner.
    pub fn from_system(system: LinearSystem, source: Option<UpdateSource>) -> Self {
        let replacement = Box::new(Replacement::new(system));
        Self::from_content(UpdateContent::Replacement(replacement), source)
    }

    /// Gives the system of a replacement its labels, edges and outputs.
    pub fn with_network(mut self, network: Option<Network>) -> Self {
        if let UpdateContent::Replacement(replacement) = &mut self.content {
            replacement.network = network.map(Arc::new);
        }
        self
    }

    /// Parses the change in a line of a history, with its sender. Returns `None` if it has none.
    ///
    /// # Errors
    /// Fails if the line is invalid.
    pub fn from_line(line: &LineParts<'_>) -> Result<Option<Self>, Problem> {
        let update = match line.change()? {
            None => return Ok(None),
            Some(LineChange::Update(update)) => Self::new(update, None),
            Some(LineChange::System(request, rounding)) => {
                let ReplacementRequest { system, network, .. } = *request;
                let replacement = Box::new(Replacement::new(system).with_rounding(&rounding));
                Self::from_content(UpdateContent::Replacement(replacement), None)
                    .with_network(network)
            }
        };
        Ok(Some(Self { sender: line.source()?, ..update }))
    }

    /// Returns the name that the client has given as the sender, or else the agent of a report.
    pub fn sender_name(&self) -> Option<&str> {
        let agent = self.content.as_report().map(|report| report.agent.as_str());
        agent.or(self.sender.as_deref()).or_else(|| self.source.as_ref().and_then(sender_name))
    }

    pub fn is_replacement(&self) -> bool {
        matches!(self.content, UpdateContent::Replacement(_))
    }

    /// Returns the number of edits in the update or report. Long names and outputs count as further
    /// edits, so that a limit on edits also limits memory.
    pub fn edits(&self) -> usize {
        const EDIT_BYTES: usize = 48;
        match &self.content {
            UpdateContent::Edits(update) => update.len() + network_edit_bytes(update) / EDIT_BYTES,
            UpdateContent::Report(report) => {
                let labels = report.labels.values().map(|label| 1 + label.len() / EDIT_BYTES);
                let names = report.inputs.keys().map(|name| 2 + name.len() / EDIT_BYTES);
                report.costs.len() + labels.chain(names).sum::<usize>()
            }
            UpdateContent::Replacement(_) => 0,
        }
    }
}

/// Returns the sender in an idempotency key. In a feed, its name follows the padded name of the feed.
pub(super) fn sender_name(source: &UpdateSource) -> Option<&str> {
    let name = source.node.get(MAX_NAME_BYTES + 1..).unwrap_or(&source.node);
    (name != IDEMPOTENCY_KEY).then_some(name)
}

/// A [`SourcedUpdate`] as nodes send it to each other. `update` is always present, and is empty for
/// a report or a replacement. The fields are borrowed for encoding and owned for decoding.
#[derive(Serialize, Deserialize)]
#[serde(rename = "SourcedUpdate")]
struct WireUpdate<Edits, Report, System, Source> {
    update: Edits,
    #[serde(default = "Option::default", skip_serializing_if = "Option::is_none")]
    report: Option<Report>,
    #[serde(default = "Option::default", skip_serializing_if = "Option::is_none")]
    replacement: Option<System>,
    source: Option<Source>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sender: Option<Arc<str>>,
}

impl Serialize for SourcedUpdate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let wire = WireUpdate {
            update: self.content.edits_or_empty(),
            report: self.content.as_report(),
            replacement: self.content.as_replacement(),
            source: self.source.as_ref(),
            sender: self.sender.clone(),
        };
        wire.serialize(serializer)
    }
}

impl From<WireUpdate<Update, Box<CostReport>, Box<Replacement>, UpdateSource>> for SourcedUpdate {
    fn from(wire: WireUpdate<Update, Box<CostReport>, Box<Replacement>, UpdateSource>) -> Self {
        let content = match (wire.replacement, wire.report) {
            (Some(replacement), _) => UpdateContent::Replacement(replacement),
            (None, Some(report)) => UpdateContent::Report(report),
            (None, None) => UpdateContent::Edits(Arc::new(wire.update)),
        };
        Self { sender: wire.sender, ..Self::from_content(content, wire.source) }
    }
}
