//! A YAML document as a flat list of fields with their line numbers.

use std::collections::BTreeSet;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{Spanned, UserMessageFormatter};
use weir_protocol::parse::spelling::closest;

/// Bounds the time for lookups, which scan the document.
const MAX_ENTRIES: usize = 700;

/// A scalar in a document. `path` is like `spec.agents[0].name`.
#[derive(Debug, Clone)]
pub(crate) struct Field {
    pub path: String,
    pub line: u64,
    pub value: String,
}

/// An error in a document.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LineError {
    pub line: u64,
    pub message: String,
}

/// Reads the fields of a document, and collects the errors in them.
pub(crate) struct Document {
    /// Every mapping, list and scalar, in the order of the file.
    entries: Vec<Entry>,
    /// The paths that were asked for, and their ancestors. Any other entry is an error.
    known: BTreeSet<String>,
    errors: Vec<LineError>,
}

struct Entry {
    path: String,
    parent: String,
    line: u64,
    /// `None` for a mapping or a list.
    value: Option<String>,
}

enum Node {
    Scalar(String),
    Mapping(Vec<(Spanned<String>, Node)>),
    List(Vec<Spanned<Node>>),
}

impl Document {
    /// Parses `text`.
    ///
    /// # Errors
    /// Returns the line and description of a syntax error.
    pub(crate) fn parse(text: &str) -> Result<Self, LineError> {
        let options = serde_saphyr::options! { with_snippet: false, strict_booleans: true };
        let root: Node = serde_saphyr::from_str_with_options(text, options).map_err(|error| {
            let line = error.location().map_or(1, |location| location.line());
            let reason = error.render_with_formatter(&UserMessageFormatter);
            LineError { line, message: format!("invalid YAML: {reason}") }
        })?;

        let mut document = Self { entries: vec![], known: BTreeSet::new(), errors: vec![] };
        document.add_children("", root);
        if let Some(excess) = document.entries.get(MAX_ENTRIES) {
            let message = format!("expected at most {MAX_ENTRIES} fields and items");
            return Err(LineError { line: excess.line, message });
        }

        // The parser allows a repeated key if its tag differs.
        let mut paths = BTreeSet::new();
        for Entry { line, path, .. } in &document.entries {
            if !paths.insert(path) {
                let message = format!("{path}: this field is repeated");
                return Err(LineError { line: *line, message });
            }
        }
        Ok(document)
    }

    fn add_children(&mut self, parent: &str, node: Node) {
        match node {
            Node::Scalar(_) => {}
            Node::Mapping(pairs) => {
                for (key, child) in pairs {
                    let path = field_path(parent, &key.value);
                    self.add_entry(parent, &path, key.referenced.line(), child);
                }
            }
            Node::List(items) => {
                for (index, item) in items.into_iter().enumerate() {
                    let path = format!("{parent}[{index}]");
                    self.add_entry(parent, &path, item.referenced.line(), item.value);
                }
            }
        }
    }

    fn add_entry(&mut self, parent: &str, path: &str, line: u64, node: Node) {
        let value = if let Node::Scalar(text) = &node { Some(text.clone()) } else { None };
        self.entries.push(Entry { path: path.to_owned(), parent: parent.to_owned(), line, value });
        self.add_children(path, node);
    }

    fn mark_known(&mut self, path: &str) {
        self.known.extend(ancestors(path).chain([path]).map(str::to_owned));
    }

