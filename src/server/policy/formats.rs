//! The formats that a version of weir supports, and the features that each format has added.
//!
//! A *format* is a number that covers everything that nodes share: the records and keys in the store, and
//! the messages on their links. Each version supports a range of formats. It always writes the oldest one
//! of its range, plus those features that its clients have asked for.
//!
//! A store *requires* a format, which only rises. These rules let nodes upgrade one at a time:
//!
//! 1. A node gets a lease only if it supports the required format.
//! 2. Before a node uses a feature, it raises the required format to that of the feature. The store does
//!    that only if every node with a lease supports it, and checks and raises in one atomic step.
//!
//! A node cannot decide the second rule from its own list of peers. That list is as old as its last
//! renewal, and an earlier version may have joined since, or may be paused with an expired lease. By the
//! first rule, such a node never returns once the format has risen, so it never meets the feature. Until
//! then nothing in the store needs the later version, so any node can go back.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The formats of this version. A new [`Feature`] raises `newest`. Raising `oldest` ends rolling upgrades
/// from the versions before it.
pub const FORMATS: FormatRange = FormatRange { oldest: 17, newest: 18 };

/// The store formats that a node supports. Two nodes work together if their ranges overlap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FormatRange {
    pub oldest: u8,
    pub newest: u8,
}

impl FormatRange {
    pub fn overlaps(self, other: Self) -> bool {
        self.oldest <= other.newest && other.oldest <= self.newest
    }
}

impl fmt::Display for FormatRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { oldest, newest } = self;
        if oldest == newest { write!(f, "{oldest}") } else { write!(f, "{oldest} to {newest}") }
    }
}

/// Something that a node without its format would misread, in a record or in a message.
///
/// The simulator's previous version lacks the features of the newest format, so that format needs at least
/// one here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// Labels, edges and outputs.
    Networks,
    /// Declared inputs and `min_reporters`. A node also needs it to serve a caller that is limited to
    /// reports or to given sessions, but that stores nothing, and so does not raise the format.
    Inputs,
    /// The options and the list of alarms. A session logs its alarms without it, because a node that
    /// drops that log harms no client that has yet to read it.
    Alarms,
    /// The option `history`, and changes of options.
    History,
}

impl Feature {
    pub const ALL: [Self; 4] = [Self::Networks, Self::Inputs, Self::Alarms, Self::History];

    /// Returns the format from which on every node has the feature.
    pub fn format(self) -> u8 {
        match self {
            Self::Networks => 17,
            Self::Inputs | Self::Alarms | Self::History => 18,
        }
    }

    /// Returns the name in errors, and in the header of a record that needs the feature.
    pub fn name(self) -> &'static str {
        match self {
            Self::Networks => "networks",
            Self::Inputs => "inputs",
            Self::Alarms => "alarms",
            Self::History => "history",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_overlap_if_they_have_a_format_in_common() {
        let ranges = || (1..5).flat_map(|oldest| (oldest..5).map(move |newest| (oldest, newest)));
        for (a, b) in ranges() {
            for (c, d) in ranges() {
                let has_common = (a..=b).any(|format| (c..=d).contains(&format));
                let one = FormatRange { oldest: a, newest: b };
                assert_eq!(one.overlaps(FormatRange { oldest: c, newest: d }), has_common);
            }
        }
    }

    #[test]
    fn newest_format_is_that_of_the_newest_feature() {
        assert_eq!(Feature::ALL.map(Feature::format).into_iter().max(), Some(FORMATS.newest));
    }
}
