//! Rejects a column of an edge table that seems to be meant as another one.

use super::columns::{Columns, Quantity};
use crate::spelling::closest;
use crate::table::{Row, TableError, column_key, column_unit, column_words, quoted};

/// An optional column, for the error about one that resembles it.
struct Optional {
    name: &'static str,
    /// The words by which other tables name it.
    words: &'static [&'static str],
    meaning: &'static str,
}

const OPTIONAL_COLUMNS: [Optional; 8] = [
    Optional {
        name: "max",
        words: &["max", "maximum", "upper"],
        meaning: "the largest flow in one direction only, whereas `limit` bounds both; they have \
                  the unit of the injections",
    },
    Optional {
        name: "min",
        words: &["min", "minimum", "lower"],
        meaning: "the smallest flow, with its sign, in the unit of the injections",
    },
    Optional {
        name: "limit",
        words: &["limit", "limits", "capacity", "rating", "rate", "lim", "smax", "pmax"],
        meaning: "the largest flow in either direction, in the unit of the injections",
    },
    Optional {
        name: "offset",
        words: &["offset", "offsets"],
        meaning: "a constant part of the flow, in the unit of the injections",
    },
    Optional { name: "name", words: &[], meaning: "the name of the edge" },
    Optional {
        name: "status",
        words: &["status"],
        meaning: "1 for an edge in service, and else 0",
    },
    Optional { name: "tap_ratio", words: &["tap"], meaning: "a ratio per unit, such as 1.05" },
    Optional { name: "parallel", words: &[], meaning: "the number of equal lines" },
];

/// Columns of the grid tools that resemble an optional column, but change no DC power flow.
const UNRELATED: [&str; 16] = [
    "angmin",
    "angmax",
    "muangmin",
    "muangmax",
    "rateb",
    "ratec",
    "vangmin",
    "vangmax",
    "snommin",
    "snommax",
    "phaseshiftmin",
    "phaseshiftmax",
    "mulower",
    "muupper",
    "maxika",
    "maxloadingpercent",
];

impl Columns {
    /// Rejects a column such as `Max MVA` in a grid, unless another gives the `min`.
    pub(super) fn reject_rating_as_max(&self, header: &Row) -> Result<(), TableError> {
        let is_one_sided = self.quantity == Quantity::Reactance && self.min.is_none();
        match self.max.map(|max| header.cell(max)) {
            Some(name) if is_one_sided && column_unit(name).is_some() => {
                Err(TableError::Ambiguous {
                    line: header.line,
                    readings: format!(
                        "{} can bound the flow in one direction or in both",
                        quoted(name)
                    ),
                    hint: "name it `limit` for both, or `max` for one",
                })
            }
            _ => Ok(()),
        }
    }

    /// Rejects an ignored column that resembles a missing one.
    pub(super) fn reject_misnamed(&self, header: &Row) -> Result<(), TableError> {
        let found = [
            self.max,
            self.min,
            self.limit,
            self.offset,
            self.name,
            self.status,
            self.tap,
            self.parallel,
        ];
        let missing = OPTIONAL_COLUMNS.iter().zip(found).filter(|(_, column)| column.is_none());
        let missing = Vec::from_iter(missing.map(|(optional, _)| optional.name));
        let used = self.used();

        for (column, name) in header.cells().enumerate() {
            let key = column_key(name);
            if used.contains(&column) || UNRELATED.contains(&&*key) {
                continue;
            }
            if let Some(Optional { name: intended, meaning, .. }) = intended_column(name, &missing)
            {
                let found = format!("{name:.40}");
                return Err(TableError::MisnamedColumn {
                    line: header.line,
                    found,
                    intended,
                    meaning,
                });
            }
        }
        Ok(())
    }
}

/// Returns the column among `missing` of which `name` is a misspelling, or has a synonym as a word.
fn intended_column(name: &str, missing: &[&'static str]) -> Option<Optional> {
    let words = column_words(name);
    let has_synonym = |optional: &Optional| {
        missing.contains(&optional.name)
            && words.iter().any(|word| optional.words.contains(&&**word))
    };
    // `state` and `station` are near `status`, but are seldom meant as that.
    match closest(name, missing).filter(|column| *column != "status") {
        Some(misspelled) => {
            OPTIONAL_COLUMNS.into_iter().find(|optional| optional.name == misspelled)
        }
        None => OPTIONAL_COLUMNS.into_iter().find(has_synonym),
    }
}
