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

/// Reads the fields of a document, and collects the errors in them.
pub(crate) struct Document {
    /// Every mapping, list and scalar, in the order of the file.
    entries: Vec<Entry>,
    /// The paths that were asked for, and their ancestors. Any other entry is an error.
    known: BTreeSet<String>,
    errors: Vec<(u64, String)>,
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
    pub(crate) fn parse(text: &str) -> Result<Self, (u64, String)> {
        let options = serde_saphyr::options! { with_snippet: false, strict_booleans: true };
        let root: Node = serde_saphyr::from_str_with_options(text, options).map_err(|error| {
            let line = error.location().map_or(1, |location| location.line());
            (line, format!("invalid YAML: {}", error.render_with_formatter(&UserMessageFormatter)))
        })?;
        let mut document = Self { entries: vec![], known: BTreeSet::new(), errors: vec![] };
        document.add_children("", root);
        if let Some(excess) = document.entries.get(MAX_ENTRIES) {
            return Err((excess.line, format!("expected at most {MAX_ENTRIES} fields and items")));
        }
        // The parser allows a repeated key if its tag differs.
        let mut paths = BTreeSet::new();
        match document.entries.iter().find(|entry| !paths.insert(&entry.path)) {
            Some(Entry { line, path, .. }) => {
                Err((*line, format!("{path}: this field is repeated")))
            }
            None => Ok(document),
        }
    }

    fn add_children(&mut self, parent: &str, node: Node) {
        let children: Vec<(String, u64, Node)> = match node {
            Node::Scalar(_) => vec![],
            Node::Mapping(pairs) => Vec::from_iter(pairs.into_iter().map(|(key, node)| {
                // Quoting keeps the key `a.b` from being taken for the field `b` of `a`.
                let is_plain = key.value.chars().all(|c| c.is_alphanumeric() || "_-".contains(c));
                let name = if is_plain { key.value } else { format!("{:?}", key.value) };
                let separator = if parent.is_empty() { "" } else { "." };
                (format!("{parent}{separator}{name}"), key.referenced.line(), node)
            })),
            Node::List(items) => {
                Vec::from_iter(items.into_iter().enumerate().map(|(index, element)| {
                    (format!("{parent}[{index}]"), element.referenced.line(), element.value)
                }))
            }
        };
        for (path, line, node) in children {
            let value = if let Node::Scalar(text) = &node { Some(text.clone()) } else { None };
            self.entries.push(Entry { path: path.clone(), parent: parent.to_owned(), line, value });
            self.add_children(&path, node);
        }
    }

    fn entry(&self, path: &str) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.path == path)
    }

    /// Returns the scalar at `path`, if there is one.
    pub(crate) fn optional(&mut self, path: &str) -> Option<Field> {
        self.known.extend(ancestors(path).chain([path]).map(str::to_owned));
        let Entry { line, value, .. } = self.entry(path)?;
        let line = *line;
        let value = value.clone().filter(|value| !value.is_empty());
        if value.is_none() {
            self.reject_at(path, "expected a single value");
            self.entries.retain(|entry| !ancestors(&entry.path).any(|ancestor| ancestor == path));
        }
        Some(Field { path: path.to_owned(), line, value: value? })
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

    /// Returns the paths of the items of the list at `path`.
    pub(crate) fn items(&mut self, path: &str) -> Vec<String> {
        self.known.extend(ancestors(path).chain([path]).map(str::to_owned));
        let paths = (0..).map(|index| format!("{path}[{index}]"));
        paths.take_while(|item| self.entry(item).is_some()).collect()
    }

    /// Records an error at the line of `path`, or of its closest ancestor that exists.
    pub(crate) fn reject_at(&mut self, path: &str, reason: impl fmt::Display) {
        let entry = [path].into_iter().chain(ancestors(path)).find_map(|path| self.entry(path));
        self.errors.push((entry.map_or(1, |entry| entry.line), format!("{path}: {reason}")));
    }

    /// Parses the value of `field`, and records an error if that fails.
    pub(crate) fn parse_value<T>(
        &mut self,
        field: &Field,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        let parsed = parse(&field.value);
        let found = format!("found `{:.80}`", field.value.escape_debug().to_string());
        parsed.map_err(|reason| self.reject_at(&field.path, format!("{found}; {reason}"))).ok()
    }

    /// Returns all errors by line, including one for each field that was never asked for.
    pub(crate) fn into_errors(mut self) -> Vec<(u64, String)> {
        for Entry { path, parent, line, value } in &self.entries {
            let children = |of: &str| {
                let names =
                    self.known.iter().filter(|known| ancestors(known).next().unwrap_or("") == of);
                Vec::from_iter(names.map(|known| name_of(known)))
            };
            let reason = match (self.known.contains(path), children(path).as_slice()) {
                (true, expected @ [_, ..]) if value.is_some() => {
                    format!("expected the fields {}, indented below it", expected.join(", "))
                }
                (false, _) if parent.is_empty() || self.known.contains(parent) => {
                    let names = children(parent);
                    match closest(name_of(path), &names) {
                        Some(name) => format!("unknown field; did you mean `{name}`?"),
                        None if names.is_empty() => "expected an item of a list".to_owned(),
                        None => format!("unknown field; expected one of {}", names.join(", ")),
                    }
                }
                _ => continue,
            };
            self.errors.push((*line, format!("{path}: {reason}")));
        }

        self.errors.sort_by_key(|(line, _)| *line);
        self.errors.dedup();
        self.errors
    }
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
