//! Finds the line of a scenario file to which an error refers.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_saphyr::Spanned;
use std::collections::BTreeMap;

/// The part of a scenario that is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// A field at the top level.
    Field(&'static str),
    /// The entry of `sessions` with this index.
    Session(usize),
    Fault(usize),
    Objective(usize),
}

/// The positions of the entries in a scenario's lists.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Lists {
    sessions: Vec<Spanned<IgnoredAny>>,
    faults: Vec<Spanned<IgnoredAny>>,
    objectives: Vec<Spanned<IgnoredAny>>,
}

impl Place {
    /// Returns the line in `text` at which this part begins, or 1 if it has its default.
    pub(crate) fn line_in(self, text: &str) -> u64 {
        let lists: Lists = serde_saphyr::from_str(text).unwrap_or_default();
        let fields: BTreeMap<String, Spanned<IgnoredAny>> =
            serde_saphyr::from_str(text).unwrap_or_default();
        let found = match self {
            Self::Field(name) => fields.get(name),
            Self::Session(index) => lists.sessions.get(index),
            Self::Fault(index) => lists.faults.get(index),
            Self::Objective(index) => lists.objectives.get(index),
        };
        found.map_or(1, |value| value.referenced.line())
    }
}
