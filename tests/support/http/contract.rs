//! Validates everything that the tests receive against the server's OpenAPI document: status codes,
//! media types, JSON bodies, frames and problem types. Anything undocumented fails the test.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex};

use jsonschema::Validator;
use serde_json::{Value, json};
use weir_http::router::ALL_ROUTES_DOCUMENT;

/// Incremental schema validator for one response body.
pub(crate) struct BodyChecker {
    context: String,
    format: BodyFormat,
    text: Vec<u8>,
}

enum BodyFormat {
    /// A single JSON document.
    Document(Arc<Validator>),
    /// A problem document, with the problem types that are documented for the status code.
    Problem(Arc<Validator>, Vec<String>),
    /// NDJSON: one document per line.
    Lines(Arc<Validator>),
    /// Server-sent events: one document in each `data` field.
    Events(Arc<Validator>),
}

/// Validates the status and media type of the response to `request` (method and path). Returns a
/// checker for the body, if the body is in a JSON-based format.
///
/// # Panics
/// Panics if the OpenAPI document does not list the status or the media type.
pub(crate) fn check_response_head(
    request: &str,
    status: u16,
    media_type: Option<&str>,
) -> Option<BodyChecker> {
    let context = format!("{request}: {status} {}", media_type.unwrap_or("(no media type)"));
    let media_type = media_type.map(|name| name.split(';').next().unwrap_or(name).trim());
    let Some(operation) = find_operation(request) else {
        // An undocumented path or method may only produce one of these generic errors.
        let codes = ["not-found", "method-not-allowed", "origin-not-allowed", "host-not-allowed"];
        assert!(media_type.is_none() || status >= 400, "{context} is not in the OpenAPI document");
        let format = BodyFormat::Problem(validator("Problem"), codes.map(str::to_owned).to_vec());
        return media_type.map(|_| BodyChecker { context, format, text: vec![] });
    };

    let response = &operation["responses"][status.to_string()];
    assert!(response.is_object(), "{context} is not in the OpenAPI document");
    let media_type = media_type?;
    let content = &response["content"][media_type];
    assert!(content.is_object(), "{context} is not in the OpenAPI document");

    let schema = || compile_schema(&content["schema"]);
    let format = match media_type {
        "application/problem+json" => {
            let kinds = content["examples"].as_object().unwrap().keys().cloned().collect();
            BodyFormat::Problem(schema(), kinds)
        }
        "application/json" => BodyFormat::Document(schema()),
        "application/x-ndjson" => BodyFormat::Lines(schema()),
        "text/event-stream" => BodyFormat::Events(validator("Frame")),
        _ => return None,
    };
    Some(BodyChecker { context, format, text: vec![] })
}

/// Checks that a JSON request body that the server accepted conforms to the documented schema.
pub(crate) fn check_accepted_body(request: &str, body: &[u8]) {
    let Some(operation) = find_operation(request) else { return };
    let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
    let Ok(body) = serde_json::from_slice::<Value>(body) else { return };
    // Each update in an array gets its own result, so an accepted array may contain invalid
    // updates.
    if body.is_array() {
        return;
    }
    check(&compile_schema(schema), &body, &format!("the body of {request}"));
}

/// Validates a WebSocket message from the server against its schema.
pub(crate) fn check_message(text: &str) {
    let message: Value = serde_json::from_str(text).unwrap();
    let is_frame = message.get("sequence").is_some() && message.get("timestamp").is_some();
    let schema = if is_frame { "Frame" } else { "SocketResponse" };
    check(&validator(schema), &message, "a WebSocket message");
}

/// Validates a frame against the `Frame` schema.
pub(crate) fn check_frame(frame: &Value) {
    check(&validator("Frame"), frame, "a frame");
}

impl BodyChecker {
    /// Appends the next chunk of the body. In a streamed body, validates each line that is now
    /// complete.
    pub(crate) fn feed(&mut self, chunk: &[u8]) {
        self.text.extend_from_slice(chunk);
        if matches!(self.format, BodyFormat::Document(_) | BodyFormat::Problem(..)) {
            return;
        }
        let text = std::mem::take(&mut self.text);
        let complete_len = text.iter().rposition(|&byte| byte == b'\n').map_or(0, |end| end + 1);
        for line in text[..complete_len].split(|&byte| byte == b'\n') {
            self.check_line(line);
        }
        self.text = text[complete_len..].to_vec();
    }

