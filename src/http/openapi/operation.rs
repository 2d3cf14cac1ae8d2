//! One way to use an address, as OpenAPI describes it.

use serde_json::{Map, Value, json};

use crate::policy::access::Right;
use crate::protocol::problem::ProblemKind;
use crate::protocol::schema::reference;

/// Problems that any request may have: some are the client's, the others are the server's.
const ALWAYS: [ProblemKind; 8] = [
    ProblemKind::HttpsRequired,
    ProblemKind::UnknownHost,
    ProblemKind::Internal,
    ProblemKind::Draining,
    ProblemKind::StoreUnavailable,
    ProblemKind::SessionElsewhere,
    ProblemKind::OwnerUnreachable,
    ProblemKind::LeaseExpired,
];

/// An operation that is being described.
pub struct Operation {
    pub path: &'static str,
    pub method: &'static str,
    members: Map<String, Value>,
    problems: Vec<ProblemKind>,
}

/// What a body, or an answer, may be: its media type, schema and example.
pub type Content = (&'static str, Value, Option<Value>);

impl Operation {
    /// `name` is what generated clients call it.
    pub fn new(method: &'static str, path: &'static str, name: &str, tag: &str) -> Self {
        let members = json!({ "operationId": name, "tags": [tag], "responses": {} });
        let members = members.as_object().cloned().unwrap_or_default();
        let parameter = path.split_once('{').and_then(|(_, rest)| rest.split_once('}'));
        let operation = Self { path, method, members, problems: ALWAYS.to_vec() };
        match parameter {
            Some(("id", _)) => {
                let schema = json!({ "type": "string", "format": "uuid" });
                operation.parameter("path", "id", "The id of a session.", schema)
            }
            Some((name, _)) => {
                operation.parameter("path", name, "Its name.", json!({ "type": "string" }))
            }
            None => operation,
        }
    }

    /// What it does, in a few words and in full.
    pub fn says(mut self, summary: &str, description: &str) -> Self {
        self.members.insert("summary".into(), summary.into());
        self.members.insert("description".into(), description.into());
        self
    }

    /// Adds a parameter of the `place`: `path`, `query` or `header`.
    pub fn parameter(mut self, place: &str, name: &str, description: &str, schema: Value) -> Self {
        let mut parameter = json!({ "in": place, "name": name, "schema": schema });
        if !description.is_empty() {
            parameter["description"] = description.into();
        }
        if place == "path" {
            parameter["required"] = true.into();
        }
        let parameters = self.members.entry("parameters").or_insert_with(|| json!([]));
        parameters.as_array_mut().expect("made above").push(parameter);
        self
    }

    /// Adds the parameter `at_least` and its errors. `effect` is the first sentence of its description.
    pub fn at_least(self, effect: &str) -> Self {
        let description = format!(
            "{effect} If the update of this version was lost in a restart or failover, the request fails with \
             `update-lost`."
        );
        let version = json!({ "type": "integer", "minimum": 0, "maximum": u64::MAX });
        self.parameter("query", "at_least", &description, version).problems(&[
            ProblemKind::InvalidQuery,
            ProblemKind::UpdateLost,
            ProblemKind::VersionNotReached,
        ])
    }

    /// The same for a read that does not wait.
    pub fn reads_your_writes(self) -> Self {
        self.at_least("Read the session only if it contains this version.")
    }

    /// The last parameter is a list with commas between its items.
    pub fn listed(mut self) -> Self {
        let parameter = self.members["parameters"].as_array_mut().and_then(|all| all.last_mut());
        let parameter = parameter.expect("a parameter was added before");
        parameter["style"] = "form".into();
        parameter["explode"] = false.into();
        self
    }

    /// The body that it takes, in any of these forms.
    pub fn takes(mut self, forms: impl IntoIterator<Item = Content>) -> Self {
        let body = json!({ "required": true, "content": content(forms) });
        self.members.insert("requestBody".into(), body);
        self
    }

    /// An answer, in any of these forms.
    pub fn answers(
        mut self,
        status: u16,
        description: &str,
        forms: impl IntoIterator<Item = Content>,
    ) -> Self {
        let mut response = json!({ "description": description });
        let content = content(forms);
        if !content.is_empty() {
            response["content"] = content.into();
        }
        self.members["responses"][status.to_string()] = response;
        self
    }

    /// One more form of an answer that was described before.
    pub fn or_answers(mut self, status: u16, form: Content) -> Self {
        let place = &mut self.members["responses"][status.to_string()]["content"];
        let all = place.as_object_mut().expect("an answer with content was described before");
        all.extend(content([form]));
        self
    }

    /// A header of the answer with this status.
    pub fn header(mut self, status: u16, name: &str, description: &str, schema: Value) -> Self {
        let header = json!({ "description": description, "schema": schema, "required": true });
        self.members["responses"][status.to_string()]["headers"][name] = header;
        self
    }

    /// The problems that it may answer with, beside those that any request may have.
    pub fn problems(mut self, kinds: &[ProblemKind]) -> Self {
        self.problems.extend(kinds);
        self
    }

    /// The right that the caller must have, where the server does not let everybody do everything.
    pub fn needs(self, right: Right) -> Self {
        self.needs_one_of(&[right.as_str()])
    }

    /// The same for whatever needs several, or none in particular. A link stands for a key where sessions are read.
    pub fn needs_one_of(mut self, rights: &[&str]) -> Self {
        let mut ways = vec![json!({ "key": rights })];
        if self.method == "get" && self.path.contains("{id}") {
            ways.push(json!({ "link": [] }));
        }
        self.members.insert("security".into(), ways.into());
        self.problems(&[
            ProblemKind::NoCredentials,
            ProblemKind::InvalidCredentials,
            ProblemKind::InsufficientRights,
            ProblemKind::QuotaExceeded,
            ProblemKind::IssuerUnavailable,
        ])
    }

    /// What OpenAPI has no words for, under a name that begins with `x-`.
    pub fn extended(mut self, name: &str, extension: Value) -> Self {
        self.members.insert(name.into(), extension);
        self
    }

    /// The description; each status lists its problems as examples.
    pub fn into_json(self) -> Value {
        let Self { members, mut problems, .. } = self;
        problems.sort_unstable();
        problems.dedup();
        let mut operation = Value::Object(members);
        for kind in problems {
            let response = &mut operation["responses"][kind.status().to_string()];
            let titles = match response["description"].as_str() {
                Some(others) => format!("{others}; {}", in_a_list(kind.title())),
                None => kind.title().to_owned(),
            };
            response["description"] = titles.into();
            let content = &mut response["content"]["application/problem+json"];
            content["schema"] = reference("Problem");
            let example = format!("#/components/examples/{}", kind.code());
            content["examples"][kind.code()] = json!({ "$ref": example });
        }
        operation
    }
}

/// An example of each problem, by its code, to which operations refer.
pub fn problem_examples() -> Map<String, Value> {
    let example = |kind: ProblemKind| {
        let value = json!({
            "type": format!("/problems/{}", kind.code()),
            "title": kind.title(),
            "status": kind.status(),
            "detail": kind.explanation(),
        });
        (kind.code().to_owned(), json!({ "summary": kind.title(), "value": value }))
    };
    ProblemKind::ALL.into_iter().map(example).collect()
}

fn content(forms: impl IntoIterator<Item = Content>) -> Map<String, Value> {
    let form = |(media_type, schema, example): Content| {
        let mut form = json!({ "schema": schema });
        if let Some(example) = example {
            form["example"] = example;
        }
        (media_type.to_owned(), form)
    };
    forms.into_iter().map(form).collect()
}

fn in_a_list(title: &str) -> String {
    let mut letters = title.chars();
    letters.next().map(|first| first.to_lowercase().chain(letters).collect()).unwrap_or_default()
}
