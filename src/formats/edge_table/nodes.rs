//! The nodes of an edge table, and which spellings name the same one.

use std::borrow::Cow;
use std::hash::{BuildHasher, RandomState};

use hashbrown::HashTable;
use unicode_normalization::UnicodeNormalization;
use unicode_security::skeleton;

use crate::table::{TableError, quoted};

/// Characters without width, which come along with text that is copied from a web page.
const INVISIBLE: [char; 6] = ['\u{ad}', '\u{200b}', '\u{200e}', '\u{200f}', '\u{2060}', '\u{feff}'];

/// Maximum number of pairs of similar names that are reported.
const MAX_LOOKALIKES: usize = 5;

/// The nodes in order of first appearance, each in its first spelling.
#[derive(Debug, Clone, Default)]
pub(super) struct Nodes {
    pub names: Vec<String>,
    /// The line in which each first appears.
    lines: Vec<u32>,
    /// The indices, by the hash of their [`identity`]. Without keys of its own, the table of a
    /// million nodes fits in the processor's cache.
    indices: HashTable<u32>,
    hasher: RandomState,
}

impl Nodes {
    /// Makes room for `count` nodes. Growing the table would read every name again, out of order.
    pub(super) fn with_capacity(count: usize) -> Self {
        Self {
            names: Vec::with_capacity(count),
            lines: Vec::with_capacity(count),
            indices: HashTable::with_capacity(count),
            hasher: RandomState::new(),
        }
    }

    /// Returns the index of a node, which is added if it is new.
    pub(super) fn add(&mut self, name: &str, line: usize) -> u32 {
        let Self { names, lines, indices, hasher } = self;
        let key = identity(name);
        let entry = indices.entry(
            hasher.hash_one(&key),
            |&index| is_spelling_of(&names[index as usize], &key),
            |&index| hasher.hash_one(identity(&names[index as usize])),
        );
        let entry = entry.or_insert_with(|| {
            names.push(name.to_owned());
            lines.push(line as u32);
            names.len() as u32 - 1
        });
        *entry.get()
    }

    pub(super) fn index(&self, name: &str) -> Option<usize> {
        let key = identity(name);
        let is_match = |&index: &u32| is_spelling_of(&self.names[index as usize], &key);
        self.indices.find(self.hasher.hash_one(&key), is_match).map(|&index| index as usize)
    }

    /// Returns warnings about the first nodes that resemble an earlier one. O(nodes log nodes).
    ///
    /// # Errors
    /// Fails for a pair such as `2` and `2.0`, which results if one column was saved as floats.
    pub(super) fn check_lookalikes(&self) -> Result<Vec<String>, TableError> {
        for (index, name) in self.names.iter().enumerate() {
            let integer = name.strip_suffix(".0").filter(|digits| digits.parse::<i64>().is_ok());
            if let Some(other) = integer.and_then(|digits| self.index(digits)) {
                return Err(TableError::Ambiguous {
                    line: self.lines[index.max(other)] as usize,
                    readings: format!("{} can be one node or two", self.describe([other, index])),
                    hint: "write each node in one way, for example as an integer",
                });
            }
        }

        let warning = |pair| {
            format!(
                "{} look alike, but are two nodes; if they are one, spell them the same",
                self.describe(pair)
            )
        };
        Ok(self.lookalikes().into_iter().take(MAX_LOOKALIKES).map(warning).collect())
    }

    /// Pairs each node with the first that has its [`appearance`], in the order of the later ones.
    /// Sorted hashes stay in the processor's cache, which a map of a million names does not.
    fn lookalikes(&self) -> Vec<[usize; 2]> {
        let appearance_of = |node: usize| appearance(&self.names[node]);
        let hash = |node| (self.hasher.hash_one(appearance_of(node)), node);
        let mut hashes = Vec::from_iter((0..self.names.len()).map(hash));
        hashes.sort_unstable();

        let mut pairs = vec![];
        for group in hashes.chunk_by(|one, other| one.0 == other.0).filter(|group| group.len() > 1)
        {
            let first = group[0].1;
            let expected = appearance_of(first);
            let others = group[1..].iter().filter(|(_, node)| appearance_of(*node) == expected);
            pairs.extend(others.map(|&(_, node)| [first, node]));
        }
        pairs.sort_unstable_by_key(|[_, node]| *node);
        pairs
    }

    fn describe(&self, pair: [usize; 2]) -> String {
        let describe =
            |node: usize| format!("{} (line {})", quoted(&self.names[node]), self.lines[node]);
        pair.map(describe).join(" and ")
    }
}

/// Returns what all spellings of a node share: its composed form, with single spaces.
fn identity(name: &str) -> Cow<'_, str> {
    if name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return name.into();
    }
    let visible: String = name.chars().filter(|c| !INVISIBLE.contains(c)).nfc().collect();
    let mut identity = String::with_capacity(visible.len());
    for word in visible.split_whitespace() {
        if !identity.is_empty() {
            identity.push(' ');
        }
        identity.push_str(word);
    }
    identity.into()
}

/// Returns whether the spelling `known` has the [`identity`] `key`.
fn is_spelling_of(known: &str, key: &str) -> bool {
    known == key || identity(known) == key
}

/// Returns what similar names share. It ignores letter case, spaces, quotes, a comment mark, the
/// script of a letter, and the zeros around a number.
fn appearance(name: &str) -> String {
    let mut letters = String::with_capacity(name.len());
    for letter in identity(name).trim_start_matches(['#', '%']).trim_matches(['\'', '"']).chars() {
        match letter {
            ' ' => {}
            // The skeleton of ASCII would confuse `l1` with `11`.
            _ if letter.is_ascii() => letters.push(letter),
            _ => {
                let plain = String::from_iter([letter].into_iter().nfkc().take(2));
                if plain.is_ascii() {
                    letters.push_str(&plain);
                } else {
                    letters.extend(skeleton(&String::from_iter(letter.to_lowercase())).take(3));
                }
            }
        }
    }
    letters.make_ascii_lowercase();

    let (whole, fraction) = letters.split_once(['.', ',']).unwrap_or((&letters, ""));
    if whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
        return format!("{}.{}", whole.trim_start_matches('0'), fraction.trim_end_matches('0'));
    }
    letters
}