    fn check_line(&self, line: &[u8]) {
        let (validator, document) = match &self.format {
            BodyFormat::Lines(validator) => (validator, Some(line)),
            BodyFormat::Events(validator) => (validator, line.strip_prefix(b"data: ")),
            BodyFormat::Document(_) | BodyFormat::Problem(..) => {
                unreachable!("only streamed bodies are checked by line")
            }
        };
        if let Some(document) = document.filter(|document| !document.is_empty()) {
            check(validator, &serde_json::from_slice(document).unwrap(), &self.context);
        }
    }

    /// Validates a single-document body once it has been read completely.
    pub(crate) fn finish(self) {
        let Self { context, format, text } = self;
        if matches!(format, BodyFormat::Document(_) | BodyFormat::Problem(..)) {
            assert!(text.ends_with(b"}\n"), "{context} does not end with a newline");
        }
        let document = || serde_json::from_slice(&text).unwrap_or_else(|error| panic!("{error}"));
        match format {
            BodyFormat::Document(validator) => check(&validator, &document(), &context),
            BodyFormat::Problem(validator, kinds) => {
                let problem: Value = document();
                check(&validator, &problem, &context);
                let kind = problem["type"].as_str().unwrap().rsplit('/').next().unwrap();
                assert!(
                    kinds.iter().any(|known| known == kind),
                    "{context}: problem type {kind} is not in the OpenAPI document"
                );
            }
            BodyFormat::Lines(_) | BodyFormat::Events(_) => {}
        }
    }
}

/// Looks up the OpenAPI operation for `request` (method and path).
fn find_operation(request: &str) -> Option<&'static Value> {
    let (method, path) = request.split_once(' ')?;
    let path = path.split('?').next()?;
    let paths = ALL_ROUTES_DOCUMENT["paths"].as_object().unwrap();
    let (_, methods) = paths.iter().find(|(template, _)| matches_template(path, template))?;
    methods.get(method.to_ascii_lowercase())
}

/// Returns whether `path` is an instance of `template`. A parameter such as `{id}` stands for one
/// segment that is not empty, and a final `{path}` for one or more.
fn matches_template(path: &str, template: &str) -> bool {
    let segments: Vec<&str> = path.split('/').collect();
    let patterns: Vec<&str> = template.split('/').collect();
    let has_matching_length = if template.ends_with("{path}") {
        segments.len() >= patterns.len()
    } else {
        segments.len() == patterns.len()
    };

    has_matching_length
        && segments.iter().zip(&patterns).all(|(segment, pattern)| {
            segment == pattern || (pattern.starts_with('{') && !segment.is_empty())
        })
}

fn validator(name: &str) -> Arc<Validator> {
    compile_schema(&json!({ "$ref": format!("#/components/schemas/{name}") }))
}

/// Compiles a schema, or returns the cached validator.
fn compile_schema(schema: &Value) -> Arc<Validator> {
    static COMPILED: LazyLock<Mutex<BTreeMap<String, Arc<Validator>>>> =
        LazyLock::new(Mutex::default);
    let mut compiled = COMPILED.lock().unwrap();
    let compile = || {
        let root_schema =
            json!({ "allOf": [schema], "components": ALL_ROUTES_DOCUMENT["components"] });
        Arc::new(jsonschema::options().should_validate_formats(true).build(&root_schema).unwrap())
    };
    Arc::clone(compiled.entry(schema.to_string()).or_insert_with(compile))
}

fn check(validator: &Validator, document: &Value, context: &str) {
    if validator.is_valid(document) {
        return;
    }
    let errors: Vec<String> = validator
        .iter_errors(document)
        .take(5)
        .map(|error| format!("{}: {error}", error.instance_path()).chars().take(400).collect())
        .collect();
    let document: String = document.to_string().chars().take(2_000).collect();
    panic!("{context} does not match its schema:\n{}\n{document}", errors.join("\n"));
}
