//! Tests of what an entry of the access file grants to the claims of a token.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use weir_policy::access::{Caller, Permission, Tenant};
use weir_protocol::access_file::{AccessFileError, AccessSettings};

const NAMES: [&str; 6] = ["read", "report", "change", "solve", "metrics", "admin"];

/// Parses an access file with one entry of `issuer` for each set of `fields`.
fn parse(issuer: &str, fields: &[&str]) -> Result<AccessSettings, AccessFileError> {
    let entry = |fields| format!("- {{issuer: '{issuer}', audience: weir, {fields}}}\n");
    AccessSettings::from_yaml(&format!("issuers:\n{}", String::from_iter(fields.iter().map(entry))))
}

fn caller(fields: &str, claims: &Value) -> Result<Caller, String> {
    parse("https://login.example", &[fields]).unwrap().issuers[0].grant.caller(claims)
}

/// Returns the path of the value for which an access file is rejected.
fn invalid_path(issuer: &str, fields: &[&str]) -> String {
    match parse(issuer, fields) {
        Err(AccessFileError::InvalidValue { path, .. }) => path,
        other => panic!("{fields:?}: {other:?}"),
    }
}

/// Returns whether `names` grant `name`, by the manual's table of permissions.
fn grants(names: &[&str], name: &str) -> bool {
    names.contains(&name)
        || names.contains(&"admin")
        || (name == "read" && names.contains(&"solve"))
        || (name == "report" && names.contains(&"change"))
}

fn subset<'n>(names: &[&'n str], random: &mut ChaCha8Rng) -> Vec<&'n str> {
    names.iter().copied().filter(|_| random.random_bool(0.25)).collect()
}

#[test]
fn token_gets_only_what_its_entry_its_scopes_and_its_roles_grant() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let prefixed = |names: &[&str]| Vec::from_iter(names.iter().map(|name| format!("weir:{name}")));

    for round in 0..1_000 {
        let mut allowed = subset(&NAMES, &mut random);
        allowed.push(NAMES[round % NAMES.len()]);
        let defaults = subset(&allowed, &mut random);
        let scopes = subset(&NAMES, &mut random);
        let roles = subset(&NAMES, &mut random);

        let mut claims = json!({
            "sub": "a",
            "roles": ["admin", "not weir:admin"],
            "resource_access": { "other": { "roles": ["weir:admin"] } },
        });
        match random.random_range(0..2) {
            0 => claims["scope"] = json!(format!("openid {}", prefixed(&scopes).join(" "))),
            _ => claims["scp"] = json!(prefixed(&scopes)),
        }
        let role_claim = match random.random_range(0..4) {
            0 => &mut claims["roles"],
            1 => &mut claims["permissions"],
            2 => &mut claims["realm_access"]["roles"],
            _ => &mut claims["resource_access"]["weir"]["roles"],
        };
        *role_claim = json!(prefixed(&roles));

        let entry = format!("permissions: {allowed:?}, default_permissions: {defaults:?}");
        let caller = caller(&entry, &claims).unwrap();
        for name in NAMES {
            let is_named = match (&scopes[..], &roles[..]) {
                ([], []) => grants(&defaults, name),
                (named, []) | ([], named) => grants(named, name),
                _ => grants(&scopes, name) && grants(&roles, name),
            };
            let is_granted = caller.has_permission(Permission::from_name(name).unwrap());
            assert_eq!(is_granted, is_named && grants(&allowed, name), "{name}: {entry}, {claims}");
        }
    }
}

#[test]
fn misspelled_permission_does_not_get_the_defaults() {
    let entry = "permissions: [solve], default_permissions: [solve]";
    let claims = json!({ "sub": "a", "scope": "weir:raed" });
    assert!(caller(entry, &claims).unwrap().permissions.is_empty());
}

