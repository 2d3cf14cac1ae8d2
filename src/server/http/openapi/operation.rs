//! A builder for the OpenAPI operation of one endpoint.

use std::collections::BTreeSet;

use actix_web::http::Method;
use schemars::JsonSchema;
use serde_json::{Value, json};
use weir_policy::access::Permission;
use weir_protocol::costs::{IDEMPOTENCY_KEY, MAX_NAME_BYTES};
use weir_protocol::json::schema::Components;
use weir_protocol::problem::{Problem, ProblemKind};

use crate::access::AccessRule;

/// An OpenAPI tag, which groups operations in the API reference.
#[derive(Debug, Clone, Copy)]
pub enum Tag {
    Solving,
    Sessions,
    Updates,
    Entries,
    Server,
}

impl Tag {
    pub(super) const ALL: [Self; 5] =
        [Self::Solving, Self::Sessions, Self::Updates, Self::Entries, Self::Server];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Solving => "Solving",
            Self::Sessions => "Sessions",
            Self::Updates => "Updates",
            Self::Entries => "Entries and verification",
            Self::Server => "Server",
        }
    }

    pub(super) fn description(self) -> &'static str {
        match self {
            Self::Solving => "Upload a system, then stream or fetch its solution.",
            Self::Sessions => {
                "A session holds one system and its solver. Read its status and results, share it \
                 or delete it."
            }
            Self::Updates => {
                "Update `b` and `A` of a live session. The solution is updated incrementally."
            }
            Self::Entries => "Compute selected entries of a solution, and verify a solution.",
            Self::Server => "Health checks, metrics and the status of the cluster.",
        }
    }
}

/// A builder for an OpenAPI operation object.
pub struct Operation<'c> {
    json: Value,
    problems: Vec<ProblemKind>,
    /// The OpenAPI document's shared schema definitions, to which the request and response types of
    /// this endpoint are added.
    pub components: &'c mut Components,
}

impl<'c> Operation<'c> {
    /// Creates an operation with the path parameter, security and problems that follow from its
    /// route and access rule.
    pub fn new(
        method: &Method,
        path: &str,
        access: AccessRule,
        components: &'c mut Components,
    ) -> Self {
        use ProblemKind::*;
        let mut operation = Self { json: json!({}), problems: vec![], components }
            .problems(&[HttpsRequired, HostNotAllowed, Internal, Draining, StoreUnavailable])
            .problems(&[SessionDamaged])
            .problems(&[NotSessionOwner, OwnerUnreachable, LeaseExpired, StoreFull]);

        if access.is_authenticated {
            let key = json!({ "key": access.permission.as_slice() });
            // A signed link can replace the API key for reading its session.
            let takes_link = method == Method::GET
                && path.contains("{id}")
                && access.permission == Some(Permission::Read);
            let mut security = vec![key];
            security.extend(access.lesser_permission.map(|lesser| json!({ "key": [lesser] })));
            security.extend(takes_link.then(|| json!({ "link": [] })));
            security.extend(access.allows_anonymous.then(|| json!({})));
            operation = operation
                .extension("security", security.into())
                .problems(&[AuthenticationRequired, InvalidCredentials, InsufficientPermissions])
                .problems(&[QuotaExceeded, TenantOverQuota, IssuerUnavailable, AccessFileInvalid])
                .problems(&[LocalUserOnly, OriginNotAllowed, UpgradeIncomplete]);
        }

        for name in path.split(['{', '}']).skip(1).step_by(2) {
            let description = match name {
                "id" => "The session's name or internal ID.",
                _ => "The name of the resource.",
            };
            let schema = json!({ "type": "string" });
            operation = operation.parameter(json!({
                "in": "path", "name": name, "description": description, "schema": schema, "required": true,
            }));
        }
        operation
    }

    /// Sets the `operationId` (the method name in generated clients), the tag and the summary.
    pub fn named(self, id: &str, tag: Tag, summary: &str) -> Self {
        self.extension("operationId", id.into())
            .extension("tags", json!([tag.name()]))
            .extension("summary", summary.into())
    }

    pub fn description(self, description: &str) -> Self {
        self.extension("description", description.into())
    }

    /// Sets the field `name` of an endpoint's OpenAPI description to any JSON value, such as an
    /// `x-` extension.
    pub fn extension(mut self, name: &str, value: Value) -> Self {
        self.json[name] = value;
        self
    }

    /// Adds an OpenAPI parameter object.
    pub fn parameter(mut self, parameter: Value) -> Self {
        match &mut self.json["parameters"] {
            Value::Array(parameters) => parameters.push(parameter),
            none => *none = json!([parameter]),
        }
        self
    }

    /// Adds the fields of `T` as query parameters, with the problems that they can cause.
    pub fn query<T: JsonSchema>(mut self) -> Self {
        use ProblemKind::*;
        for (name, mut schema) in self.components.parameters::<T>() {
            let mut parameter = json!({ "in": "query", "name": name });
            if let Some(description) =
                schema.as_object_mut().and_then(|schema| schema.remove("description"))
            {
                parameter["description"] = description;
            }
            parameter["schema"] = schema;
            self = match name.as_str() {
                "at_least" => self.problems(&[UpdateLost, VersionNotReached]),
                "update_id" => self.idempotency_header(),
                _ => self,
            };
            self = self.parameter(parameter);
        }
        self.problems(&[InvalidQuery])
    }

