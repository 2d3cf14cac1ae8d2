//! Derives a [`Schema`] from source code, with serde's own parser of its attributes.
//!
//! It describes what a type's `Deserialize` accepts. The writer follows from that, because every
//! version reads what it writes.

use std::collections::{BTreeMap, BTreeSet};

use serde_derive_internals::ast::{Container, Data, Field, Style, Variant};
use serde_derive_internals::attr::TagType;
use serde_derive_internals::{Ctxt, Derive};
use syn::{DeriveInput, Expr, GenericArgument, GenericParam, Generics, Lit, PathArguments, Type};

use super::schema::{CLOSED_STRUCT, Definition, Member, Presence, ROOTS, STRUCT, Schema, Shape};
use super::sources::{Declaration, Sources, is_derived, split_path};

/// The crate that declares the roots, and a stand-in for each handwritten encoding.
pub(super) const DECLARED: &str = "declared";

/// A backup may gain fields despite `deny_unknown_fields`, because an earlier version must refuse
/// what it cannot restore completely.
const BACKUP: &str = "weir_protocol::storage::backup::";

pub(super) struct Extraction<'a> {
    sources: &'a Sources,
    pub schema: Schema,
    /// The paths of all declarations that the roots reach.
    pub reached: BTreeSet<String>,
    /// The name in the schema for each path with its generic arguments.
    names: BTreeMap<(String, Vec<Shape>), String>,
}

/// The declaration in which a type is written, and the values of its generic parameters.
struct Scope {
    path: String,
    parameters: BTreeMap<String, Shape>,
}

impl<'a> Extraction<'a> {
    /// Describes everything that the roots reach.
    ///
    /// # Panics
    /// If the encoding of a type is unknown, or a reader needs a field that may be omitted.
    pub(super) fn from_roots(sources: &'a Sources) -> Self {
        let mut extraction = Self {
            sources,
            schema: Schema::default(),
            reached: BTreeSet::new(),
            names: BTreeMap::new(),
        };
        extraction.declared_shape(&format!("{DECLARED}::{ROOTS}"), vec![]);
        extraction
    }

    fn shape(&mut self, scope: &Scope, written: &Type) -> Shape {
        match written {
            Type::Path(path) => self.path_shape(scope, &path.path),
            Type::Reference(reference) => self.shape(scope, &reference.elem),
            Type::Paren(inner) => self.shape(scope, &inner.elem),
            Type::Slice(slice) => Shape::new("list", vec![self.shape(scope, &slice.elem)]),
            Type::Array(array) => {
                let item = self.shape(scope, &array.elem);
                Shape::new("array", vec![item, self.length(scope, &array.len)])
            }
            Type::Tuple(tuple) => {
                let items = tuple.elems.iter().map(|item| self.shape(scope, item));
                Shape::new("tuple", items.collect())
            }
            _ => panic!("`{}` has a kind of type that this test cannot describe", scope.path),
        }
    }

    fn length(&mut self, scope: &Scope, length: &Expr) -> Shape {
        match length {
            Expr::Lit(literal) if let Lit::Int(number) = &literal.lit => {
                Shape::plain(number.base10_digits())
            }
            Expr::Path(constant) => self.path_shape(scope, &constant.path),
            _ => panic!("`{}` has a computed length; give it a stand-in", scope.path),
        }
    }

    fn path_shape(&mut self, scope: &Scope, path: &syn::Path) -> Shape {
        let text = path_text(path);
        if let Some(shape) = scope.parameters.get(&text) {
            return shape.clone();
        }

        let arguments = self.generic_arguments(scope, path);
        match self.sources.resolve(scope.module(), &text) {
            Some(absolute) => self.declared_shape(&absolute, arguments),
            None => external_shape(split_path(&text).1, arguments).unwrap_or_else(|| {
                panic!(
                    "`{}` uses the unknown type `{text}`; correct its path, or add it to \
                     `external_shape`",
                    scope.path
                )
            }),
        }
    }

    fn generic_arguments(&mut self, scope: &Scope, path: &syn::Path) -> Vec<Shape> {
        let PathArguments::AngleBracketed(list) = &path.segments.last().unwrap().arguments else {
            return vec![];
        };
        let shapes = list.args.iter().filter_map(|argument| match argument {
            GenericArgument::Type(inner) => Some(self.shape(scope, inner)),
            GenericArgument::Const(length) => Some(self.length(scope, length)),
            _ => None,
        });
        shapes.collect()
    }