#[test]
fn every_required_claim_needs_one_of_its_values() {
    for (required, mut claims, is_accepted) in [
        ("azp: app", json!({ "azp": "app" }), true),
        ("azp: app", json!({ "azp": "app two" }), false),
        ("azp: app", json!({}), false),
        ("azp: [one, app]", json!({ "azp": "app" }), true),
        ("azp: app, hd: grid", json!({ "azp": "app", "hd": "heat" }), false),
        ("groups: grid", json!({ "groups": ["heat", "grid"] }), true),
        ("scope: api", json!({ "scope": "openid api" }), true),
        ("email_verified: true", json!({ "email_verified": true }), true),
        ("email_verified: true", json!({ "email_verified": false }), false),
        ("realm_access.roles: staff", json!({ "realm_access": { "roles": ["staff"] } }), true),
        ("'https://a.example/org': grid", json!({ "https://a.example/org": "grid" }), true),
    ] {
        claims["sub"] = json!("a");
        let entry = format!("permissions: [read], required_claims: {{{required}}}");
        assert_eq!(caller(&entry, &claims).is_ok(), is_accepted, "{required}, {claims}");
    }
}

#[test]
fn token_needs_a_subject_and_its_tenant_claim() {
    let entry = "permissions: [read], tenant_claim: org";
    let tenant = |claims| caller(entry, &claims).ok().map(|caller| caller.tenant);

    assert_eq!(tenant(json!({ "sub": "a", "org": "heat" })), Some(Tenant::new("heat")));
    assert_eq!(tenant(json!({ "sub": "a", "org": 42 })), Some(Tenant::new("42")));
    assert_eq!(tenant(json!({ "sub": "a", "org": 1e30 })), None);
    assert!(caller(entry, &json!({ "sub": "a", "org": ["heat"] })).unwrap_err().contains("array"));
    assert_eq!(tenant(json!({ "sub": "a" })), None);
    assert_eq!(tenant(json!({ "org": "heat" })), None);
    assert_eq!(tenant(json!({ "sub": "a".repeat(256), "org": "heat" })), None);
}

#[test]
fn token_is_limited_to_the_sessions_of_its_entry_or_its_claim() {
    let sessions = |fields: &str, value: Value| {
        let claims = json!({ "sub": "a", "plant": { "sessions": value } });
        let caller = caller(&format!("permissions: [read], {fields}"), &claims);
        caller.ok().map(|caller| json!(caller.session_names))
    };
    assert_eq!(sessions("", json!("city")), Some(Value::Null));
    assert_eq!(sessions("sessions: [mill]", json!("city")), Some(json!(["mill"])));

    let from_claim = |value| sessions("sessions_claim: plant.sessions", value);
    assert_eq!(from_claim(json!("city")), Some(json!(["city"])));
    assert_eq!(from_claim(json!(["mill", "city"])), Some(json!(["city", "mill"])));
    for invalid in [Value::Null, json!([]), json!(""), json!("*"), json!(["city", 7])] {
        assert_eq!(from_claim(invalid), None);
    }
    assert_eq!(sessions("sessions_claim: absent", json!("city")), None);
}

#[test]
fn entry_that_cannot_mean_what_it_says_is_rejected() {
    let issuer = "https://login.example";
    for (fields, path) in [
        ("tenant: ", "tenant"),
        ("tenant_claim: ", "tenant_claim"),
        ("sessions: ", "sessions"),
        ("sessions_claim: ", "sessions_claim"),
        ("default_permissions: [solve]", "default_permissions"),
        ("required_claims: {sub: []}", "required_claims.sub"),
        ("required_claims: {sub: null}", "required_claims.sub"),
        ("required_claims: {sub: 111260650121245072906}", "required_claims.sub"),
    ] {
        let found = invalid_path(issuer, &[&format!("permissions: [read], {fields}")]);
        assert_eq!(found, format!("issuers[0].{path}"));
    }

    let server_wide = "permissions: [read, metrics], sessions_claim: sessions";
    assert_eq!(invalid_path(issuer, &[server_wide]), "issuers[0].permissions");
    let twice = "permissions: [read], sessions: [city], sessions_claim: sessions";
    assert_eq!(invalid_path(issuer, &[twice]), "issuers[0]");

    let narrow = "permissions: [solve], required_claims: {sub: a}";
    let wide = "permissions: [read], required_claims: {sub: [a, b]}";
    assert!(parse(issuer, &[narrow, wide]).is_ok());
    assert_eq!(invalid_path(issuer, &[wide, narrow]), "issuers[1].audience");

    let open_to_all = ["permissions: [read], default_permissions: [read]"];
    let found = invalid_path("https://accounts.google.com", &open_to_all);
    assert_eq!(found, "issuers[0].required_claims");
}
