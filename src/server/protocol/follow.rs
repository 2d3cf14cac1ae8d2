//! The part of `x` that a subscriber follows.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_solver::Id;

use crate::protocol::json::{JsonReader, SyntaxError, ValueKind};
use crate::protocol::outputs::{Ids, name_bytes, parse_id};
use crate::protocol::problem::{Problem, ProblemKind, decode_utf8};

/// Maximum number of entries that a subscriber can list.
pub const MAX_FOLLOWED_ENTRIES: usize = 10_000;
/// Memory per listed entry: its index, its current position, and its value in one state.
const BYTES_PER_ENTRY: u64 = 16;

const EXPECTED: &str = "\"all\", \"largest\", \"progress\" or a list of indices or labels";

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
        let mut reader = JsonReader::new(decode_utf8(body)?, "");
        let follow = Self::read(&mut reader)?;
        reader.finish()?;
        let valid = follow.filter(|_| reader.errors.is_empty());
        valid.ok_or_else(|| Problem::from_field_errors(ProblemKind::InvalidRequest, &reader.errors))
    }

    /// Reads a keyword, or indices and labels as an array or a comma-separated string. If the value
    /// is invalid, records a field error and returns `None`.
    ///
    /// # Errors
    /// Fails on malformed JSON.
    pub fn read(reader: &mut JsonReader<'_>) -> Result<Option<Self>, SyntaxError> {
        let found = reader.describe()?;
        let ids: Option<Vec<Id>> = match reader.peek()? {
            ValueKind::Array => Ids::read(reader)?
                .map(|ids| ids.into_ids().take(MAX_FOLLOWED_ENTRIES + 1).collect()),
            _ => match reader.string(EXPECTED)?.as_deref() {
                None => None,
                Some("all") => return Ok(Some(Self::All)),
                Some("largest") => return Ok(Some(Self::Largest { include_solution: true })),
                Some("progress") => return Ok(Some(Self::Progress)),
                Some(list) => {
                    let ids = list
                        .split(',')
                        .take(MAX_FOLLOWED_ENTRIES + 1)
                        .map(|it| parse_id(it).ok_or(()));
                    ids.collect::<Result<_, _>>()
                        .inspect_err(|()| reader.push_error(EXPECTED, found))
                        .ok()
                }
            },
        };
        if ids.as_ref().is_some_and(|ids| ids.len() > MAX_FOLLOWED_ENTRIES) {
            reader
                .push_error(format!("at most {MAX_FOLLOWED_ENTRIES} indices, or \"all\""), "more");
            return Ok(None);
        }
        Ok(ids.map(Self::listed))
    }

    /// Follows the entries `ids`.
    pub fn listed(ids: Vec<Id>) -> Self {
        let (mut indices, mut labels) = (BTreeSet::new(), BTreeSet::new());
        for id in ids {
            match id {
                Id::Index(index) => indices.insert(index as u32),
                Id::Name(_) | Id::Pair(_) => labels.insert(id.to_string()),
            };
        }
        let indices = indices.into_iter().collect();
        match labels.is_empty() {
            true => Self::Entries(indices),
            false => Self::Labeled { indices, labels: labels.into_iter().collect() },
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
