//! The part of `x` that a subscriber follows.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::protocol::json::{JsonReader, SyntaxError, ValueKind};
use crate::protocol::problem::{Problem, ProblemKind, decode_utf8};

/// Maximum number of entries that a subscriber can list.
pub const MAX_FOLLOWED_ENTRIES: usize = 10_000;

const EXPECTED: &str = "\"all\", \"largest\", \"progress\" or a list of zero-based indices";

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

    /// Reads a keyword, an array of indices, or a string of comma-separated indices. If the value
    /// is invalid, records a field error and returns `None`.
    ///
    /// # Errors
    /// Fails on malformed JSON.
    pub fn read(reader: &mut JsonReader<'_>) -> Result<Option<Self>, SyntaxError> {
        let found = reader.describe()?;
        let indices = match reader.peek()? {
            ValueKind::Array => reader.indices()?,
            _ => match reader.string(EXPECTED)?.as_deref() {
                None => None,
                Some("all") => return Ok(Some(Self::All)),
                Some("largest") => return Ok(Some(Self::Largest { include_solution: true })),
                Some("progress") => return Ok(Some(Self::Progress)),
                Some(list) => {
                    let indices = list.split(',').map(|index| index.trim().parse());
                    let indices = indices.collect::<Result<_, _>>();
                    indices.inspect_err(|_| reader.push_error(EXPECTED, found)).ok()
                }
            },
        };
        let Some(mut indices) = indices else { return Ok(None) };
        if indices.len() > MAX_FOLLOWED_ENTRIES {
            let expected = format!("at most {MAX_FOLLOWED_ENTRIES} indices, or \"all\"");
            reader.push_error(expected, format!("{} indices", indices.len()));
            return Ok(None);
        }
        indices.sort_unstable();
        indices.dedup();
        Ok(Some(Self::Entries(indices.into())))
    }

    /// Returns whether the subscriber receives `solution` and `snapshot` frames.
    pub fn includes_solution(&self) -> bool {
        !matches!(self, Self::Progress | Self::Largest { include_solution: false })
    }

    /// Returns the highest followed index, if the subscriber lists its entries.
    pub fn last_index(&self) -> Option<usize> {
        let Self::Entries(indices) = self else { return None };
        indices.last().map(|index| *index as usize)
    }
}
