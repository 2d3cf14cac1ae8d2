//! The rules by which two versions can read each other's data.
//!
//! Both schemas are walked together from their roots, so the names of Rust types do not matter.

use std::collections::BTreeSet;
use std::fmt;

use super::schema::{CLOSED_STRUCT, Definition, Member, Presence, ROOTS, STRUCT, Schema, Shape};

/// A difference between the baseline and the current types.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Difference {
    /// `Type.member`, with the current name of the type.
    pub place: String,
    pub change: Change,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    NewRoot,
    NewOptionalField,
    NewVariant,
    NewRequiredField,
    NewFieldOfClosedStruct,
    Removed,
    Retyped { from: String, to: String },
    NoLongerRequired,
    NowRequired,
    Repositioned,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Encoding {
    /// JSON, or MessagePack with the names of fields and variants.
    Named,
    /// Postcard, which identifies fields and variants by their position.
    Positional,
}

struct Comparison<'a> {
    old: &'a Schema,
    new: &'a Schema,
    /// The pairs of definitions that have been compared.
    visited: BTreeSet<(&'a str, &'a str, Encoding)>,
    differences: BTreeSet<Difference>,
}

/// Returns how `new` differs from `old`, in the order of the places.
pub(super) fn compare(old: &Schema, new: &Schema) -> Vec<Difference> {
    let mut comparison =
        Comparison { old, new, visited: BTreeSet::new(), differences: BTreeSet::new() };
    let no_roots = Definition { kind: STRUCT.to_owned(), members: vec![] };
    let old_roots = old.definitions.get(ROOTS).unwrap_or(&no_roots);
    let new_roots = &new.definitions[ROOTS];

    for root in &new_roots.members {
        if old_roots.member(&root.name).is_none() {
            comparison.report(ROOTS, root, Change::NewRoot);
        }
    }
    if let Some(old_roots) = old.definitions.get(ROOTS) {
        comparison.compare_old_members(ROOTS, old_roots, new_roots, Encoding::Named);
    }
    comparison.differences.into_iter().collect()
}

impl<'a> Comparison<'a> {
    /// Compares the definitions that two shapes refer to. Returns whether the shapes are otherwise
    /// the same.
    fn compare_shapes(&mut self, old: &'a Shape, new: &'a Shape, encoding: Encoding) -> bool {
        match (self.old.definitions.get(&old.name), self.new.definitions.get(&new.name)) {
            (Some(before), Some(after)) if before.kind == after.kind => {
                if self.visited.insert((&old.name, &new.name, encoding)) {
                    self.compare_old_members(&new.name, before, after, encoding);
                    self.check_new_members(&new.name, before, after, encoding);
                }
                true
            }
            (None, None) if old.name == new.name => {
                let encoding = if new.name == "postcard" { Encoding::Positional } else { encoding };
                let mut pairs = old.arguments.iter().zip(&new.arguments);
                old.arguments.len() == new.arguments.len()
                    && pairs.all(|(old, new)| self.compare_shapes(old, new, encoding))
            }
            _ => false,
        }
    }

    fn compare_old_members(
        &mut self,
        owner: &str,
        old: &'a Definition,
        new: &'a Definition,
        encoding: Encoding,
    ) {
        for (position, before) in old.members.iter().enumerate() {
            let Some(after) = new.member(&before.name) else {
                self.report(owner, before, Change::Removed);
                continue;
            };

            if !self.compare_shapes(&before.shape, &after.shape, encoding) {
                let from = describe(self.old, &before.shape);
                let to = describe(self.new, &after.shape);
                self.report(owner, after, Change::Retyped { from, to });
            } else if encoding == Encoding::Positional {
                let has_moved = new.members.get(position) != Some(after);
                if has_moved || is_omittable(before) != is_omittable(after) {
                    self.report(owner, after, Change::Repositioned);
                }
            } else if is_required(before) && !is_required(after) {
                self.report(owner, after, Change::NoLongerRequired);
            } else if !is_required(before) && is_required(after) {
                self.report(owner, after, Change::NowRequired);
            }
        }
    }

    fn check_new_members(
        &mut self,
        owner: &str,
        old: &Definition,
        new: &Definition,
        encoding: Encoding,
    ) {
        for member in new.members.iter().filter(|member| old.member(&member.name).is_none()) {
            let change = if new.kind == CLOSED_STRUCT {
                Change::NewFieldOfClosedStruct
            } else if new.kind != STRUCT {
                Change::NewVariant
            } else if encoding == Encoding::Positional {
                Change::Repositioned
            } else if is_required(member) {
                Change::NewRequiredField
            } else {
                Change::NewOptionalField
            };
            self.report(owner, member, change);
        }
    }

    fn report(&mut self, owner: &str, member: &Member, change: Change) {
        self.differences.insert(Difference { place: format!("{owner}.{}", member.name), change });
    }
}

fn is_required(member: &Member) -> bool {
    member.presence == Presence::Required
}

fn is_omittable(member: &Member) -> bool {
    member.presence == Presence::Omittable
}

/// Formats a shape with the kinds of its definitions, because a name alone may be unchanged.
fn describe(schema: &Schema, shape: &Shape) -> String {
    if let Some(definition) = schema.definitions.get(&shape.name) {
        return format!("{shape} ({})", definition.kind);
    }
    let arguments = shape.arguments.iter().map(|inner| Shape::plain(&describe(schema, inner)));
    Shape::new(&shape.name, arguments.collect()).to_string()
}

impl Change {
    pub(super) fn is_compatible(&self) -> bool {
        matches!(self, Self::NewRoot | Self::NewOptionalField | Self::NewVariant)
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rule = match &self.change {
            Change::NewRoot => "is a new root",
            Change::NewOptionalField => "is a new optional field",
            Change::NewVariant => {
                "is a new variant; earlier versions cannot read it, so write it only with a feature"
            }
            Change::NewRequiredField => {
                "is new and required, but earlier versions do not write it; make it an `Option`, \
                 or give it `#[serde(default)]`"
            }
            Change::NewFieldOfClosedStruct => {
                "is new, but earlier versions reject it; a type with `deny_unknown_fields` gains no \
                 field"
            }
            Change::Removed => {
                "is removed or renamed, but earlier versions write it; a field or variant keeps \
                 its encoded name"
            }
            Change::Retyped { from, to } => &format!(
                "has changed from `{from}` to `{to}`; a type never changes, so add a field or \
                 variant instead"
            ),
            Change::NoLongerRequired => {
                "has become optional, but earlier versions need it; a required field stays required"
            }
            Change::NowRequired => {
                "has become required, but earlier versions may omit it; an optional field stays \
                 optional"
            }
            Change::Repositioned => {
                "is added, moved or omitted in a type that postcard encodes by position; such a \
                 type can only gain variants at its end"
            }
        };
        write!(f, "`{}` {rule}", self.place)
    }
}
