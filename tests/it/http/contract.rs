//! Holds everything that the tests read from the server against the server's own description of it:
//! statuses, media types, documents, frames and problems. What is not described is a finding.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex};

use jsonschema::Validator;
use serde_json::{Value, json};
use weir::http::router::DOCUMENT;

/// The text of a body that is being read.
pub struct Reading {
    what: String,
    form: Form,
    text: Vec<u8>,
}

enum Form {
    /// One document; of a problem the kinds that may come with this status.
    Document(Arc<Validator>),
    Problem(Arc<Validator>, Vec<String>),
    /// A document in each line.
    Lines(Arc<Validator>),
    /// A document in the data of each event.
    Events(Arc<Validator>),
}

/// Checks the head of an answer to `request`, which is a method and an address, and tells how its body is
/// to be read.
///
/// # Panics
/// When the status or the media type is not described.
pub fn of_answer(request: &str, status: u16, media_type: Option<&str>) -> Option<Reading> {
    let what = format!("{request}: {status} {}", media_type.unwrap_or("without a type"));
    let media_type = media_type.map(|name| name.split(';').next().unwrap_or(name).trim());
    let Some(operation) = operation(request) else {
        // Not served at all, which every address and method may say.
        let codes = ["not-found", "method-not-allowed", "origin-not-allowed", "host-not-allowed"];
        assert!(media_type.is_none() || status >= 400, "{what} is not described");
        let form = Form::Problem(validator("Problem"), codes.map(str::to_owned).to_vec());
        return media_type.map(|_| Reading { what, form, text: vec![] });
    };
    let response = &operation["responses"][status.to_string()];
    assert!(response.is_object(), "{what} is not described");
    let media_type = media_type?;
    let content = &response["content"][media_type];
    assert!(content.is_object(), "{what} is not described");
    let schema = || validator_of(&content["schema"]);
    let form = match media_type {
        "application/problem+json" => {
            let kinds = content["examples"].as_object().unwrap().keys().cloned().collect();
            Form::Problem(schema(), kinds)
        }
        "application/json" => Form::Document(schema()),
        "application/x-ndjson" => Form::Lines(schema()),
        "text/event-stream" => Form::Events(validator("Frame")),
        _ => return None,
    };
    Some(Reading { what, form, text: vec![] })
}

/// Checks that a JSON body that was accepted is one that the description allows.
pub fn check_accepted(request: &str, body: &[u8]) {
    let Some(operation) = operation(request) else { return };
    let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
    let Ok(body) = serde_json::from_slice::<Value>(body) else { return };
    // An array of updates is answered each for itself, so it may hold what was refused.
    if body.is_array() {
        return;
    }
    check(&validator_of(schema), &body, &format!("the body of {request}"));
}

/// Checks a message that came over a WebSocket.
pub fn check_message(text: &str) {
    let message: Value = serde_json::from_str(text).unwrap();
    let is_frame = message.get("sequence").is_some() && message.get("timestamp").is_some();
    let schema = if is_frame { "Frame" } else { "SocketAnswer" };
    check(&validator(schema), &message, "a message over a WebSocket");
}

/// Checks a frame.
pub fn check_frame(frame: &Value) {
    check(&validator("Frame"), frame, "a frame");
}

impl Reading {
    /// Takes the next piece of the body.
    pub fn take(&mut self, piece: &[u8]) {
        self.text.extend_from_slice(piece);
        if matches!(self.form, Form::Document(_) | Form::Problem(..)) {
            return;
        }
        let text = std::mem::take(&mut self.text);
        let ended = text.iter().rposition(|&byte| byte == b'\n').map_or(0, |end| end + 1);
        text[..ended].split(|&byte| byte == b'\n').for_each(|line| self.check_line(line));
        self.text = text[ended..].to_vec();
    }

    fn check_line(&self, line: &[u8]) {
        let (validator, document) = match &self.form {
            Form::Lines(validator) => (validator, Some(line)),
            Form::Events(validator) => (validator, line.strip_prefix(b"data: ")),
            Form::Document(_) | Form::Problem(..) => unreachable!("these are no lines"),
        };
        if let Some(document) = document.filter(|document| !document.is_empty()) {
            check(validator, &serde_json::from_slice(document).unwrap(), &self.what);
        }
    }

    /// The body has ended.
    pub fn finish(self) {
        let Self { what, form, text } = self;
        if matches!(form, Form::Document(_) | Form::Problem(..)) {
            assert!(text.ends_with(b"}\n"), "{what} does not end with a newline");
        }
        let document = || serde_json::from_slice(&text).unwrap_or_else(|error| panic!("{error}"));
        match form {
            Form::Document(validator) => check(&validator, &document(), &what),
            Form::Problem(validator, kinds) => {
                let problem: Value = document();
                check(&validator, &problem, &what);
                let kind = problem["type"].as_str().unwrap().rsplit('/').next().unwrap();
                assert!(kinds.iter().any(|known| known == kind), "{what}: {kind} is not described");
            }
            Form::Lines(_) | Form::Events(_) => {}
        }
    }
}

/// What the description says of a method and an address.
fn operation(request: &str) -> Option<&'static Value> {
    let (method, address) = request.split_once(' ')?;
    let address = address.split('?').next()?;
    let fits = |template: &str| {
        let (mut found, mut parts) = (address.split('/'), template.split('/'));
        let same = parts
            .by_ref()
            .zip(found.by_ref())
            .all(|(part, found)| part == found || part.starts_with('{') && !found.is_empty());
        same && address.split('/').count() == template.split('/').count()
    };
    let paths = DOCUMENT["paths"].as_object().unwrap();
    let (_, methods) = paths.iter().find(|(template, _)| fits(template))?;
    methods.get(method.to_ascii_lowercase())
}

fn validator(name: &str) -> Arc<Validator> {
    validator_of(&json!({ "$ref": format!("#/components/schemas/{name}") }))
}

/// Each schema is compiled once.
fn validator_of(schema: &Value) -> Arc<Validator> {
    static COMPILED: LazyLock<Mutex<BTreeMap<String, Arc<Validator>>>> =
        LazyLock::new(Mutex::default);
    let mut compiled = COMPILED.lock().unwrap();
    let compile = || {
        let whole = json!({ "allOf": [schema], "components": DOCUMENT["components"] });
        Arc::new(jsonschema::options().should_validate_formats(true).build(&whole).unwrap())
    };
    Arc::clone(compiled.entry(schema.to_string()).or_insert_with(compile))
}

fn check(validator: &Validator, document: &Value, what: &str) {
    if validator.is_valid(document) {
        return;
    }
    let faults: Vec<String> = validator
        .iter_errors(document)
        .take(5)
        .map(|fault| format!("{}: {fault}", fault.instance_path()).chars().take(400).collect())
        .collect();
    let document: String = document.to_string().chars().take(2_000).collect();
    panic!("{what} is not as described:\n{}\n{document}", faults.join("\n"));
}
