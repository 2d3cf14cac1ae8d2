//! What serde reads and writes for a set of types, and its text form in the baseline.

use std::collections::BTreeMap;
use std::fmt;

/// The definition whose members are the types that are stored or sent as a whole.
pub(super) const ROOTS: &str = "Roots";
pub(super) const STRUCT: &str = "struct";
/// A struct with `deny_unknown_fields`.
pub(super) const CLOSED_STRUCT: &str = "closed struct";

const INDENT: &str = "    ";

/// Structs and enums by name. The names only connect them, and are not part of any encoding.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Schema {
    pub definitions: BTreeMap<String, Definition>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Definition {
    /// [`STRUCT`], [`CLOSED_STRUCT`], or `enum` with the way in which it is tagged.
    pub kind: String,
    pub members: Vec<Member>,
}

/// A field or a variant, under its encoded name.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Member {
    pub name: String,
    pub shape: Shape,
    pub presence: Presence,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Presence {
    /// A reader fails without the field. Variants have this value too.
    Required,
    /// The field is always written, but a reader does not need it.
    Defaulted,
    /// A writer may omit the field.
    Omittable,
}

/// The name of a definition, or a built-in type such as `list<u32>`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Shape {
    pub name: String,
    pub arguments: Vec<Shape>,
}

impl Schema {
    /// Reverses `to_string`.
    pub(super) fn parse(text: &str) -> Self {
        let mut definitions = BTreeMap::new();
        for paragraph in text.split("\n\n") {
            let mut lines = paragraph.trim().lines().filter(|line| !line.starts_with("//"));
            let Some(head) = lines.next() else { continue };
            let (name, kind) = head.split_once(" = ").expect("a definition starts with its name");
            let members = lines.map(Member::parse).collect();
            definitions.insert(name.to_owned(), Definition { kind: kind.to_owned(), members });
        }
        Self { definitions }
    }

    /// Adds a root for an enum that is encoded as one of these strings.
    pub(super) fn add_names(&mut self, root: &str, names: impl IntoIterator<Item = String>) {
        let members = names.into_iter().map(|name| Member::required(name, Shape::plain("unit")));
        let definition = Definition { kind: "enum".to_owned(), members: members.collect() };
        self.definitions.insert(root.to_owned(), definition);
        let roots = self.definitions.get_mut(ROOTS).unwrap();
        roots.members.push(Member::required(root.to_owned(), Shape::plain(root)));
    }
}

impl Definition {
    pub(super) fn member(&self, name: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.name == name)
    }
}

impl Member {
    pub(super) fn required(name: String, shape: Shape) -> Self {
        Self { name, shape, presence: Presence::Required }
    }

    fn parse(line: &str) -> Self {
        let (name, rest) = line.trim().split_once(": ").expect("a member starts with its name");
        let (shape, presence) = [Presence::Defaulted, Presence::Omittable]
            .into_iter()
            .find_map(|presence| Some((rest.strip_suffix(presence.suffix())?, presence)))
            .unwrap_or((rest, Presence::Required));
        Self { name: name.to_owned(), shape: Shape::parse(shape).0, presence }
    }
}

impl Presence {
    fn suffix(self) -> &'static str {
        match self {
            Self::Required => "",
            Self::Defaulted => " (defaulted)",
            Self::Omittable => " (omittable)",
        }
    }
}

impl Shape {
    pub(super) fn new(name: &str, arguments: Vec<Self>) -> Self {
        Self { name: name.to_owned(), arguments }
    }

    pub(super) fn plain(name: &str) -> Self {
        Self::new(name, vec![])
    }

    /// Returns the shape at the start of `text`, and what follows it.
    fn parse(text: &str) -> (Self, &str) {
        let (name, mut rest) = text.split_at(text.find(['<', ',', '>']).unwrap_or(text.len()));
        let mut shape = Self::plain(name.trim());
        if rest.starts_with('<') {
            while !rest.starts_with('>') {
                let (argument, after) = Self::parse(&rest[1..]);
                shape.arguments.push(argument);
                rest = after;
            }
            rest = &rest[1..];
        }
        (shape, rest)
    }
}

impl fmt::Display for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, Definition { kind, members }) in &self.definitions {
            writeln!(f, "\n{name} = {kind}")?;
            for Member { name, shape, presence } in members {
                writeln!(f, "{INDENT}{name}: {shape}{}", presence.suffix())?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.arguments.is_empty() {
            return f.write_str(&self.name);
        }
        let arguments = Vec::from_iter(self.arguments.iter().map(Self::to_string));
        write!(f, "{}<{}>", self.name, arguments.join(", "))
    }
}