    fn declared_shape(&mut self, path: &str, arguments: Vec<Shape>) -> Shape {
        self.reached.insert(path.to_owned());
        let krate = path.split("::").next().unwrap();
        let stand_in = format!("{DECLARED}::{krate}::{}", split_path(path).1);
        if self.sources.declarations.contains_key(&stand_in) {
            return self.declared_shape(&stand_in, arguments);
        }

        match self.sources.declarations.get(path) {
            Some(Declaration::Data(data)) if is_derived(data) => {
                self.derived_shape(path, data, arguments)
            }
            Some(Declaration::Alias(alias)) => {
                self.shape(&Scope::new(path, &alias.generics, &arguments), &alias.ty)
            }
            Some(Declaration::Constant(value)) => {
                self.length(&Scope::new(path, &Generics::default(), &[]), value)
            }
            Some(Declaration::Data(_)) | None => panic!(
                "`{path}` has a handwritten encoding; give it a stand-in in `declared.txt`, and a \
                 sample in `samples.rs`"
            ),
        }
    }

    fn derived_shape(&mut self, path: &str, data: &DeriveInput, arguments: Vec<Shape>) -> Shape {
        let scope = Scope::new(path, &data.generics, &arguments);
        let container = parse_attributes(data);
        let attributes = &container.attrs;
        if let Some(source) = attributes.type_from().or(attributes.type_try_from()) {
            return self.shape(&scope, source);
        }
        match &container.data {
            Data::Struct(_, fields) if attributes.transparent() => {
                let inner = fields.iter().find(|field| field.attrs.transparent()).unwrap();
                return self.field_shape(&scope, inner);
            }
            Data::Struct(Style::Unit, _) => return Shape::plain("unit_struct"),
            Data::Struct(Style::Newtype | Style::Tuple, fields) => {
                return self.unnamed_shape(&scope, fields);
            }
            Data::Struct(Style::Struct, _) | Data::Enum(_) => {}
        }

        let instance = (path.to_owned(), arguments);
        if let Some(name) = self.names.get(&instance) {
            return Shape::plain(name);
        }
        let name = self.unused_name(&data.ident.to_string());
        self.names.insert(instance, name.clone());

        let definition = match &container.data {
            Data::Struct(_, fields) => self.struct_definition(&scope, &container, fields),
            Data::Enum(variants) => self.enum_definition(&scope, &container, &name, variants),
        };
        self.define(name, definition)
    }

    fn unused_name(&self, name: &str) -> String {
        let numbered = (2..).map(|number| format!("{name}#{number}"));
        let mut candidates = std::iter::once(name.to_owned()).chain(numbered);
        candidates.find(|candidate| self.names.values().all(|used| used != candidate)).unwrap()
    }

    fn define(&mut self, name: String, definition: Definition) -> Shape {
        let shape = Shape::plain(&name);
        self.schema.definitions.insert(name, definition);
        shape
    }

