//! Every operation of the description, and every message over a WebSocket, asked with every kind of credential.
//!
//! | credential | answer |
//! |---|---|
//! | none | 401 `authentication-required` |
//! | malformed, unknown, expired, not yet valid, for somebody else, by somebody else, forged | 401 `invalid-credentials` |
//! | one without the right that the operation needs | 403 `insufficient-permissions` |
//! | another tenant's | 404 `unknown-session` where a session is named, else it is served |
//! | one with the right | it is served |
//!
//! What needs no key is served in any case.

use serde_json::{Value, json};
use weir::http::router::DOCUMENT;

use crate::http::access::{Guarded, Key, UNLIMITED, code_of};
use crate::http::openid_provider::{Algorithm, OpenIdProvider, Signature, TokenRequest};
use crate::http::systems::poisson;
use crate::http::websocket::client::upgrade;

/// An operation, and the right that the description says it needs.
struct Operation {
    method: String,
    path: String,
    needs: Option<String>,
}

fn operations() -> Vec<Operation> {
    let paths = DOCUMENT["paths"].as_object().unwrap();
    let operations = paths.iter().flat_map(|(path, methods)| {
        let methods = methods.as_object().unwrap();
        methods.iter().map(move |(method, operation)| {
            let keys = operation["security"].as_array().map(|ways| &ways[0]["key"]);
            // Some need a key and no right: a socket, over which what is asked needs rights.
            let needs = keys.map(|rights| rights[0].as_str().unwrap_or("any").to_owned());
            Operation { method: method.to_uppercase(), path: path.clone(), needs }
        })
    });
    operations.collect()
}

impl Operation {
    /// The request for this session, which is served if whoever sends it may.
    fn request(&self, session: &str) -> (String, String) {
        let of_session = json!({ "session_id": session });
        let change =
            json!({ "session_id": session, "delta_costs": { "indices": [3], "values": [0.5] } });
        let body = match (self.method.as_str(), self.path.as_str()) {
            ("POST", "/api/v1/solve-stream" | "/api/v1/sessions") => poisson(4, "cg", json!({})),
            ("POST", "/api/v1/entries") => {
                json!({ "session_id": session, "entries": [1] }).to_string()
            }
            ("POST", "/api/v1/swarm/join") => {
                DOCUMENT["components"]["schemas"]["JoinRequest"]["examples"][0].to_string()
            }
            ("POST", "/api/v1/verify") => of_session.to_string(),
            ("POST", "/api/v1/swarm/costs" | "/api/v1/sessions/{id}/costs") => change.to_string(),
            _ => String::new(),
        };
        let path = self.path.replace("{id}", session).replace("{node_id}", "meter-7");
        let path = path.replace("{file}", "ieee118.mtx").replace("{code}", "not-found");
        (format!("{} {path}", self.method), body)
    }

    fn is_socket(&self) -> bool {
        self.method == "GET" && ["/ws/solver", "/api/v1/solve-stream"].contains(&self.path.as_str())
    }

    fn names_session(&self) -> bool {
        self.path.contains("{id}")
            || ["/api/v1/entries", "/api/v1/verify", "/api/v1/swarm/costs"]
                .contains(&self.path.as_str())
    }

    /// Status, and the code of the problem if there is one.
    fn ask(&self, guarded: &Guarded, session: &str, authorization: Option<&str>) -> (u16, String) {
        let (line, body) = self.request(session);
        if self.is_socket() {
            let header = authorization.map(|value| format!("authorization: {value}\r\n"));
            let path = line.trim_start_matches("GET ");
            let (head, _) = upgrade(guarded.server.address, path, &header.unwrap_or_default());
            let code = match head.contains("www-authenticate: Bearer") {
                true if head.contains("error=\"invalid_token\"") => "invalid-credentials",
                true => "authentication-required",
                false => "",
            };
            return (head[9..12].parse().unwrap(), code.to_owned());
        }
        if self.method == "HEAD" {
            return (guarded.head(&line, authorization), String::new());
        }
        let answer = guarded.ask(&line, authorization, &body);
        let is_problem = answer.header("content-type") == Some("application/problem+json");
        let status = answer.status;
        (status, if is_problem { code_of(&answer.json()) } else { String::new() })
    }
}

/// The right itself, and one that does not include it.
fn rights_around(needed: &str) -> (&str, &str) {
    match needed {
        "any" => ("metrics", "read"),
        "read" => ("read", "change"),
        other => (other, "read"),
    }
}

/// Tokens that look like those of the provider and must not be taken, each with what is wrong with it.
fn wrong_tokens(provider: &OpenIdProvider) -> Vec<(&'static str, String)> {
    let forged = |signature, claims: Value| provider.forge(signature, &json!({}), &claims);
    let good = Signature::Good(Algorithm::Rs256);
    vec![
        ("expired", forged(good, json!({ "exp": -1 }))),
        ("without an end", forged(good, json!({ "exp": null }))),
        ("not yet valid", forged(good, json!({ "nbf": 300 }))),
        ("for another audience", forged(good, json!({ "aud": "heat" }))),
        ("for nobody", forged(good, json!({ "aud": null }))),
        ("of another issuer", forged(good, json!({ "iss": "https://login.example.com" }))),
        ("signed by a stranger", forged(Signature::Stranger, json!({}))),
        ("not signed", forged(Signature::Unsigned, json!({}))),
        ("with a public key as its secret", forged(Signature::PublicPemAsSecret, json!({}))),
        ("with a public key as its secret", forged(Signature::PublicDerAsSecret, json!({}))),
        ("with a modulus as its secret", forged(Signature::ModulusAsSecret, json!({}))),
        ("by an unknown key", provider.forge(good, &json!({ "kid": "unknown" }), &json!({}))),
    ]
}

