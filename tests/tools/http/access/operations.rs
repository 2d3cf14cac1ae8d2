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
//!
//! Two more tests send every route a key that is limited to reports, and one that is limited to a session.

use serde_json::{Value, json};
use weir_http::router::ALL_ROUTES_DOCUMENT;

use crate::http::openid_provider::{Algorithm, OpenIdProvider, Signature, TokenRequest};
use crate::support::http::access::{ApiKey, AuthServer, UNLIMITED, problem_code};
use crate::support::http::client::request;
use crate::support::http::systems::poisson;
use crate::support::http::websocket::client::upgrade;

const PERMISSIONS: [&str; 6] = ["read", "report", "change", "solve", "metrics", "admin"];

/// Stands for the permission of an operation that requires authentication but no particular
/// permission. A WebSocket handshake is such an operation: permissions are checked per message.
const ANY_PERMISSION: &str = "any";

/// An API operation and the permission that the OpenAPI document requires for it.
struct Operation {
    method: String,
    path: String,
    /// `None` if the operation requires no authentication.
    permission: Option<String>,
}

/// What the server has responded.
#[derive(Debug)]
struct Outcome {
    status: u16,
    /// The problem code, which is empty if there is none.
    code: String,
}

/// A response in the table above.
#[derive(Debug, Clone, Copy)]
enum Expected {
    Success,
    Problem { status: u16, code: &'static str },
}

const UNAUTHENTICATED: Expected =
    Expected::Problem { status: 401, code: "authentication-required" };
const INVALID: Expected = Expected::Problem { status: 401, code: "invalid-credentials" };
const FORBIDDEN: Expected = Expected::Problem { status: 403, code: "insufficient-permissions" };
const HIDDEN: Expected = Expected::Problem { status: 404, code: "unknown-session" };

/// A credential, and the response that it must get.
#[derive(Clone)]
struct Case {
    description: &'static str,
    /// The value of the `Authorization` header.
    authorization: Option<String>,
    expected: Expected,
}

impl Case {
    fn new(description: &'static str, authorization: String, expected: Expected) -> Self {
        Self { description, authorization: Some(authorization), expected }
    }

    fn anonymous(expected: Expected) -> Self {
        Self { description: "nothing", authorization: None, expected }
    }
}

fn operations() -> Vec<Operation> {
    let mut operations = vec![];
    for (path, methods) in ALL_ROUTES_DOCUMENT["paths"].as_object().unwrap() {
        for (method, description) in methods.as_object().unwrap() {
            let permission = required_permission(description);
            operations.push(Operation {
                method: method.to_uppercase(),
                path: path.clone(),
                permission,
            });
        }
    }
    operations
}

fn authenticated_operations() -> impl Iterator<Item = Operation> {
    operations().into_iter().filter(|operation| operation.permission.is_some())
}

fn required_permission(description: &Value) -> Option<String> {
    let schemes = description["security"].as_array()?;
    Some(schemes[0]["key"][0].as_str().unwrap_or(ANY_PERMISSION).to_owned())
}

impl Operation {
    /// Returns the body of a valid request for `session`.
    fn body(&self, session: &str) -> String {
        let update =
            json!({ "session_id": session, "delta_costs": { "indices": [3], "values": [0.5] } });
        match (self.method.as_str(), self.path.as_str()) {
            ("POST", "/api/v1/solve-stream" | "/api/v1/sessions") => poisson(4, "cg", json!({})),
            ("PUT", "/api/v1/sessions/{id}/system") => poisson(4, "cg", json!({})),
            ("PUT", "/api/v1/sessions/{id}/outputs") => json!({ "outputs": [] }).to_string(),
            ("POST", "/api/v1/sessions/{id}/solve") => {
                json!({ "vectors": [vec![1; 36]] }).to_string()
            }
            ("POST", "/api/v1/sessions/{id}/inputs") => json!({ "load": 2 }).to_string(),
            ("POST", "/api/v1/sessions/{id}/what-if") => json!({ "cases": [{}] }).to_string(),
            ("POST", "/api/v1/sessions/{id}/sensitivities") => json!({ "output": 0 }).to_string(),
            ("POST", "/api/v1/entries") => {
                json!({ "session_id": session, "entries": [1] }).to_string()
            }
            ("POST", "/api/v1/swarm/join") => {
                ALL_ROUTES_DOCUMENT["components"]["schemas"]["JoinRequest"]["examples"][0]
                    .to_string()
            }
            ("PATCH", "/api/v1/sessions/{id}/options") => {
                json!({ "alarm_dead_band": 1 }).to_string()
            }
            ("POST", "/api/v1/sessions/{id}/history") => {
                json!({ "system": { "matrix": [[2]], "vector": [1] } }).to_string()
            }
            ("POST", "/api/v1/sessions/{id}/stream") => "[0]".to_owned(),
            ("POST", "/api/v1/verify") => json!({ "session_id": session }).to_string(),
            ("POST", "/api/v1/swarm/costs" | "/api/v1/sessions/{id}/costs") => update.to_string(),
            _ => String::new(),
        }
    }

