//! Tokens of a certified OpenID provider: signed and opaque, through a change of its keys and a revocation.

use serde_json::json;

use crate::http::access::{Guarded, Key, UNLIMITED, code_of};
use crate::http::openid_provider::{
    Algorithm, Counts, KeyChange, OpenIdProvider, Signature, TokenRequest,
};

/// A server that takes the signed tokens of a provider, and asks it about others.
fn guarded(provider: &OpenIdProvider) -> Guarded {
    let (issuer, introspection) = (&provider.issuer, provider.introspection());
    let rest = format!(
        "issuers: [{{issuer: \"{issuer}\", audience: weir, tenant_claim: tenant, permissions: [read, solve]}}]
introspection: {{url: \"{introspection}\", client_id: weir, client_secret: secret, tenant: grid, permissions: [read]}}
{UNLIMITED}"
    );
    Guarded::start(&[&Key::new("anna", "grid", "solve")], &rest)
}

fn status(guarded: &Guarded, token: &str) -> u16 {
    guarded.ask("GET /api/v1/status", Some(&format!("Bearer {token}")), "").status
}

fn signed(provider: &OpenIdProvider, algorithm: Algorithm) -> String {
    let (algorithm, tenant) = (Some(algorithm), Some("grid"));
    provider.token(&TokenRequest { algorithm, tenant, ..TokenRequest::default() })
}

#[test]
fn signed_tokens_are_taken_through_a_change_of_keys() {
    let provider = OpenIdProvider::start();
    let guarded = guarded(&provider);
    let before = Algorithm::ALL.map(|algorithm| signed(&provider, algorithm));
    for token in &before {
        assert_eq!(status(&guarded, token), 200);
    }
    assert_eq!(provider.counts(), Counts { discovery: 1, jwks: 1, introspection: 0 });
    provider.change_keys(KeyChange { keeps_old: true, names_algorithms: false });
    for algorithm in Algorithm::ALL {
        assert_eq!(status(&guarded, &signed(&provider, algorithm)), 200, "{algorithm:?}");
    }
    // Those before are still good, and the new keys were asked for once.
    for token in &before {
        assert_eq!(status(&guarded, token), 200);
    }
    assert_eq!(provider.counts().jwks, 2);
    // Names of keys that nobody has make no traffic.
    for at in 0..50 {
        let good = Signature::Good(Algorithm::Es256);
        let token = provider.forge(good, &json!({ "kid": format!("none-{at}") }), &json!({}));
        assert_eq!(status(&guarded, &token), 401);
    }
    assert!(provider.counts().jwks <= 6, "{:?}", provider.counts());
}

#[test]
fn an_opaque_token_is_asked_about_once_however_many_show_it() {
    let provider = OpenIdProvider::start();
    let guarded = guarded(&provider);
    let token = provider.token(&TokenRequest::default());
    provider.hold();
    std::thread::scope(|scope| {
        let asked =
            (0..20).map(|_| scope.spawn(|| (0..50).all(|_| status(&guarded, &token) == 200)));
        let asked: Vec<_> = asked.collect();
        provider.release();
        asked.into_iter().for_each(|asked| assert!(asked.join().unwrap()));
    });
    assert_eq!(provider.counts().introspection, 1);
}

#[test]
fn rights_and_tenants_are_those_that_a_token_names() {
    let provider = OpenIdProvider::start();
    let guarded = guarded(&provider);
    let session = guarded.open(&Key::new("anna", "grid", "solve"));
    let ask = |line: String, tenant: Option<&str>, scope: Option<&str>| {
        let algorithm = Some(Algorithm::EdDsa);
        let token =
            provider.token(&TokenRequest { algorithm, tenant, scope, ..TokenRequest::default() });
        let answer = guarded.ask(&line, Some(&format!("Bearer {token}")), "");
        if answer.status < 300 { String::new() } else { code_of(&answer.json()) }
    };
    let (read, end) =
        (format!("GET /api/v1/sessions/{session}"), format!("DELETE /api/v1/sessions/{session}"));
    assert_eq!(ask(read.clone(), Some("heat"), None), "unknown-session");
    assert_eq!(ask(read.clone(), None, None), "invalid-credentials");
    assert_eq!(ask(end.clone(), Some("grid"), Some("weir:read")), "insufficient-permissions");
    assert_eq!(ask(read.clone(), Some("grid"), Some("weir:read weir:admin")), "");
    // The file does not give it, whatever the token says.
    let costs = format!("POST /api/v1/sessions/{session}/costs");
    assert_eq!(ask(costs, Some("grid"), Some("weir:change")), "insufficient-permissions");
    assert_eq!(ask(end, Some("grid"), None), "");
}

#[test]
fn a_stream_ends_with_its_token_and_a_revoked_one_is_refused() {
    let provider = OpenIdProvider::start();
    let guarded = guarded(&provider);
    let session = guarded.open(&Key::new("anna", "grid", "solve"));
    let brief = provider.token(&TokenRequest { lifetime_s: 2, ..TokenRequest::default() });
    let line = format!("GET /api/v1/sessions/{session}/stream");
    let frames = guarded.ask(&line, Some(&format!("Bearer {brief}")), "").frames();
    assert_eq!(frames.last().unwrap()["reason"], "access_ended");
    assert_eq!(status(&guarded, &brief), 401);
    let revoked = provider.token(&TokenRequest::default());
    provider.revoke(&revoked);
    assert_eq!(status(&guarded, &revoked), 401);
}
