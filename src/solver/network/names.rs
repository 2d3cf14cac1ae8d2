//! [`Names`]: a list of distinct names with lookup, and suggestions for a name that does not exist.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::Network;
use crate::types::network::{Id, NetworkError};

/// Bounds the search for a similar name, which a single misspelled edit triggers. Each comparison
/// costs the product of the two lengths.
const SEARCH_BUDGET: usize = 1 << 19;

/// The least that one comparison takes from [`SEARCH_BUDGET`].
const MIN_COMPARISON_COST: usize = 32;

/// A block of sorted positions is split when it exceeds this length.
const MAX_BLOCK_LEN: usize = 512;

#[derive(Debug, Clone, Default)]
pub(super) struct Names {
    /// The name at each position, which is empty if that is `vacant`.
    pub list: Arc<Vec<String>>,
    pub vacant: BTreeSet<u32>,
    /// The other positions in the order of their names, in blocks that are not empty. A map would
    /// store each name twice.
    sorted: Vec<Vec<u32>>,
    text_bytes: usize,
}

impl PartialEq for Names {
    fn eq(&self, other: &Self) -> bool {
        self.list == other.list
    }
}

impl Names {
    /// Indexes `list`. An error has the index of an empty, oversized or repeated name.
    pub(crate) fn new(list: Vec<String>) -> Result<Self, NetworkError> {
        check_names(&list)?;
        Self::with_vacancies(list)
    }

    /// Works like [`new`](Self::new), but an empty name is a vacant position.
    pub(crate) fn with_vacancies(list: Vec<String>) -> Result<Self, NetworkError> {
        let name = |position: u32| &list[position as usize];
        let mut sorted = Vec::from_iter(0..list.len() as u32);
        let vacant = sorted.extract_if(.., |position| name(*position).is_empty()).collect();
        for index in sorted.iter().map(|&position| position as usize) {
            check_names(&[&list[index]]).map_err(|error| NetworkError { index, ..error })?;
        }
        sorted.sort_by_key(|&position| name(position));
        if let Some(pair) = sorted.windows(2).find(|pair| name(pair[0]) == name(pair[1])) {
            return Err(repeated(name(pair[1]), pair[1] as usize));
        }
        let sorted = sorted.chunks(MAX_BLOCK_LEN).map(<[u32]>::to_vec).collect();
        Ok(Self {
            text_bytes: list.iter().map(String::len).sum(),
            list: list.into(),
            vacant,
            sorted,
        })
    }

    /// Returns the block in which `name` is or belongs, and its place there.
    fn search(&self, name: &str) -> (usize, Result<usize, usize>) {
        let compare = |&position: &u32| self.list[position as usize].as_str().cmp(name);
        let block = self
            .sorted
            .partition_point(|positions| compare(&positions[0]).is_le())
            .saturating_sub(1);
        match self.sorted.get(block) {
            Some(positions) => (block, positions.binary_search_by(compare)),
            None => (block, Err(0)),
        }
    }

    /// Checks that `name` is valid and not in use.
    pub(crate) fn check_new(&self, name: &str) -> Result<(), NetworkError> {
        check_names(&[name])?;
        if self.find(name).is_some() { Err(repeated(name, 0)) } else { Ok(()) }
    }

    /// Gives `position` an unused or empty name, and returns its earlier one. O(log n).
    pub(crate) fn replace(&mut self, position: u32, name: String) -> String {
        if let (block, Ok(place)) = self.search(&self.list[position as usize]) {
            let positions = &mut self.sorted[block];
            positions.remove(place);
            positions.shrink_to(2 * positions.len().next_power_of_two());
            if positions.is_empty() {
                self.sorted.remove(block);
            }
        }

        if name.is_empty() {
            self.vacant.insert(position);
        } else {
            self.vacant.remove(&position);
            let (block, Ok(place) | Err(place)) = self.search(&name);
            if self.sorted.is_empty() {
                self.sorted.push(vec![]);
            }
            self.sorted[block].insert(place, position);
            if self.sorted[block].len() > MAX_BLOCK_LEN {
                let upper = self.sorted[block].split_off(MAX_BLOCK_LEN / 2);
                self.sorted.insert(block + 1, upper);
            }
        }

        let old = &mut Arc::make_mut(&mut self.list)[position as usize];
        self.text_bytes = self.text_bytes + name.len() - old.len();
        std::mem::replace(old, name)
    }

