//! Tests every route with every kind of credential.
//!
//! | credential | response |
//! |---|---|
//! | none | 401 `authentication-required` |
//! | malformed, unknown, expired, not yet valid, wrong audience, wrong issuer, forged | 401 `invalid-credentials` |
//! | lacks the required permission | 403 `insufficient-permissions` |
//! | belongs to another tenant | 404 `unknown-session` if the request names a session, otherwise success |
//! | has the required permission | success |
//!
//! Operations that require no authentication succeed with any credential. Health checks also
//! succeed with none.

use serde_json::{Value, json};
use weir_http::router::ALL_ROUTES_DOCUMENT;

use crate::http::openid_provider::{Algorithm, OpenIdProvider, Signature, TokenRequest};
use crate::support::http::access::{ApiKey, AuthServer, UNLIMITED, problem_code};
use crate::support::http::systems::poisson;
use crate::support::http::websocket::client::upgrade;

/// An API operation and the permission that the OpenAPI document requires for it.
struct Operation {
    method: String,
    path: String,
    permission: Option<String>,
}

fn operations() -> Vec<Operation> {
    let paths = ALL_ROUTES_DOCUMENT["paths"].as_object().unwrap();
    let operations = paths.iter().flat_map(|(path, methods)| {
        let methods = methods.as_object().unwrap();
        methods.iter().map(move |(method, operation)| {
            let keys = operation["security"].as_array().map(|schemes| &schemes[0]["key"]);
            // A WebSocket handshake requires authentication but no particular permission.
            // Permissions are checked per message.
            let permission =
                keys.map(|permissions| permissions[0].as_str().unwrap_or("any").to_owned());
            Operation { method: method.to_uppercase(), path: path.clone(), permission }
        })
    });
    operations.collect()
}

impl Operation {
    /// Returns the request line and body of a valid request for `session`.
    fn request(&self, session: &str) -> (String, String) {
        let session_body = json!({ "session_id": session });
        let update =
            json!({ "session_id": session, "delta_costs": { "indices": [3], "values": [0.5] } });
        let body = match (self.method.as_str(), self.path.as_str()) {
            ("POST", "/api/v1/solve-stream" | "/api/v1/sessions") => poisson(4, "cg", json!({})),
            ("PUT", "/api/v1/sessions/{id}/system") => poisson(4, "cg", json!({})),
            ("PUT", "/api/v1/sessions/{id}/outputs") => json!({ "outputs": [] }).to_string(),
            ("POST", "/api/v1/sessions/{id}/solve") => {
                json!({ "vectors": [vec![1; 36]] }).to_string()
            }
            ("POST", "/api/v1/sessions/{id}/what-if") => json!({ "cases": [{}] }).to_string(),
            ("POST", "/api/v1/sessions/{id}/sensitivities") => json!({ "output": 0 }).to_string(),
            ("POST", "/api/v1/entries") => {
                json!({ "session_id": session, "entries": [1] }).to_string()
            }
            ("POST", "/api/v1/swarm/join") => {
                ALL_ROUTES_DOCUMENT["components"]["schemas"]["JoinRequest"]["examples"][0]
                    .to_string()
            }
            ("POST", "/api/v1/sessions/{id}/stream") => "[0]".to_owned(),
            ("POST", "/api/v1/verify") => session_body.to_string(),
            ("POST", "/api/v1/swarm/costs" | "/api/v1/sessions/{id}/costs") => update.to_string(),
            _ => String::new(),
        };

        let path = self
            .path
            .replace("/pages/{path}", "/pages/start/main.js")
            .replace("{id}", session)
            .replace("{node_id}", "meter-7")
            .replace("{name}", "prices")
            .replace("{path}", "index.js");
        let path = path.replace("{file}", "ieee118.json").replace("{code}", "not-found");
        (format!("{} {path}", self.method), body)
    }

    fn is_socket(&self) -> bool {
        self.method == "GET" && ["/ws/solver", "/api/v1/solve-stream"].contains(&self.path.as_str())
    }