    fn entry(&self, path: &str) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.path == path)
    }

    /// Marks `path` as known, and returns the scalar there, if any. Records an error if something else
    /// is there.
    pub(crate) fn optional(&mut self, path: &str) -> Option<Field> {
        self.mark_known(path);
        let Entry { line, value, .. } = self.entry(path)?;
        let line = *line;
        let Some(value) = value.clone().filter(|value| !value.is_empty()) else {
            self.reject_at(path, "expected a single value");
            // What it contains gets no errors of its own.
            self.entries.retain(|entry| !ancestors(&entry.path).any(|ancestor| ancestor == path));
            return None;
        };
        Some(Field { path: path.to_owned(), line, value })
    }

    pub(crate) fn contains(&self, path: &str) -> bool {
        self.entry(path).is_some()
    }

    /// Records an error if there is nothing at `path`.
    pub(crate) fn require(&mut self, path: &str) {
        if !self.contains(path) {
            self.reject_at(path, "this field is required");
        }
    }

    /// Marks `path` as known, and returns the paths of the items of the list there.
    pub(crate) fn items(&mut self, path: &str) -> Vec<String> {
        self.mark_known(path);
        let paths = (0..).map(|index| format!("{path}[{index}]"));
        paths.take_while(|item| self.entry(item).is_some()).collect()
    }

    /// Records an error at the line of `path`, or of its closest ancestor that exists.
    pub(crate) fn reject_at(&mut self, path: &str, reason: impl fmt::Display) {
        let entry = [path].into_iter().chain(ancestors(path)).find_map(|path| self.entry(path));
        let line = entry.map_or(1, |entry| entry.line);
        self.errors.push(LineError { line, message: format!("{path}: {reason}") });
    }

    /// Parses the value of `field`, and records an error if that fails.
    pub(crate) fn parse_value<T>(
        &mut self,
        field: &Field,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        match parse(&field.value) {
            Ok(value) => Some(value),
            Err(reason) => {
                let found = field.value.escape_debug().to_string();
                self.reject_at(&field.path, format!("found `{found:.80}`; {reason}"));
                None
            }
        }
    }

    /// Returns all errors by line, including one for each field that was never asked for.
    pub(crate) fn into_errors(mut self) -> Vec<LineError> {
        for entry in &self.entries {
            if let Some(reason) = self.describe_unexpected(entry) {
                let message = format!("{}: {reason}", entry.path);
                self.errors.push(LineError { line: entry.line, message });
            }
        }

        self.errors.sort_by_key(|error| error.line);
        self.errors.dedup();
        self.errors
    }

    /// Describes an entry that is unknown, or is a scalar in place of a mapping. Of nested unknown
    /// entries, only the outermost one is described.
    fn describe_unexpected(&self, entry: &Entry) -> Option<String> {
        let Entry { path, parent, value, .. } = entry;
        if self.known.contains(path) {
            let expected = self.known_children(path);
            return (value.is_some() && !expected.is_empty()).then(|| {
                format!("expected the fields {}, indented below it", expected.join(", "))
            });
        }
        if !parent.is_empty() && !self.known.contains(parent) {
            return None;
        }

        let names = self.known_children(parent);
        Some(match closest(name_of(path), &names) {
            Some(name) => format!("unknown field; did you mean `{name}`?"),
            None if names.is_empty() => "expected an item of a list".to_owned(),
            None => format!("unknown field; expected one of {}", names.join(", ")),
        })
    }

    /// Returns the names of the known paths directly below `parent`.
    fn known_children(&self, parent: &str) -> Vec<&str> {
        let children =
            self.known.iter().filter(|known| ancestors(known).next().unwrap_or("") == parent);
        children.map(|known| name_of(known)).collect()
    }
}

/// Returns the path of the field `key` of the mapping at `parent`.
fn field_path(parent: &str, key: &str) -> String {
    // Quoting keeps the key `a.b` from being taken for the field `b` of `a`.
    let is_plain = key.chars().all(|letter| letter.is_alphanumeric() || "_-".contains(letter));
    let name = if is_plain { key.to_owned() } else { format!("{key:?}") };
    if parent.is_empty() { name } else { format!("{parent}.{name}") }
}

/// Returns the paths of the mappings and lists that contain `path`, innermost first.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    path.rmatch_indices(['.', '[']).map(|(end, _)| &path[..end])
}

fn name_of(path: &str) -> &str {
    path.rsplit('.').next().unwrap_or(path)
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value, a mapping or a list")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Node, E> {
        Ok(Node::Scalar(text.to_owned()))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Scalar(value.to_string()))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Node, E> {
        Ok(Node::Scalar(number.to_string()))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Node, E> {
        Ok(Node::Scalar(number.to_string()))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Node, E> {
        Ok(Node::Scalar(format!("{number:?}")))
    }

    fn visit_unit<E: Error>(self) -> Result<Node, E> {
        Ok(Node::Scalar(String::new()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Node, A::Error> {
        let items = std::iter::from_fn(|| list.next_element().transpose());
        items.collect::<Result<_, _>>().map(Node::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut mapping: A) -> Result<Node, A::Error> {
        let pairs = std::iter::from_fn(|| mapping.next_entry().transpose());
        pairs.collect::<Result<_, _>>().map(Node::Mapping)
    }
}