    /// Appends or drops vacant positions.
    pub(crate) fn resize(&mut self, len: usize) {
        self.vacant.extend(self.list.len() as u32..len as u32);
        self.vacant.split_off(&(len as u32));
        Arc::make_mut(&mut self.list).resize(len, String::new());
    }

    /// Returns the index of `name`. O(log n).
    pub(crate) fn find(&self, name: &str) -> Option<usize> {
        let (block, place) = self.search(name);
        place.ok().map(|place| self.sorted[block][place] as usize)
    }

    /// Iterates over the names, beginning with the alphabetical neighbors of `name`.
    fn candidates(&self, name: &str) -> impl Iterator<Item = &str> + use<'_> {
        let (block, Ok(place) | Err(place)) = self.search(name);
        let (earlier, later) = self.sorted.split_at(block);
        let earlier_in_block = later.first().map_or(&[][..], |positions| &positions[..place]);
        let before = earlier.iter().flatten().chain(earlier_in_block);
        let after = later.iter().flatten().skip(place);
        alternate(after, before.rev()).map(|&position| self.list[position as usize].as_str())
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        (44 * self.list.len() + self.text_bytes) as u64
    }
}

/// Fails at the first name that is empty or too long.
pub(super) fn check_names(list: &[impl AsRef<str>]) -> Result<(), NetworkError> {
    let mut lengths = list.iter().map(|name| name.as_ref().len()).enumerate();
    let valid = 1..=Network::MAX_NAME_BYTES;
    let Some((index, length)) = lengths.find(|(_, length)| !valid.contains(length)) else {
        return Ok(());
    };
    let expected = format!("a name of 1 to {} bytes", Network::MAX_NAME_BYTES);
    Err(NetworkError { index, ..NetworkError::new(expected, format!("{length} bytes")) })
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
        Id::Pair(_) => return Err(NetworkError::new(noun, format!("the pair {id}"))),
    };

    let mut earlier_names = 0;
    for names in lists {
        if let Some(index) = names.find(name) {
            return Ok(earlier_names + index);
        }
        earlier_names += names.list.len();
    }

    Err(unknown_name(name, noun, earlier_names, lists.iter().map(|names| names.candidates(name))))
}

/// Returns the error for a `name` that is not among `count` known ones. Each list of `candidates` for a
/// suggestion begins with its alphabetical neighbors.
pub(super) fn unknown_name<'a>(
    name: &str,
    noun: &str,
    count: usize,
    candidates: impl IntoIterator<Item = impl Iterator<Item = &'a str>>,
) -> NetworkError {
    let name = &name[..name.floor_char_boundary(Network::MAX_NAME_BYTES)];
    let expected = if count == 0 { format!("{noun} (there are none)") } else { noun.to_owned() };
    let error = NetworkError::new(expected, format!("`{name}`"));
    let closest = if MAY_SUGGEST.get() { closest(name, candidates) } else { None };
    NetworkError { is_unknown_name: true, closest, ..error }
}

/// Takes one item from each iterator in turn, until both have ended.
pub(super) fn alternate<T>(
    mut first: impl Iterator<Item = T>,
    mut second: impl Iterator<Item = T>,
) -> impl Iterator<Item = T> {
    let pairs = std::iter::repeat_with(move || [first.next(), second.next()]);
    pairs.take_while(|pair| pair.iter().any(Option::is_some)).flatten().flatten()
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

/// Returns the most similar name, if at most half of its characters differ. A name with another
/// number is another item, not a misspelling.
fn closest<'a, List: Iterator<Item = &'a str>>(
    name: &str,
    candidates: impl IntoIterator<Item = List>,
) -> Option<String> {
    let lowercase = name.to_lowercase();
    let affordable = |list: List| {
        let mut cost = 0;
        list.take_while(move |known| {
            cost += (known.len() * name.len()).max(MIN_COMPARISON_COST);
            cost <= SEARCH_BUDGET
        })
    };
    candidates
        .into_iter()
        .flat_map(affordable)
        .filter(|known| numbers(name).next().is_none() || numbers(name).eq(numbers(known)))
        .map(|known| (strsim::osa_distance(&lowercase, &known.to_lowercase()), known))
        .filter(|(distance, known)| 2 * distance <= known.len().max(2))
        .min()
        .map(|(_, known)| known.to_owned())
}

/// Iterates over the runs of digits in `name`, without leading zeros.
fn numbers(name: &str) -> impl Iterator<Item = &str> {
    let runs = name.split(|c: char| !c.is_ascii_digit()).filter(|digits| !digits.is_empty());
    runs.map(|digits| digits.trim_start_matches('0'))
}
