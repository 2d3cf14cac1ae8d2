//! A list of distinct names with lookup.

use super::Network;
use crate::types::network::{Id, NetworkError};
use std::cell::Cell;

/// Bounds the search for a similar name, which a single misspelled edit triggers. Each comparison
/// costs the product of the two lengths.
const SEARCH_BUDGET: usize = 1 << 19;

#[derive(Debug, Default, PartialEq)]
pub(super) struct Names {
    pub list: Vec<String>,
    /// The indices into `list`, in the order of the names.
    sorted: Vec<u32>,
    bytes: u64,
}

impl Names {
    /// Indexes `list`. An error has the index of an empty, oversized or repeated name.
    pub fn new(list: Vec<String>) -> Result<Self, NetworkError> {
        let invalid = |name: &String| !(1..=Network::MAX_NAME_BYTES).contains(&name.len());
        if let Some(index) = list.iter().position(invalid) {
            let expected = format!("a name of 1 to {} bytes", Network::MAX_NAME_BYTES);
            let found = format!("{} bytes", list[index].len());
            return Err(NetworkError { index, ..NetworkError::new(expected, found) });
        }
        let mut sorted = Vec::from_iter(0..list.len() as u32);
        sorted.sort_by_key(|&index| &list[index as usize]);
        match sorted.windows(2).find(|pair| list[pair[0] as usize] == list[pair[1] as usize]) {
            Some(pair) => Err(repeated(&list[pair[1] as usize], pair[1] as usize)),
            None => {
                Ok(Self { bytes: list.iter().map(|it| 44 + it.len() as u64).sum(), list, sorted })
            }
        }
    }

    fn search(&self, name: &str) -> Result<usize, usize> {
        self.sorted.binary_search_by(|&index| self.list[index as usize].as_str().cmp(name))
    }

    /// Returns the index of `name`. O(log n).
    pub fn find(&self, name: &str) -> Option<usize> {
        self.search(name).ok().map(|rank| self.sorted[rank] as usize)
    }

    /// Iterates over the names, beginning with the alphabetical neighbors of `name`.
    fn candidates(&self, name: &str) -> impl Iterator<Item = &String> + use<'_> {
        let (Ok(rank) | Err(rank)) = self.search(name);
        let ranks =
            (0..self.sorted.len()).flat_map(move |it| [rank + it, rank.wrapping_sub(it + 1)]);
        ranks.filter_map(|rank| self.sorted.get(rank)).map(|&index| &self.list[index as usize])
    }

    pub fn memory_bytes(&self) -> u64 {
        self.bytes
    }
}

pub(super) fn repeated(name: &str, index: usize) -> NetworkError {
    NetworkError { index, ..NetworkError::new("a unique name", format!("`{name}` again")) }
}

/// Returns the index of `id` among `count` items, whose names are the concatenation of `lists`.
/// `noun` says what such a name is, as in "the name of an edge".
pub(super) fn resolve(
    id: &Id,
    count: usize,
    lists: &[&Names],
    noun: &str,
) -> Result<usize, NetworkError> {
    let name = match id {
        Id::Index(index) if *index < count => return Ok(*index),
        Id::Index(index) => {
            return Err(NetworkError::new(format!("an index less than {count}"), index));
        }
        Id::Name(name) => name,
    };
    let mut first = 0;
    for names in lists {
        if let Some(index) = names.find(name) {
            return Ok(first + index);
        }
        first += names.list.len();
    }
    let name = &name[..name.floor_char_boundary(Network::MAX_NAME_BYTES)];
    let expected = if first == 0 { format!("{noun} (there are none)") } else { noun.to_owned() };
    let error = NetworkError::new(expected, format!("`{name}`"));
    Err(NetworkError {
        is_unknown_name: true,
        closest: MAY_SUGGEST.get().then(|| closest(name, lists)).flatten(),
        ..error
    })
}

thread_local!(static MAY_SUGGEST: Cell<bool> = const { Cell::new(true) });

/// While this exists, the errors of this thread suggest no similar names. Each search can take a
/// millisecond, which is too long for every item of a batch.
#[derive(Debug)]
pub struct NoSuggestions(bool);

impl NoSuggestions {
    /// Turns suggestions off until the result is dropped.
    pub fn begin() -> Self {
        Self(MAY_SUGGEST.replace(false))
    }
}

impl Drop for NoSuggestions {
    fn drop(&mut self) {
        MAY_SUGGEST.set(self.0);
    }
}

/// Returns the most similar name, if at most half of its characters differ.
fn closest<'a>(name: &str, lists: &[&'a Names]) -> Option<String> {
    let lowercase = name.to_lowercase();
    let affordable = |names: &&'a Names| {
        let mut cost = 0;
        names.candidates(name).take_while(move |known| {
            cost += (known.len() * name.len()).max(32);
            cost <= SEARCH_BUDGET
        })
    };
    lists
        .iter()
        .flat_map(affordable)
        .map(|known| (strsim::osa_distance(&lowercase, &known.to_lowercase()), known))
        .filter(|(distance, known)| 2 * distance <= known.len().max(2))
        .min()
        .map(|(_, known)| known.clone())
}