    fn enum_definition(
        &mut self,
        scope: &Scope,
        container: &Container<'_>,
        name: &str,
        variants: &[Variant<'_>],
    ) -> Definition {
        let tag = container.attrs.tag();
        let mut members = vec![];
        for variant in variants.iter().filter(|variant| !variant.attrs.skip_deserializing()) {
            assert!(
                variant.attrs.deserialize_with().is_none(),
                "`{}` has `with` on a variant; put it on the variant's field",
                scope.path
            );
            let shape = match variant.style {
                Style::Unit => Shape::plain("unit"),
                Style::Newtype | Style::Tuple => self.unnamed_shape(scope, &variant.fields),
                Style::Struct => {
                    let fields = self.struct_definition(scope, container, &variant.fields);
                    self.define(format!("{name}::{}", variant.ident), fields)
                }
            };

            if matches!(tag, TagType::None) || variant.attrs.untagged() {
                // A reader tries these in their order.
                members.push(Member::required(members.len().to_string(), shape));
            } else {
                let name = variant.attrs.name().deserialize_name().to_string();
                let aliases = variant.attrs.aliases().iter().map(ToString::to_string);
                members.extend(with_aliases(Member::required(name, shape), aliases));
            }
        }

        let kind = match tag {
            TagType::External => "enum".to_owned(),
            TagType::Internal { tag } => format!("enum tagged by {tag}"),
            TagType::Adjacent { tag, content } => format!("enum tagged by {tag}, in {content}"),
            TagType::None => "enum without a tag".to_owned(),
        };
        Definition { kind, members }
    }

    fn struct_definition(
        &mut self,
        scope: &Scope,
        container: &Container<'_>,
        fields: &[Field<'_>],
    ) -> Definition {
        let mut members = vec![];
        for field in fields.iter().filter(|field| !field.attrs.skip_deserializing()) {
            let name = field.attrs.name().deserialize_name().to_string();
            let shape = self.field_shape(scope, field);
            let presence = presence(scope, container, field, &shape);

            if !field.attrs.flatten() {
                let aliases = field.attrs.aliases().iter().map(ToString::to_string);
                members.extend(with_aliases(Member { name, shape, presence }, aliases));
            } else if let Some(inner) = self.schema.definitions.get(&shape.name)
                && inner.kind == STRUCT
            {
                members.extend(inner.members.iter().cloned());
            } else {
                members.push(Member { name: format!("flattened {name}"), shape, presence });
            }
        }

        let is_closed = container.attrs.deny_unknown_fields() && !scope.path.starts_with(BACKUP);
        let kind = if is_closed { CLOSED_STRUCT } else { STRUCT };
        Definition { kind: kind.to_owned(), members }
    }

    /// Describes the fields of a tuple struct or variant. A single one is encoded by itself.
    fn unnamed_shape(&mut self, scope: &Scope, fields: &[Field<'_>]) -> Shape {
        if let [field] = fields {
            return self.field_shape(scope, field);
        }
        let encoded = fields.iter().filter(|field| !field.attrs.skip_deserializing());
        Shape::new("tuple", encoded.map(|field| self.field_shape(scope, field)).collect())
    }

    fn field_shape(&mut self, scope: &Scope, field: &Field<'_>) -> Shape {
        let Some(function) = field.attrs.deserialize_with() else {
            return self.shape(scope, field.ty);
        };
        let function = path_text(&function.path);
        match function.trim_end_matches("::deserialize") {
            // This only makes the field required.
            "Option" => self.shape(scope, field.ty),
            "serde_bytes" => Shape::plain("bytes"),
            owner => {
                let path = self.sources.resolve(scope.module(), owner);
                self.declared_shape(path.as_deref().unwrap_or(owner), vec![])
            }
        }
    }
}

impl Scope {
    fn new(path: &str, generics: &Generics, arguments: &[Shape]) -> Self {
        let names = generics.params.iter().filter_map(|parameter| match parameter {
            GenericParam::Type(parameter) => Some(parameter.ident.to_string()),
            GenericParam::Const(parameter) => Some(parameter.ident.to_string()),
            GenericParam::Lifetime(_) => None,
        });
        Self { path: path.to_owned(), parameters: names.zip(arguments.iter().cloned()).collect() }
    }

    fn module(&self) -> &str {
        split_path(&self.path).0
    }
}

fn parse_attributes(data: &DeriveInput) -> Container<'_> {
    let errors = Ctxt::new();
    let container = Container::from_ast(&errors, data, Derive::Deserialize, &data.ident);
    errors.check().unwrap();
    container.unwrap()
}

fn presence(scope: &Scope, owner: &Container<'_>, field: &Field<'_>, shape: &Shape) -> Presence {
    let has_default = !field.attrs.default().is_none()
        || !owner.attrs.default().is_none()
        || shape.name == "option" && field.attrs.deserialize_with().is_none();
    let is_omitted = field.attrs.skip_serializing() || field.attrs.skip_serializing_if().is_some();

    match (has_default, is_omitted) {
        (true, true) => Presence::Omittable,
        (true, false) => Presence::Defaulted,
        (false, false) => Presence::Required,
        (false, true) => panic!(
            "`{}.{}` may be omitted, but a reader needs it",
            scope.path,
            field.attrs.name().deserialize_name()
        ),
    }
}

/// Adds a member for each other name that a reader accepts. It differs from a member of that name,
/// because an earlier version could not read what a renamed one writes.
fn with_aliases(member: Member, aliases: impl Iterator<Item = String>) -> Vec<Member> {
    let others = aliases.filter(|alias| *alias != member.name).map(|alias| Member {
        name: format!("alias {alias}"),
        shape: member.shape.clone(),
        presence: Presence::Omittable,
    });
    std::iter::once(member.clone()).chain(others).collect()
}

/// Describes a type of the standard library or of a dependency. Types with the same encoding have
/// the same shape.
fn external_shape(name: &str, mut arguments: Vec<Shape>) -> Option<Shape> {
    let name = match name {
        "Arc" | "Box" | "Cow" => return arguments.pop(),
        "Vec" | "VecDeque" | "BTreeSet" => "list",
        "BTreeMap" | "HashMap" | "Map" => "map",
        // An update of a feed in a backup. It is a request, which the saved backups cover.
        "Value" => "json",
        "String" | "str" => "string",
        "ByteArray" | "ByteBuf" | "Bytes" => "bytes",
        "usize" => "u64",
        "bool" | "f32" | "f64" | "i32" | "i64" | "u8" | "u16" | "u32" | "u64" | "u128" => name,
        "Option" | "Result" | "Range" => &name.to_lowercase(),
        "Duration" | "NonZeroU64" | "SocketAddr" | "Uuid" => &name.to_lowercase(),
        // Only `declared.txt` uses these.
        "Postcard" | "Hexadecimal" | "LittleEndian" => &name.to_lowercase(),
        _ => return None,
    };
    Some(Shape::new(name, arguments))
}

fn path_text(path: &syn::Path) -> String {
    Vec::from_iter(path.segments.iter().map(|segment| segment.ident.to_string())).join("::")
}