    /// Returns the path with a valid value for each of its parameters.
    fn concrete_path(&self, session: &str) -> String {
        self.path
            .replace("/pages/{path}", "/pages/start/main.js")
            .replace("/causes", "/causes?output=first")
            .replace("{id}", session)
            .replace("{node_id}", "meter-7")
            .replace("{name}", "prices")
            .replace("{path}", "index.js")
            .replace("{file}", "ieee118.json")
            .replace("{code}", "not-found")
    }

    fn is_socket(&self) -> bool {
        self.method == "GET" && ["/ws/solver", "/api/v1/solve-stream"].contains(&self.path.as_str())
    }

    fn targets_session(&self) -> bool {
        self.path.contains("{id}")
            || ["/api/v1/entries", "/api/v1/verify", "/api/v1/swarm/costs"]
                .contains(&self.path.as_str())
    }

    /// Gives a new `session` all that the operation needs to succeed, and returns its ID.
    fn prepare_session(&self, server: &AuthServer, owner: &ApiKey, session: String) -> String {
        if self.path.ends_with("/sensitivities") {
            let outputs = r#"{"outputs": [{"name": "first", "indices": [0], "values": [1]}]}"#;
            let line = format!("PUT /api/v1/sessions/{session}/outputs");
            assert_eq!(server.request(&line, Some(&owner.header()), outputs).status, 200);
        }
        if self.path.ends_with("/inputs") {
            let inputs = r#"{"add_inputs": [{"name": "load", "b": {"0": 1}}]}"#;
            let line = format!("POST /api/v1/sessions/{session}/costs");
            assert_eq!(server.request(&line, Some(&owner.header()), inputs).status, 200);
        }
        if self.path.ends_with("/{id}/agents/{node_id}") {
            let join = json!({ "session_id": session, "node_id": "meter-7" }).to_string();
            let joined = server.request("POST /api/v1/swarm/join", Some(&owner.header()), &join);
            assert_eq!(joined.status, 200);
        }
        session
    }

    fn send(&self, server: &AuthServer, session: &str, authorization: Option<&str>) -> Outcome {
        let path = self.concrete_path(session);
        if self.is_socket() {
            return send_handshake(server, &path, authorization);
        }

        let request_line = format!("{} {path}", self.method);
        if self.method == "HEAD" {
            return Outcome {
                status: server.head(&request_line, authorization),
                code: String::new(),
            };
        }

        let body = self.body(session);
        let response = if self.method == "POST" && self.path.ends_with("/history") {
            let mut headers = vec![("content-type", "application/x-ndjson")];
            headers.extend(authorization.map(|value| ("authorization", value)));
            request(server.inner.address, &request_line, &headers, body.as_bytes())
        } else {
            server.request(&request_line, authorization, &body)
        };
        let is_problem = response.header("content-type") == Some("application/problem+json");
        let status = response.status;
        let code = if is_problem { problem_code(&response.json()) } else { String::new() };
        Outcome { status, code }
    }

    #[track_caller]
    fn assert_response(
        &self,
        server: &AuthServer,
        session: &str,
        key: &ApiKey,
        expected: Expected,
    ) {
        let found = self.send(server, session, Some(&key.header()));
        let Self { method, path, .. } = self;
        assert!(
            self.is_as_expected(&found, expected),
            "{method} {path} for {session}: expected {expected:?}, found {found:?}"
        );
    }

    fn is_as_expected(&self, found: &Outcome, expected: Expected) -> bool {
        match expected {
            Expected::Success => self.has_passed_access_control(found),
            // A response to HEAD has no body, and thus no problem code.
            Expected::Problem { status, .. } if self.method == "HEAD" => found.status == status,
            Expected::Problem { status, code } => found.status == status && found.code == code,
        }
    }