    fn targets_session(&self) -> bool {
        self.path.contains("{id}")
            || ["/api/v1/entries", "/api/v1/verify", "/api/v1/swarm/costs"]
                .contains(&self.path.as_str())
    }

    /// Sends the request. Returns the status and the problem code, which is empty if there is none.
    fn send(
        &self,
        server: &AuthServer,
        session: &str,
        authorization: Option<&str>,
    ) -> (u16, String) {
        let (request_line, body) = self.request(session);
        if self.is_socket() {
            let header = authorization.map(|value| format!("authorization: {value}\r\n"));
            let path = request_line.trim_start_matches("GET ");
            let (head, _) = upgrade(server.inner.address, path, &header.unwrap_or_default());
            let code = if !head.contains("www-authenticate: Bearer") {
                ""
            } else if head.contains("error=\"invalid_token\"") {
                "invalid-credentials"
            } else {
                "authentication-required"
            };
            return (head[9..12].parse().unwrap(), code.to_owned());
        }
        if self.method == "HEAD" {
            return (server.head(&request_line, authorization), String::new());
        }
        let response = server.request(&request_line, authorization, &body);
        let is_problem = response.header("content-type") == Some("application/problem+json");
        let status = response.status;
        (status, if is_problem { problem_code(&response.json()) } else { String::new() })
    }
}

/// Returns a permission that satisfies `required`, and another that does not include it.
fn sufficient_and_insufficient(required: &str) -> (&str, &str) {
    match required {
        "any" => ("metrics", "read"),
        "read" => ("read", "change"),
        other => (other, "read"),
    }
}

/// Returns tokens that resemble the provider's but must be rejected, each with a description of its
/// defect.
fn invalid_tokens(provider: &OpenIdProvider) -> Vec<(&'static str, String)> {
    let forged = |signature, claims: Value| provider.forge(signature, &json!({}), &claims);
    let good = Signature::Valid(Algorithm::Rs256);
    vec![
        ("an expired token", forged(good, json!({ "exp": -1 }))),
        ("a token without an expiry", forged(good, json!({ "exp": null }))),
        ("a token that is not yet valid", forged(good, json!({ "nbf": 300 }))),
        ("a token for another audience", forged(good, json!({ "aud": "heat" }))),
        ("a token without an audience", forged(good, json!({ "aud": null }))),
        (
            "a token from another issuer",
            forged(good, json!({ "iss": "https://login.example.com" })),
        ),
        ("a token signed with a foreign key", forged(Signature::UnpublishedKey, json!({}))),
        ("an unsigned token", forged(Signature::Unsigned, json!({}))),
        (
            "a token with the PEM public key as its HMAC secret",
            forged(Signature::PublicPemAsSecret, json!({})),
        ),
        (
            "a token with the DER public key as its HMAC secret",
            forged(Signature::PublicDerAsSecret, json!({})),
        ),
        (
            "a token with the RSA modulus as its HMAC secret",
            forged(Signature::ModulusAsSecret, json!({})),
        ),
        (
            "a token with an unknown key ID",
            provider.forge(good, &json!({ "kid": "unknown" }), &json!({})),
        ),
    ]
}

