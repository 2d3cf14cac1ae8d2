//! Acknowledgements of cost updates: the version at which each was applied, or why it was rejected.

use schemars::JsonSchema;
use serde::Serialize;
use weir_policy::durability::Persistence;
use weir_policy::ids::{FeedName, FeedPosition, SessionName, SystemVersion, UpdateKey};

use crate::costs::Receipt;
use crate::json::{JsonObject, is_default, to_vec};
use crate::problem::Problem;
use crate::problem::warning::Warning;

/// What happened to a client's update of `A` or `b`: it was applied to a session, appended to a
/// feed, recognized as a duplicate, or rejected.
#[derive(Debug, Clone, PartialEq)]
pub enum CostOutcome {
    /// The update was applied to the session and produced this system version.
    Accepted(SystemVersion, Option<Persistence>),
    /// The update is a duplicate of the one that produced this system version, and was not applied
    /// again.
    Duplicate(SystemVersion, Option<Persistence>),
    /// The update was appended to a feed at this position.
    Published(FeedPosition, Option<Persistence>),
    /// The update is a duplicate of the one at this position in the feed, and was not appended
    /// again.
    AlreadyPublished(FeedPosition, Option<Persistence>),
    /// The client's update was rejected with this error, and none of its edits to `A` or `b` were
    /// applied.
    Rejected(Box<Problem>),
}

impl CostOutcome {
    /// Returns the version at which the update was applied, or `None` if it was rejected or sent to
    /// a feed.
    pub fn version(&self) -> Option<SystemVersion> {
        match self {
            Self::Accepted(version, _) | Self::Duplicate(version, _) => Some(*version),
            Self::Published(..) | Self::AlreadyPublished(..) | Self::Rejected(_) => None,
        }
    }

    /// Returns the position of the update in its feed, if it was appended to one.
    fn position(&self) -> Option<FeedPosition> {
        match self {
            Self::Published(position, _) | Self::AlreadyPublished(position, _) => Some(*position),
            Self::Accepted(..) | Self::Duplicate(..) | Self::Rejected(_) => None,
        }
    }

    fn persistence(&self) -> Option<Persistence> {
        match self {
            Self::Accepted(_, persistence)
            | Self::Duplicate(_, persistence)
            | Self::Published(_, persistence)
            | Self::AlreadyPublished(_, persistence) => *persistence,
            Self::Rejected(_) => None,
        }
    }
}

/// How many of the updates in a client's array or stream were accepted, were duplicates, or were
/// rejected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct OutcomeCounts {
    pub accepted: u64,
    pub duplicates: u64,
    pub rejected: u64,
    /// Number of values in the accepted updates that were skipped, because there are newer ones.
    /// Present if there are any.
    #[serde(skip_serializing_if = "is_default")]
    pub superseded: u64,
}

impl OutcomeCounts {
    pub fn record(&mut self, receipt: &Receipt, outcome: &CostOutcome) {
        self.superseded += receipt.superseded as u64;
        match outcome {
            CostOutcome::Accepted(..) | CostOutcome::Published(..) => self.accepted += 1,
            CostOutcome::Duplicate(..) | CostOutcome::AlreadyPublished(..) => self.duplicates += 1,
            CostOutcome::Rejected(_) => self.rejected += 1,
        }
    }
}

/// The server's response to one update of `A` or `b`: whether it was accepted, a duplicate or
/// rejected, with the resulting version or the error.
#[derive(Debug, Serialize, JsonSchema)]
pub struct CostAcknowledgement<'a> {
    #[schemars(extend("const" = "cost_acknowledgement"))]
    r#type: &'static str,
    /// Line number of the update in a stream, starting at 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    line: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    session_id: Option<SessionName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    feed: Option<&'a FeedName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sequence: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    update_id: Option<&'a str>,
    #[schemars(extend("enum" = ["accepted", "duplicate", "rejected"]))]
    status: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    system_version: Option<SystemVersion>,
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<FeedPosition>,
    /// Number of the update's values that were skipped, because there are newer ones. Present if
    /// there are any.
    #[serde(skip_serializing_if = "is_default")]
    superseded: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("enum" = ["durable", "pending"]))]
    durability: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    durable_within_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<&'a Problem>,
    /// Whether the system is solved, including this update. Present only if `wait_ms` was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    settled: Option<bool>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    warnings: &'a [Warning],
}

impl<'a> CostAcknowledgement<'a> {
    pub fn new(line: Option<u64>, receipt: &'a Receipt, outcome: &'a CostOutcome) -> Self {
        let Receipt { session, feed, key, warnings, settled, superseded, .. } = receipt;
        let (sequence, update_id) = match key {
            Some(UpdateKey::Sequence(sequence)) => (Some(*sequence), None),
            Some(UpdateKey::Id(id)) => (None, Some(&**id)),
            None => (None, None),
        };

        let status = match outcome {
            CostOutcome::Accepted(..) | CostOutcome::Published(..) => "accepted",
            CostOutcome::Duplicate(..) | CostOutcome::AlreadyPublished(..) => "duplicate",
            CostOutcome::Rejected(_) => "rejected",
        };
        let problem =
            if let CostOutcome::Rejected(problem) = outcome { Some(&**problem) } else { None };
        let (durability, delay) = match outcome.persistence() {
            Some(Persistence::Durable) => (Some("durable"), None),
            Some(Persistence::DurableWithin(delay)) => (Some("pending"), Some(delay)),
            None => (None, None),
        };

        Self {
            r#type: "cost_acknowledgement",
            line,
            session_id: *session,
            feed: feed.as_ref(),
            sequence,
            update_id,
            status,
            system_version: outcome.version(),
            position: outcome.position(),
            superseded: *superseded,
            durability,
            durable_within_ms: delay.map(|delay| delay.as_millis().try_into().unwrap_or(u64::MAX)),
            problem,
            settled: *settled,
            warnings,
        }
    }