    fn has_passed_access_control(&self, found: &Outcome) -> bool {
        if self.path.ends_with("/certificate") {
            // This server has no validators. Only a caller who may read the session gets that error.
            found.code == "not-certified"
        } else if self.method == "GET"
            && (self.path.ends_with("/history") || self.path.ends_with("/causes"))
        {
            // Nor has it a store.
            found.code == "not-in-history"
        } else if self.path.ends_with("/{name}/export") {
            // This server has no feeds.
            found.code == "not-found"
        } else if self.path.contains("/import") {
            // The request has no body. The tests of backups send real imports.
            found.status == 415
        } else {
            found.status < 400 && found.code.is_empty()
        }
    }
}

/// Sends a WebSocket handshake. Only the head of the response is read, so the problem code is
/// inferred from its challenge.
fn send_handshake(server: &AuthServer, path: &str, authorization: Option<&str>) -> Outcome {
    let header = authorization.map(|value| format!("authorization: {value}\r\n"));
    let (head, _) = upgrade(server.inner.address, path, &header.unwrap_or_default());

    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    let code = if !head.contains("www-authenticate: Bearer") {
        ""
    } else if head.contains("error=\"invalid_token\"") {
        "invalid-credentials"
    } else {
        "authentication-required"
    };
    Outcome { status, code: code.to_owned() }
}

/// Returns the key of `tenant` that has only `permission`.
fn key_with(tenant: &str, permission: &str) -> ApiKey {
    ApiKey::new(permission, tenant, permission)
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

/// Returns the credentials that every operation with authentication must reject.
fn invalid_cases(provider: &OpenIdProvider, valid_key: &ApiKey) -> Vec<Case> {
    let secret = &valid_key.secret;
    let mut cases = vec![
        Case::new("another scheme", "Basic YTpi".to_owned(), INVALID),
        Case::new("no key", "Bearer ".to_owned(), INVALID),
        Case::new("two keys", format!("Bearer {secret} {secret}"), INVALID),
        Case::new("an unknown key", format!("Bearer {secret}x"), INVALID),
    ];
    for (description, token) in invalid_tokens(provider) {
        cases.push(Case::new(description, format!("Bearer {token}"), INVALID));
    }
    cases
}

/// Returns the rows of the table for `operation`, in the order in which they must be sent. The
/// session and `token` belong to the tenant `grid`. The token has every permission but `admin`.
fn cases_for(operation: &Operation, invalid: &[Case], token: &str) -> Vec<Case> {
    let Some(required) = operation.permission.as_deref() else {
        return vec![
            Case::anonymous(Expected::Success),
            Case::new("an unknown key", "Bearer x".to_owned(), Expected::Success),
        ];
    };

    let is_health_check = operation.path.ends_with("/health");
    let without_credentials = if is_health_check { Expected::Success } else { UNAUTHENTICATED };
    let mut cases = vec![Case::anonymous(without_credentials)];
    cases.extend_from_slice(invalid);

    if required != ANY_PERMISSION {
        let insufficient = if required == "read" { "change" } else { "read" };
        let key = key_with("grid", insufficient);
        cases.push(Case::new("an insufficient permission", key.header(), FORBIDDEN));
    }

    let sufficient = if required == ANY_PERMISSION { "metrics" } else { required };
    // An administrator can access the sessions of all tenants.
    let is_hidden = operation.targets_session() && required != "admin";
    let for_other_tenant = if is_hidden { HIDDEN } else { Expected::Success };
    let foreign_key = key_with("heat", sufficient);
    cases.push(Case::new("another tenant's key", foreign_key.header(), for_other_tenant));

    // This request may delete the session, in which case the token cannot be checked.
    cases.push(Case::new("a key", key_with("grid", sufficient).header(), Expected::Success));
    if operation.method != "DELETE" && required != "admin" {
        cases.push(Case::new("a token", format!("Bearer {token}"), Expected::Success));
    }
    cases
}

/// Starts a server that accepts `owner`, a key for each permission of the tenants `grid` and `heat`,
/// and the provider's tokens.
fn start_server(provider: &OpenIdProvider, owner: &ApiKey) -> AuthServer {
    let grid = PERMISSIONS.map(|permission| key_with("grid", permission));
    let heat = PERMISSIONS.map(|permission| key_with("heat", permission));
    let keys: Vec<&ApiKey> = [owner].into_iter().chain(&grid).chain(&heat).collect();

    let issuer = &provider.issuer;
    let extra_config = format!(
        "issuers: [{{issuer: \"{issuer}\", audience: weir, tenant: grid, permissions: [read, change, solve, metrics]}}]\n{UNLIMITED}"
    );
    AuthServer::start(&keys, &extra_config)
}

#[test]
fn every_operation_enforces_the_credential_table() {
    let provider = OpenIdProvider::start();
    let owner = ApiKey::new("owner", "grid", "solve, change");
    let server = start_server(&provider, &owner);
    let algorithm = Some(Algorithm::Rs256);
    let scope = Some("weir:change weir:solve weir:metrics");
    let token = provider.token(&TokenRequest { algorithm, scope, ..TokenRequest::default() });
    let invalid = invalid_cases(&provider, &owner);

    let mut failures = vec![];
    for operation in operations() {
        let session = operation.prepare_session(&server, &owner, server.open(&owner));
        for Case { description, authorization, expected } in cases_for(&operation, &invalid, &token)
        {
            let found = operation.send(&server, &session, authorization.as_deref());
            if !operation.is_as_expected(&found, expected) {
                let Operation { method, path, .. } = &operation;
                failures.push(format!(
                    "{method} {path} with {description}: expected {expected:?}, found {found:?}"
                ));
            }
        }
    }

    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn key_for_reports_can_only_join_and_connect() {
    let owner = ApiKey::new("owner", "grid", "solve, change");
    let meter = key_with("grid", "report");
    let server = AuthServer::start(&[&owner, &meter], UNLIMITED);

    for operation in authenticated_operations() {
        let is_open = operation.permission.as_deref() == Some(ANY_PERMISSION);
        let is_allowed = is_open || operation.path == "/api/v1/swarm/join";
        let expected = if is_allowed { Expected::Success } else { FORBIDDEN };

        let session = operation.prepare_session(&server, &owner, server.open(&owner));
        operation.assert_response(&server, &session, &meter, expected);
    }
}

#[test]
fn key_for_one_session_reaches_no_other_and_nothing_that_they_share() {
    let owner = ApiKey::new("owner", "grid", "solve, change");
    let limited = ApiKey::new("limited", "grid", "solve, change").limited_to("own");
    let server = AuthServer::start(&[&owner, &limited], UNLIMITED);
    let as_owner = |line: &str, body: &str| server.request(line, Some(&owner.header()), body);
    let status = |name: &str| as_owner(&format!("GET /api/v1/sessions/{name}"), "").json();

    for operation in authenticated_operations() {
        for field in ["session_id", "internal_id"] {
            let [own, other] = ["own", "other"].map(|name| {
                as_owner(&format!("DELETE /api/v1/sessions/{name}"), "");
                let system = poisson(6, "hybrid", json!({ "live": true, "session_id": name }));
                assert_eq!(as_owner("POST /api/v1/sessions", &system).status, 201);
                operation.prepare_session(&server, &owner, name.to_owned());
                status(name)
            });

            let [for_own, for_other] = expected_for_limited_key(&operation);
            operation.assert_response(&server, other[field].as_str().unwrap(), &limited, for_other);
            operation.assert_response(&server, own[field].as_str().unwrap(), &limited, for_own);
            assert_eq!(status("other")["system_version"], other["system_version"]);
        }
    }
}

/// Returns the responses to a key with `solve` and `change`, for its session and for another one. A new
/// route that names no session is expected to reject the key, unless it is listed here.
fn expected_for_limited_key(operation: &Operation) -> [Expected; 2] {
    // The lists are filtered, and an import is checked once its body has been read.
    const ALLOWED: [(&str, &str); 3] =
        [("GET", "/api/v1/sessions"), ("GET", "/api/v1/status"), ("POST", "/api/v1/import")];

    match operation.permission.as_deref() {
        None | Some(ANY_PERMISSION) => [Expected::Success; 2],
        Some("admin" | "metrics") => [FORBIDDEN; 2],
        Some(_) if operation.targets_session() => [Expected::Success, HIDDEN],
        Some(_) if ALLOWED.contains(&(operation.method.as_str(), operation.path.as_str())) => {
            [Expected::Success; 2]
        }
        Some(_) => [FORBIDDEN; 2],
    }
}
