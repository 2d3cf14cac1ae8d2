//! Refuses a table if a column that is not applied seems to change the flows.
//!
//! No list has the names of every tool. A column is therefore recognized by one word of its name, as
//! `Phase (deg)` is, and it is an error only once a cell has an effect.

use super::cells::parse_flag;
use crate::table::{Row, TableError, column_words, parse_with_either_mark};

/// One meaning that a column may have.
pub(super) struct Meaning {
    words: &'static [&'static str],
    neutral: Neutral,
    reason: &'static str,
}

/// The cells of a column that have no effect.
#[derive(Clone, Copy)]
enum Neutral {
    Numbers(&'static [f64]),
    /// All have the same flag, or other text: `state` can be `open`, but also `Ohio`.
    SameFlag,
}

/// Words that make a column something else, as in `angle_max`, `X/R ratio` or `Load Mvar`.
const OTHER_WORDS: &[&str] = &[
    "nom", "percent", "diff", "loading", "mu", "max", "min", "maximum", "minimum", "limit", "id",
    "name", "type", "cost", "peak", "r", "lam", "area", "zone", "q", "var", "kvar", "mvar",
];

const SHIFT_REASON: &str = "the flow that a phase shift causes depends on the base power, which the \
                            table lacks; replace the column with `offset`, which is −weight × shift \
                            in radians, in the unit of the injections";

const STATUS: Meaning = Meaning {
    words: &[
        "st", "stat", "state", "status", "active", "service", "open", "closed", "enabled",
        "switch", "breaker", "outage",
    ],
    neutral: Neutral::SameFlag,
    reason: "it seems to switch rows off; rename it to `status` if true means in service, or to \
             `out_of_service` if false does, or else remove it",
};

pub(super) const OF_ALL_EDGES: &[Meaning] = &[
    STATUS,
    Meaning { words: &["shift"], neutral: Neutral::Numbers(&[0.0]), reason: SHIFT_REASON },
    Meaning {
        words: &["circuits", "parallel"],
        neutral: Neutral::Numbers(&[1.0]),
        reason: "the values can be those of one line or of all; rename the column to `parallel` if \
                 they are those of one, or else remove it",
    },
];

/// Outside a grid, these words are common for other things.
pub(super) const OF_GRID_EDGES: &[Meaning] = &[
    Meaning { words: &["phase", "angle"], neutral: Neutral::Numbers(&[0.0]), reason: SHIFT_REASON },
    Meaning {
        words: &["ratio", "turns"],
        neutral: Neutral::Numbers(&[0.0, 1.0]),
        reason: "it seems to be a tap ratio; rename it to `tap` if it is per unit, or remove it",
    },
];

pub(super) const OF_INJECTIONS: &[Meaning] = &[
    STATUS,
    Meaning {
        words: &[
            "gen",
            "generation",
            "injection",
            "load",
            "demand",
            "set",
            "pd",
            "pg",
            "gs",
            "kw",
            "mw",
        ],
        neutral: Neutral::Numbers(&[0.0]),
        reason: "it seems to be a part of the injection; add it to the column `injection` or \
                 `load`, in their unit, and remove it",
    },
    Meaning {
        words: &["scaling"],
        neutral: Neutral::Numbers(&[1.0]),
        reason: "it seems to multiply the injection; apply it to the values, and remove it",
    },
];

const SIGN_REASON: &str = "in PyPSA, it is −1 for a load and 1 for a generator; put each amount into \
                           the column `load` or `injection`, and remove it";
pub(super) const OF_LOADS: &[Meaning] =
    &[Meaning { words: &["sign"], neutral: Neutral::Numbers(&[-1.0]), reason: SIGN_REASON }];
pub(super) const OF_GENERATION: &[Meaning] =
    &[Meaning { words: &["sign"], neutral: Neutral::Numbers(&[1.0]), reason: SIGN_REASON }];

/// The columns of a table that must have no effect, from left to right.
pub(super) struct UnappliedColumns {
    columns: Vec<UnappliedColumn>,
    rows: usize,
}

struct UnappliedColumn {
    column: usize,
    meaning: &'static Meaning,
    /// The first flag, and its line.
    first_flag: Option<(usize, bool)>,
    filled_cells: usize,
}

impl UnappliedColumns {
    /// Finds the columns with one of the `meanings`, among those for which `is_ignored` holds.
    pub(super) fn find(
        header: &Row,
        meanings: &[&'static [Meaning]],
        is_ignored: impl Fn(usize) -> bool,
    ) -> Self {
        let recognize = |column| {
            let words = column_words(header.cell(column));
            let has_any = |list: &[&str]| words.iter().any(|word| list.contains(&&**word));
            let meaning = meanings.iter().copied().flatten().find(|known| has_any(known.words))?;
            (!has_any(OTHER_WORDS)).then_some(UnappliedColumn {
                column,
                meaning,
                first_flag: None,
                filled_cells: 0,
            })
        };
        let ignored = (0..header.width()).filter(|&column| is_ignored(column));
        Self { columns: ignored.filter_map(recognize).collect(), rows: 0 }
    }

    /// Checks the next row. O(row).
    pub(super) fn check(&mut self, header: &Row, row: &Row) -> Result<(), TableError> {
        self.rows += 1;
        for unapplied in
            self.columns.iter_mut().take_while(|unapplied| unapplied.column < row.width())
        {
            if unapplied.has_effect(row) {
                return Err(unapplied.error(header, row.line));
            }
        }
        Ok(())
    }

    /// Rejects a column with flags in some rows only, such as `open` beside empty cells.
    pub(super) fn finish(self, header: &Row) -> Result<(), TableError> {
        let mut incomplete =
            self.columns.iter().filter(|unapplied| unapplied.filled_cells < self.rows);
        let error =
            incomplete.find_map(|unapplied| Some(unapplied.error(header, unapplied.first_flag?.0)));
        error.map_or(Ok(()), Err)
    }
}

impl UnappliedColumn {
    fn error(&self, header: &Row, line: usize) -> TableError {
        let column = format!("{:.40}", header.cell(self.column));
        TableError::Unsupported { line, column, reason: self.meaning.reason }
    }

    fn has_effect(&mut self, row: &Row) -> bool {
        let cell = row.cell(self.column);
        self.filled_cells += usize::from(!cell.is_empty());
        match (self.meaning.neutral, parse_with_either_mark(cell)) {
            (Neutral::Numbers(neutral), Some(number)) => !neutral.contains(&number),
            // A number with its unit, such as `30°`.
            (Neutral::Numbers(_), None) => {
                cell.starts_with(|first: char| first.is_ascii_digit() || "+-−".contains(first))
                    && cell.contains(|digit| ('1'..='9').contains(&digit))
            }
            (Neutral::SameFlag, _) => parse_flag(cell)
                .is_some_and(|flag| self.first_flag.get_or_insert((row.line, flag)).1 != flag),
        }
    }
}
