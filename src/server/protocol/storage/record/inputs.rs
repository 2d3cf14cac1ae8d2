//! The stored form of inputs and their edits. A record that has any needs [`Feature::Inputs`].
//!
//! [`Feature::Inputs`]: weir_policy::formats::Feature::Inputs

use serde::{Deserialize, Serialize};
use weir_solver::Input;
use weir_solver::advanced::InputEdits;

use super::network_edits::StoredId;

#[derive(Serialize, Deserialize)]
pub(super) struct StoredInput<'a> {
    name: &'a str,
    value: Option<f64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    b: Vec<(StoredId<'a>, f64)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    entries: Vec<(StoredId<'a>, StoredId<'a>, f64)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    edges: Vec<StoredId<'a>>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    binary: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    expected: Option<f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    min_reporters: Option<u16>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StoredInputEdits<'a> {
    #[serde(borrow, skip_serializing_if = "Vec::is_empty")]
    remove: Vec<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    add: Vec<StoredInput<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    set: Vec<(&'a str, f64)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<i64>,
}

impl<'a> StoredInput<'a> {
    pub(super) fn new(input: &'a Input) -> Self {
        let Input { name, value, b, entries, edges, binary, expected, min_reporters } = input;
        let entries = entries
            .iter()
            .map(|(row, col, coefficient)| (StoredId::new(row), StoredId::new(col), *coefficient));
        Self {
            name,
            value: *value,
            b: b.iter().map(|(row, coefficient)| (StoredId::new(row), *coefficient)).collect(),
            entries: entries.collect(),
            edges: edges.iter().map(StoredId::new).collect(),
            binary: *binary,
            expected: *expected,
            min_reporters: *min_reporters,
        }
    }

    pub(super) fn decode(self) -> Input {
        let Self { name, value, b, entries, edges, binary, expected, min_reporters } = self;
        let entries = entries.into_iter();
        let entries =
            entries.map(|(row, col, coefficient)| (row.decode(), col.decode(), coefficient));
        Input {
            name: name.to_owned(),
            value,
            b: b.into_iter().map(|(row, coefficient)| (row.decode(), coefficient)).collect(),
            entries: entries.collect(),
            edges: edges.into_iter().map(StoredId::decode).collect(),
            binary,
            expected,
            min_reporters,
        }
    }
}

impl<'a> StoredInputEdits<'a> {
    pub(super) fn new(InputEdits { remove, add, set, time }: &'a InputEdits) -> Self {
        Self {
            remove: remove.iter().map(String::as_str).collect(),
            add: add.iter().map(StoredInput::new).collect(),
            set: set.iter().map(|(name, value)| (name.as_str(), *value)).collect(),
            time: *time,
        }
    }

    pub(super) fn decode(self) -> InputEdits {
        InputEdits {
            remove: self.remove.into_iter().map(String::from).collect(),
            add: self.add.into_iter().map(StoredInput::decode).collect(),
            set: self.set.into_iter().map(|(name, value)| (name.to_owned(), value)).collect(),
            time: self.time,
        }
    }
}
