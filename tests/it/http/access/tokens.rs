//! Tests of signed and opaque tokens from a certified OpenID provider, including key rotation and
//! revocation.

use serde_json::json;

use crate::http::access::{ApiKey, AuthServer, UNLIMITED, problem_code};
use crate::http::openid_provider::{
    Algorithm, KeyRotation, OpenIdProvider, RequestCounts, Signature, TokenRequest,
};

/// Starts a server that verifies the provider's signed tokens and introspects all other tokens.
fn start_server(provider: &OpenIdProvider) -> AuthServer {
    let (issuer, introspection) = (&provider.issuer, provider.introspection_url());
    let extra_config = format!(
        "issuers: [{{issuer: \"{issuer}\", audience: weir, tenant_claim: tenant, permissions: [read, solve]}}]
introspection: {{url: \"{introspection}\", client_id: weir, client_secret: secret, tenant: grid, permissions: [read]}}
{UNLIMITED}"
    );
    AuthServer::start(&[&ApiKey::new("operator", "grid", "solve")], &extra_config)
}

fn status(server: &AuthServer, token: &str) -> u16 {
    server.request("GET /api/v1/status", Some(&format!("Bearer {token}")), "").status
}

fn signed_token(provider: &OpenIdProvider, algorithm: Algorithm) -> String {
    let (algorithm, tenant) = (Some(algorithm), Some("grid"));
    provider.token(&TokenRequest { algorithm, tenant, ..TokenRequest::default() })
}

#[test]
fn signed_tokens_are_accepted_across_key_rotation() {
    let provider = OpenIdProvider::start();
    let server = start_server(&provider);
    let before = Algorithm::ALL.map(|algorithm| signed_token(&provider, algorithm));
    for token in &before {
        assert_eq!(status(&server, token), 200);
    }
    assert_eq!(
        provider.request_counts(),
        RequestCounts { discovery: 1, jwks: 1, introspection: 0 }
    );
    provider.rotate_keys(KeyRotation { retain_old_keys: true, include_alg: false });
    for algorithm in Algorithm::ALL {
        assert_eq!(status(&server, &signed_token(&provider, algorithm)), 200, "{algorithm:?}");
    }
    // The old tokens are still valid, and the new keys were fetched only once.
    for token in &before {
        assert_eq!(status(&server, token), 200);
    }
    assert_eq!(provider.request_counts().jwks, 2);
    // Unknown key IDs must not each trigger a JWKS request.
    for index in 0..50 {
        let good = Signature::Valid(Algorithm::Es256);
        let token = provider.forge(good, &json!({ "kid": format!("none-{index}") }), &json!({}));
        assert_eq!(status(&server, &token), 401);
    }
    assert!(provider.request_counts().jwks <= 6, "{:?}", provider.request_counts());
}

#[test]
fn opaque_token_is_introspected_once() {
    let provider = OpenIdProvider::start();
    let server = start_server(&provider);
    let token = provider.token(&TokenRequest::default());
    provider.hold_responses();
    std::thread::scope(|scope| {
        let requests =
            (0..20).map(|_| scope.spawn(|| (0..50).all(|_| status(&server, &token) == 200)));
        let requests: Vec<_> = requests.collect();
        provider.release_responses();
        requests.into_iter().for_each(|requests| assert!(requests.join().unwrap()));
    });
    assert_eq!(provider.request_counts().introspection, 1);
}

#[test]
fn permissions_and_tenant_come_from_token_claims() {
    let provider = OpenIdProvider::start();
    let server = start_server(&provider);
    let session = server.open(&ApiKey::new("operator", "grid", "solve"));
    let send = |request_line: String, tenant: Option<&str>, scope: Option<&str>| {
        let algorithm = Some(Algorithm::EdDsa);
        let token =
            provider.token(&TokenRequest { algorithm, tenant, scope, ..TokenRequest::default() });
        let response = server.request(&request_line, Some(&format!("Bearer {token}")), "");
        if response.status < 300 { String::new() } else { problem_code(&response.json()) }
    };
    let (read, delete) =
        (format!("GET /api/v1/sessions/{session}"), format!("DELETE /api/v1/sessions/{session}"));
    assert_eq!(send(read.clone(), Some("heat"), None), "unknown-session");
    assert_eq!(send(read.clone(), None, None), "invalid-credentials");
    assert_eq!(send(delete.clone(), Some("grid"), Some("weir:read")), "insufficient-permissions");
    assert_eq!(send(read.clone(), Some("grid"), Some("weir:read weir:admin")), "");
    // A token's scope cannot grant a permission that `access.yaml` does not give its issuer.
    let costs = format!("POST /api/v1/sessions/{session}/costs");
    assert_eq!(send(costs, Some("grid"), Some("weir:change")), "insufficient-permissions");
    assert_eq!(send(delete, Some("grid"), None), "");
}

#[test]
fn token_expiry_ends_stream_and_revoked_token_is_rejected() {
    let provider = OpenIdProvider::start();
    let server = start_server(&provider);
    let session = server.open(&ApiKey::new("operator", "grid", "solve"));
    let short_lived = provider.token(&TokenRequest { lifetime_s: 2, ..TokenRequest::default() });
    let request_line = format!("GET /api/v1/sessions/{session}/stream");
    let frames = server.request(&request_line, Some(&format!("Bearer {short_lived}")), "").frames();
    assert_eq!(frames.last().unwrap()["reason"], "access_ended");
    assert_eq!(status(&server, &short_lived), 401);
    let revoked = provider.token(&TokenRequest::default());
    provider.revoke(&revoked);
    assert_eq!(status(&server, &revoked), 401);
}

#[test]
fn only_invalid_tokens_use_the_quota_of_the_address() {
    let provider = OpenIdProvider::start();
    let config = format!(
        "issuers: [{{issuer: \"{}\", audience: weir, permissions: [read]}}]
limits: {{address: {{requests: 2/1h}}}}",
        provider.issuer
    );
    let server = AuthServer::start(&[], &config);
    for _ in 0..5 {
        assert_eq!(status(&server, &signed_token(&provider, Algorithm::EdDsa)), 200);
    }
    assert_eq!(["a", "b", "c"].map(|token| status(&server, token)), [401, 401, 429]);
}