#[test]
fn every_operation_enforces_the_credential_table() {
    let provider = OpenIdProvider::start();
    let owner = ApiKey::new("owner", "grid", "solve, change");
    let permissions = ["read", "change", "solve", "metrics", "admin"];
    let keys_for_tenant = |tenant: &'static str| {
        permissions.map(|permission| ApiKey::new(permission, tenant, permission))
    };
    let grid = keys_for_tenant("grid");
    let heat = keys_for_tenant("heat");
    let keys: Vec<&ApiKey> = [&owner].into_iter().chain(&grid).chain(&heat).collect();

    let issuer = &provider.issuer;
    let extra_config = format!(
        "issuers: [{{issuer: \"{issuer}\", audience: weir, tenant: grid, permissions: [read, change, solve, metrics]}}]\n{UNLIMITED}"
    );
    let server = AuthServer::start(&keys, &extra_config);
    let token = provider
        .token(&TokenRequest { algorithm: Some(Algorithm::Rs256), ..TokenRequest::default() });

    let rejected: Vec<(&str, Option<String>, &str)> = [
        ("nothing", None, "authentication-required"),
        ("another scheme", Some("Basic YTpi".to_owned()), "invalid-credentials"),
        ("no key", Some("Bearer ".to_owned()), "invalid-credentials"),
        (
            "two keys",
            Some(format!("Bearer {} {}", owner.secret, owner.secret)),
            "invalid-credentials",
        ),
        ("an unknown key", Some(format!("{}x", owner.header())), "invalid-credentials"),
    ]
    .into_iter()
    .chain(
        invalid_tokens(&provider)
            .into_iter()
            .map(|(name, token)| (name, Some(format!("Bearer {token}")), "invalid-credentials")),
    )
    .collect();

    let mut failures = vec![];
    for operation in operations() {
        let session = server.open(&owner);
        if operation.path.ends_with("/sensitivities") {
            let outputs = r#"{"outputs": [{"name": "first", "indices": [0], "values": [1]}]}"#;
            let line = format!("PUT /api/v1/sessions/{session}/outputs");
            assert_eq!(server.request(&line, Some(&owner.header()), outputs).status, 200);
        }
        if operation.path.ends_with("/{id}/agents/{node_id}") {
            let join = json!({ "session_id": session, "node_id": "meter-7" }).to_string();
            let joined = server.request("POST /api/v1/swarm/join", Some(&owner.header()), &join);
            assert_eq!(joined.status, 200);
        }

        let mut check = |name: &str, authorization: Option<&str>, expected: (u16, &str)| {
            let found = operation.send(&server, &session, authorization);
            let is_as_expected = match expected {
                // This server has no validators. Only a caller who may read the session gets that
                // error.
                (200, _) if operation.path.ends_with("/certificate") => found.1 == "not-certified",
                // The request has no body. `backup.rs` tests real imports.
                (200, _) if operation.path.ends_with("/import") => found.0 == 415,
                (200, _) => found.0 < 400 && found.1.is_empty(),
                // A response to HEAD has no body, and thus no problem code.
                (status, _) if operation.method == "HEAD" => found.0 == status,
                (status, code) => found == (status, code.to_owned()),
            };
            if !is_as_expected {
                let Operation { method, path, .. } = &operation;
                failures.push(format!(
                    "{method} {path} with {name}: expected {expected:?}, found {found:?}"
                ));
            }
        };

        let Some(required) = &operation.permission else {
            check("nothing", None, (200, ""));
            check("an unknown key", Some("Bearer x"), (200, ""));
            continue;
        };
        for (name, authorization, code) in &rejected {
            let is_public = authorization.is_none() && operation.path.ends_with("/health");
            check(name, authorization.as_deref(), if is_public { (200, "") } else { (401, code) });
        }

        let (permission, insufficient) = sufficient_and_insufficient(required);
        let header_for = |keys: &[ApiKey; 5], permission: &str| {
            keys[permissions.iter().position(|name| *name == permission).unwrap()].header()
        };
        if required != "any" {
            check(
                "an insufficient permission",
                Some(&header_for(&grid, insufficient)),
                (403, "insufficient-permissions"),
            );
        }
        // An administrator can access the sessions of all tenants.
        let is_hidden = operation.targets_session() && required != "admin";
        let other = if is_hidden { (404, "unknown-session") } else { (200, "") };
        check("another tenant's key", Some(&header_for(&heat, permission)), other);
        // This request may delete the session, in which case the token cannot be checked.
        check("a key", Some(&header_for(&grid, permission)), (200, ""));
        if operation.method != "DELETE" && required != "admin" {
            check("a token", Some(&format!("Bearer {token}")), (200, ""));
        }
    }

    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
