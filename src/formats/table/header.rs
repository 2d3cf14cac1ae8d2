//! Finds columns by their names, whatever their letter case and punctuation.

use super::{Row, TableError, quoted};

/// The units in a name such as `X (p.u.)` that do not change the meaning of the column.
const PLAIN_UNITS: [&str; 10] =
    ["pu", "ohm", "ohms", "ω", "s", "siemens", "v", "deg", "degrees", "rad"];
/// The same for flows.
const CURRENT_UNITS: [&str; 3] = ["a", "amps", "ka"];
/// These need no brackets, as in `Load MW`.
const POWER_UNITS: [&str; 5] = ["w", "kw", "mw", "kva", "mva"];

/// Maximum number of columns that a message lists.
const MAX_LISTED_COLUMNS: usize = 16;

/// Returns the lowercase letters and digits of a name, without a plain unit: `frombus` for
/// `From Bus`, `x` for `X [ohm]`, and `xohmkm` for `X [ohm/km]`.
pub(crate) fn column_key(name: &str) -> String {
    match split_plain_unit(name) {
        Some((quantity, _)) => letters(quantity),
        // A leading `%` is the comment mark of a MATPOWER header.
        None if name.trim_start_matches('%').contains('%') => letters(name) + "percent",
        None => letters(name),
    }
}

/// Returns the plain unit that the [key](column_key) leaves out: `pu` for `X (p.u.)`.
pub(crate) fn column_unit(name: &str) -> Option<String> {
    split_plain_unit(name).map(|(_, unit)| unit)
}

/// Returns the lowercase words of a name: `volt` and `lvl` for `voltLvl`, and `pd` and `kw` for
/// `Pd (kW)`.
pub(crate) fn column_words(name: &str) -> Vec<String> {
    let mut words = vec![];
    for part in name.split(|character: char| !character.is_ascii_alphabetic()) {
        // A capital starts a word only between small letters, so `kW` and `rateA` are one.
        let mut start = 0;
        for (index, letters) in part.as_bytes().windows(3).enumerate() {
            if matches!(letters, [b'a'..=b'z', b'A'..=b'Z', b'a'..=b'z']) {
                words.push(part[start..=index].to_ascii_lowercase());
                start = index + 1;
            }
        }
        words.extend((!part.is_empty()).then(|| part[start..].to_ascii_lowercase()));
    }
    words
}

fn split_plain_unit(name: &str) -> Option<(&str, String)> {
    if let Some((quantity, unit)) = name.split_once(['(', '[']) {
        let unit = letters(unit);
        let is_plain = [&PLAIN_UNITS[..], &CURRENT_UNITS, &POWER_UNITS]
            .iter()
            .any(|units| units.contains(&&*unit));
        return is_plain.then_some((quantity, unit));
    }
    // The sign of pandapower's `p_mw` depends on its table, so it must not pass for `p`.
    let (quantity, unit) = name.rsplit_once([' ', '_']).filter(|_| letters(name) != "pmw")?;
    let unit = letters(unit);
    POWER_UNITS.contains(&&*unit).then_some((quantity, unit))
}

fn letters(text: &str) -> String {
    text.to_lowercase().replace(|character: char| !character.is_alphanumeric(), "")
}

/// The methods of a row that is a header.
impl Row {
    /// Iterates over the columns whose [key](column_key) is among `keys`.
    pub(crate) fn columns(&self, keys: &[&str]) -> impl Iterator<Item = usize> {
        (0..self.width()).filter(move |&column| keys.contains(&&*column_key(self.cell(column))))
    }

    pub(crate) fn has_column(&self, keys: &[&str]) -> bool {
        self.columns(keys).next().is_some()
    }

    /// Finds the column for one `meaning`. The first list of keys that has a match decides.
    ///
    /// # Errors
    /// Fails if that list matches two columns.
    pub(crate) fn find_column(
        &self,
        meaning: &str,
        ranked_keys: &[&[&str]],
    ) -> Result<Option<usize>, TableError> {
        let Some(keys) = ranked_keys.iter().find(|keys| self.has_column(keys)) else {
            return Ok(None);
        };
        let mut columns = self.columns(keys);
        match (columns.next(), columns.next()) {
            (Some(first), Some(second)) => Err(TableError::Ambiguous {
                line: self.line,
                readings: format!(
                    "the columns {} and {} can both be {meaning}",
                    quoted(self.cell(first)),
                    quoted(self.cell(second))
                ),
                hint: "remove or rename one of them",
            }),
            (column, _) => Ok(column),
        }
    }

    /// Lists the names of the first columns that `is_listed` selects, or returns `None` if there
    /// are none.
    pub(crate) fn list_columns(&self, is_listed: impl Fn(usize) -> bool) -> Option<String> {
        let names = (0..self.width()).filter(|&column| is_listed(column));
        let mut names = names.map(|column| self.cell(column)).filter(|name| !name.is_empty());
        let listed = Vec::from_iter(names.by_ref().take(MAX_LISTED_COLUMNS).map(quoted)).join(", ");
        match names.count() {
            0 => Some(listed).filter(|listed| !listed.is_empty()),
            others => Some(format!("{listed} and {others} more")),
        }
    }
}