#[test]
fn every_operation_answers_every_credential_as_the_table_says() {
    let provider = OpenIdProvider::start();
    let owner = Key::new("owner", "grid", "solve, change");
    let rights = ["read", "change", "solve", "metrics"];
    let of = |tenant: &'static str| rights.map(|right| Key::new(right, tenant, right));
    let (grid, heat) = (of("grid"), of("heat"));
    let keys: Vec<&Key> = [&owner].into_iter().chain(&grid).chain(&heat).collect();
    let issuer = &provider.issuer;
    let rest = format!(
        "issuers: [{{issuer: \"{issuer}\", audience: weir, tenant: grid, permissions: [read, change, solve, metrics]}}]\n{UNLIMITED}"
    );
    let guarded = Guarded::start(&keys, &rest);
    let token = provider
        .token(&TokenRequest { algorithm: Some(Algorithm::Rs256), ..TokenRequest::default() });
    let refused: Vec<(&str, Option<String>, &str)> = [
        ("nothing", None, "authentication-required"),
        ("another scheme", Some("Basic YTpi".to_owned()), "invalid-credentials"),
        ("no key", Some("Bearer ".to_owned()), "invalid-credentials"),
        ("two keys", Some(format!("Bearer {} {}", owner.key, owner.key)), "invalid-credentials"),
        ("an unknown key", Some(format!("{}x", owner.header())), "invalid-credentials"),
    ]
    .into_iter()
    .chain(
        wrong_tokens(&provider)
            .into_iter()
            .map(|(name, token)| (name, Some(format!("Bearer {token}")), "invalid-credentials")),
    )
    .collect();
    let mut wrong = vec![];
    for operation in operations() {
        let session = guarded.open(&owner);
        let mut check = |name: &str, authorization: Option<&str>, expected: (u16, &str)| {
            let found = operation.ask(&guarded, &session, authorization);
            let is_as_expected = match expected {
                // This server has no validators, which only a caller learns who may read the session.
                (200, _) if operation.path.ends_with("/certificate") => found.1 == "not-certified",
                (200, _) => found.0 < 400 && found.1.is_empty(),
                // What answers HEAD has no body.
                (status, _) if operation.method == "HEAD" => found.0 == status,
                (status, code) => found == (status, code.to_owned()),
            };
            if !is_as_expected {
                let Operation { method, path, .. } = &operation;
                wrong.push(format!("{method} {path} with {name}: {found:?}, not {expected:?}"));
            }
        };
        let Some(needed) = &operation.needs else {
            check("nothing", None, (200, ""));
            check("an unknown key", Some("Bearer x"), (200, ""));
            continue;
        };
        for (name, authorization, code) in &refused {
            check(name, authorization.as_deref(), (401, code));
        }
        let (right, another) = rights_around(needed);
        let with = |keys: &[Key; 4], right: &str| {
            keys[rights.iter().position(|it| *it == right).unwrap()].header()
        };
        if needed != "any" {
            check("another right", Some(&with(&grid, another)), (403, "insufficient-permissions"));
        }
        let other = if operation.names_session() { (404, "unknown-session") } else { (200, "") };
        check("another tenant's key", Some(&with(&heat, right)), other);
        // It may end the session.
        check("a key", Some(&with(&grid, right)), (200, ""));
        if operation.method != "DELETE" {
            check("a token", Some(&format!("Bearer {token}")), (200, ""));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_message_over_a_socket_answers_every_caller_as_the_table_says() {
    let owner = Key::new("owner", "grid", "solve, change");
    let [read, change] = ["read", "change"].map(|right| Key::new(right, "grid", right));
    let other = Key::new("other", "heat", "solve, change");
    let guarded = Guarded::start(&[&owner, &read, &change, &other], UNLIMITED);
    let session = guarded.open(&owner);
    let mut solve: Value = serde_json::from_str(&poisson(4, "cg", json!({}))).unwrap();
    solve["type"] = "solve_request".into();
    let about = |kind: &str| json!({ "type": kind, "session_id": session });
    let mut costs = about("cost_update");
    costs["delta_costs"] = json!({ "indices": [3], "values": [0.5] });
    let report =
        json!({ "type": "cost_report", "session_id": session, "node_id": "a", "withdraw": true });
    const LACKS: &str = "insufficient-permissions";
    const UNKNOWN: &str = "unknown-session";
    // Who is not there for a caller cannot be told from who is nowhere.
    for (message, of_read, of_change, of_other) in [
        (solve, LACKS, LACKS, ""),
        (costs, LACKS, "", UNKNOWN),
        (report, LACKS, "unknown-agent", UNKNOWN),
        (about("verify"), "", LACKS, UNKNOWN),
        (about("subscribe"), "", LACKS, UNKNOWN),
        (about("cancel"), LACKS, LACKS, UNKNOWN),
        (about("unsubscribe"), "", "invalid-request", "invalid-request"),
        (json!({ "type": "ping" }), "", "", ""),
        (
            json!({ "type": "authorize", "token": "x" }),
            "invalid-credentials",
            "invalid-credentials",
            "invalid-credentials",
        ),
    ] {
        for (key, expected) in [(&read, of_read), (&change, of_change), (&other, of_other)] {
            let header = format!("authorization: {}\r\n", key.header());
            let (head, mut socket) = upgrade(guarded.server.address, "/ws/solver", &header);
            assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
            if message["type"] == "unsubscribe" && expected.is_empty() {
                socket.ask(&about("subscribe"));
            }
            let answer = socket.ask(&message);
            let code = code_of(&answer["problem"]);
            assert_eq!(code, expected, "{} by {}: {answer}", message["type"], key.key);
        }
    }
}