    /// Appends the acknowledgement as JSON, identical to the output of the derived serializer.
    /// Written by hand for speed, because it runs for every update.
    fn write(&self, out: &mut Vec<u8>) {
        let Self {
            r#type,
            line,
            session_id,
            feed,
            sequence,
            update_id,
            status,
            system_version,
            position,
            superseded,
            durability,
            durable_within_ms,
            problem,
            settled,
            warnings,
        } = *self;

        let mut object = JsonObject::open(out);
        object.plain_text("type", r#type.as_bytes());
        if let Some(line) = line {
            object.integer("line", line);
        }
        if let Some(id) = session_id {
            object.plain_text("session_id", id.as_str().as_bytes());
        }
        if let Some(feed) = feed {
            object.text("feed", feed.as_str());
        }
        if let Some(sequence) = sequence {
            object.integer("sequence", sequence);
        }
        if let Some(id) = update_id {
            object.text("update_id", id);
        }
        object.plain_text("status", status.as_bytes());
        if let Some(version) = system_version {
            object.integer("system_version", version.0);
        }
        if let Some(position) = position {
            object.integer("position", position.0);
        }
        if superseded > 0 {
            object.integer("superseded", superseded as u64);
        }
        if let Some(durability) = durability {
            object.plain_text("durability", durability.as_bytes());
        }
        if let Some(delay) = durable_within_ms {
            object.integer("durable_within_ms", delay);
        }
        if let Some(problem) = problem {
            object.value("problem", problem);
        }
        if let Some(settled) = settled {
            object.boolean("settled", settled);
        }
        if !warnings.is_empty() {
            object.value("warnings", &warnings);
        }
        object.close();
    }
}

/// The server's response to an array of updates: the accepted, duplicate and rejected totals, and
/// each update's acknowledgement in request order.
#[derive(Serialize, JsonSchema)]
pub struct CostAcknowledgements<'a> {
    #[schemars(extend("const" = "cost_acknowledgements"))]
    pub r#type: &'static str,
    #[serde(flatten)]
    pub counts: OutcomeCounts,
    pub results: Vec<CostAcknowledgement<'a>>,
}

/// The last line of the response to a stream of updates: the accepted, duplicate and rejected
/// totals, and the error that ended the stream, if any.
#[derive(Serialize, JsonSchema)]
pub struct CostStreamEnd<'a> {
    #[schemars(extend("const" = "end"))]
    r#type: &'static str,
    #[serde(flatten)]
    counts: OutcomeCounts,
    /// The error that ended the stream. Absent if the client ended it.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<&'a Problem>,
}

/// The response body for posted updates of `A` or `b`: a single acknowledgement, or one for each
/// update of an array.
#[derive(JsonSchema)]
#[serde(untagged)]
pub enum CostResponse<'a> {
    One(CostAcknowledgement<'a>),
    Array(CostAcknowledgements<'a>),
}

/// A line of the NDJSON response to a stream of updates: one update's acknowledgement, or the final
/// totals.
#[derive(JsonSchema)]
#[schemars(untagged, extend("x-variant-suffix" = "Line"))]
pub enum CostStreamLine<'a> {
    Acknowledgement(CostAcknowledgement<'a>),
    End(CostStreamEnd<'a>),
}

/// Appends to `out` the JSON [`CostAcknowledgement`] that tells a client whether its update was
/// accepted. `line` is the update's 1-based line number in a stream.
pub fn write_acknowledgement(
    out: &mut Vec<u8>,
    line: Option<u64>,
    receipt: &Receipt,
    outcome: &CostOutcome,
) {
    CostAcknowledgement::new(line, receipt, outcome).write(out);
}

/// Appends to `out` the JSON response to an array of updates ([`CostAcknowledgements`]): totals by
/// outcome, then each update's acknowledgement.
pub fn write_acknowledgements(out: &mut Vec<u8>, outcomes: &[(Receipt, CostOutcome)]) {
    let mut counts = OutcomeCounts::default();
    for (receipt, outcome) in outcomes {
        counts.record(receipt, outcome);
    }
    let mut object = JsonObject::open(out);
    object.plain_text("type", b"cost_acknowledgements").fields(&counts);
    object.array("results", outcomes, |out, (receipt, outcome)| {
        write_acknowledgement(out, None, receipt, outcome);
    });
    object.close();
}

/// Appends to `out` the last line of the response to a stream of updates, with the totals by
/// outcome, any error, and a newline.
pub fn write_stream_end(out: &mut Vec<u8>, counts: OutcomeCounts, problem: Option<&Problem>) {
    out.extend(to_vec(&CostStreamEnd { r#type: "end", counts, problem }));
    out.push(b'\n');
}