    fn idempotency_header(self) -> Self {
        self.parameter(json!({
            "in": "header", "name": IDEMPOTENCY_KEY,
            "schema": { "type": "string", "minLength": 1, "maxLength": MAX_NAME_BYTES },
            "description": "A unique key for a single update or replacement, which makes retries idempotent.",
        }))
    }

    /// Documents in OpenAPI that an endpoint accepts a request body of `media_type` with `schema`,
    /// along with the errors that any body can cause.
    pub fn body(mut self, media_type: &str, schema: Value) -> Self {
        use ProblemKind::*;
        self.json["requestBody"]["required"] = true.into();
        add_media_type(&mut self.json["requestBody"]["content"], media_type, schema);
        self.problems(&[MalformedBody, InvalidRequest, UnsupportedMediaType, NotAcceptable])
            .problems(&[BodyTooLarge, BodyTimeout, Busy])
    }

    /// Documents in OpenAPI that an endpoint accepts a request body of `media_type`, with the JSON
    /// Schema of `T`.
    pub(crate) fn typed_body<T: JsonSchema>(self, media_type: &str) -> Self {
        let schema = self.components.request::<T>();
        self.body(media_type, schema)
    }

    pub(crate) fn body_example(mut self, media_type: &str, example: impl Into<Value>) -> Self {
        self.json["requestBody"]["content"][media_type]["example"] = example.into();
        self
    }

    /// Documents a response with this HTTP status in an endpoint's OpenAPI description, without
    /// specifying a body.
    pub fn response(mut self, status: u16, description: &str) -> Self {
        self.response_mut(status)["description"] = description.into();
        self
    }

    /// Documents in OpenAPI that an endpoint responds with this HTTP status and a JSON body with
    /// the schema of `T`.
    pub fn json<T: JsonSchema>(self, status: u16, description: &str) -> Self {
        self.response(status, description).typed_content::<T>(status, "application/json")
    }

    /// Documents in OpenAPI that an endpoint responds with this HTTP status and a text body of
    /// `media_type`.
    pub fn text(self, status: u16, media_type: &str, description: &str) -> Self {
        self.response(status, description).typed_content::<String>(status, media_type)
    }

    /// Documents in OpenAPI that an endpoint's response with this HTTP status can have a body of
    /// `media_type` with `schema`.
    pub fn content(mut self, status: u16, media_type: &str, schema: Value) -> Self {
        add_media_type(&mut self.response_mut(status)["content"], media_type, schema);
        self
    }

    /// Documents in OpenAPI that an endpoint's response with this HTTP status can have a body of
    /// `media_type`, with the JSON Schema of `T`.
    pub(crate) fn typed_content<T: JsonSchema>(self, status: u16, media_type: &str) -> Self {
        let schema = self.components.response::<T>();
        self.content(status, media_type, schema)
    }

    /// Documents in OpenAPI a header that an endpoint's response with this HTTP status always has.
    pub fn header(mut self, status: u16, name: &str, description: &str, schema: Value) -> Self {
        let header = json!({ "description": description, "schema": schema, "required": true });
        self.response_mut(status)["headers"][name] = header;
        self
    }

    /// Adds kinds of error response that the endpoint may return to its OpenAPI description.
    pub fn problems(mut self, kinds: &[ProblemKind]) -> Self {
        self.problems.extend(kinds);
        self
    }

    /// Finishes an endpoint's OpenAPI operation object and returns it as JSON. Each error status
    /// lists its problems as examples.
    pub(crate) fn into_json(mut self) -> Value {
        let schema = self.components.response::<Problem>();
        for kind in BTreeSet::from_iter(std::mem::take(&mut self.problems)) {
            let response = self.response_mut(kind.status());
            let titles = match response["description"].as_str() {
                Some(others) => format!("{others}; {}", lowercase_first(kind.title())),
                None => kind.title().to_owned(),
            };
            response["description"] = titles.into();
            let content = &mut response["content"]["application/problem+json"];
            content["schema"] = schema.clone();
            let example = format!("#/components/examples/{}", kind.code());
            content["examples"][kind.code()] = json!({ "$ref": example });
        }
        self.json
    }

    fn response_mut(&mut self, status: u16) -> &mut Value {
        &mut self.json["responses"][status.to_string()]
    }
}

/// Adds a media type to the `content` of a request or response. JSON comes first, because some client
/// generators support only the first media type.
fn add_media_type(content: &mut Value, media_type: &str, schema: Value) {
    content[media_type]["schema"] = schema;
    if let Some(content) = content.as_object_mut()
        && let Some((name, json)) = content.shift_remove_entry("application/json")
    {
        content.shift_insert(0, name, json);
    }
}

fn lowercase_first(title: &str) -> String {
    let mut letters = title.chars();
    letters.next().map(|first| first.to_lowercase().chain(letters).collect()).unwrap_or_default()
}
