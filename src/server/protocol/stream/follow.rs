//! The part of `x` that a subscriber follows.

use std::collections::BTreeSet;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_solver::Id;

use crate::parse::{Findings, Json, describe_string};
use crate::problem::Problem;
use crate::values::id::{self, name_bytes, parse_id, solver_ids};

/// Maximum number of entries that a subscriber can list.
pub(crate) const MAX_FOLLOWED_ENTRIES: usize = 10_000;
/// Memory per listed entry: its index, its current position, and its value in one state.
const BYTES_PER_ENTRY: u64 = 16;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum FollowField {
    /// A keyword, or comma-separated indices or labels.
    Text(#[schemars(length(min = 1))] String),
    Indices(#[schemars(length(max = MAX_FOLLOWED_ENTRIES))] Vec<id::Id>),
}

impl FollowField {
    pub fn validate(self, pointer: &str, findings: &mut Findings) -> Option<Follow> {
        let text = match self {
            Self::Indices(ids) => return Some(Follow::listed(solver_ids(ids))),
            Self::Text(text) => text,
        };
        let follow = match text.as_str() {
            "all" => Some(Follow::All),
            "largest" => Some(Follow::Largest { include_solution: true }),
            "progress" => Some(Follow::Progress),
            list if list.split(',').count() > MAX_FOLLOWED_ENTRIES => None,
            list => list.split(',').map(parse_id).collect::<Option<_>>().map(Follow::listed),
        };
        if follow.is_none() {
            let expected = format!(
                "\"all\", \"largest\", \"progress\" or at most {MAX_FOLLOWED_ENTRIES} indices or labels"
            );
            findings.reject(pointer, expected, describe_string(&text));
        }
        follow
    }
}

/// The part of `x` that a subscriber receives.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Follow {
    /// Every entry. The subscriber's copy is exact in each settled state.
    #[default]
    All,
    /// The entries at these distinct, ascending indices, with the same guarantee.
    Entries(Arc<[u32]>),
    /// The largest changes of each iteration update, with or without the frames that hold all of
    /// `x`.
    Largest { include_solution: bool },
    /// No entries.
    Progress,
    /// Like `Entries`, and also the nodes with these distinct, ascending labels, wherever they are.
    Labeled { indices: Arc<[u32]>, labels: Arc<[String]> },
}

impl Follow {
    /// Combines the options `follow` and `include_solution`.
    pub fn from_options(follow: Option<Self>, include_solution: bool) -> Self {
        match follow {
            None if include_solution => Self::All,
            None | Some(Self::Largest { .. }) => Self::Largest { include_solution },
            Some(follow) => follow,
        }
    }

    /// Parses a JSON body that holds only this value.
    ///
    /// # Errors
    /// Returns a problem if the body is malformed or the value is invalid.
    pub fn from_json(body: &[u8]) -> Result<Self, Problem> {
        Json::new(body).read(|field: FollowField, findings| field.validate("", findings))
    }

    /// Follows the entries `ids`.
    pub fn listed(ids: Vec<Id>) -> Self {
        let mut indices = BTreeSet::new();
        let mut labels = BTreeSet::new();
        for id in ids {
            match id {
                Id::Index(index) => indices.insert(index as u32),
                Id::Name(_) | Id::Pair(_) => labels.insert(id.to_string()),
            };
        }
        let indices = indices.into_iter().collect();
        if labels.is_empty() {
            Self::Entries(indices)
        } else {
            Self::Labeled { indices, labels: labels.into_iter().collect() }
        }
    }

    /// Returns the followed labels.
    pub fn labels(&self) -> Vec<Id> {
        let Self::Labeled { labels, .. } = self else { return vec![] };
        labels.iter().cloned().map(Id::Name).collect()
    }

    /// Returns the memory that a subscriber needs for its list, and for one state of those entries
    /// with their labels. Other subscribers share neither.
    pub fn memory_bytes(&self) -> u64 {
        match self {
            Self::All | Self::Largest { .. } | Self::Progress => 0,
            Self::Entries(indices) => BYTES_PER_ENTRY * indices.len() as u64,
            Self::Labeled { indices, labels } => {
                let label_bytes: u64 = labels.iter().map(|label| name_bytes(label)).sum();
                BYTES_PER_ENTRY * (indices.len() + labels.len()) as u64 + 2 * label_bytes
            }
        }
    }

    /// Returns whether the subscriber receives `solution` and `snapshot` frames.
    pub fn includes_solution(&self) -> bool {
        !matches!(self, Self::Progress | Self::Largest { include_solution: false })
    }

    /// Returns the highest followed index, if the subscriber lists its entries.
    pub fn last_index(&self) -> Option<usize> {
        let (Self::Entries(indices) | Self::Labeled { indices, .. }) = self else { return None };
        indices.last().map(|index| *index as usize)
    }
}
