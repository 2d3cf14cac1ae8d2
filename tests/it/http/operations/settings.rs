//! Settings of `weir serve` that would have no effect.

use serde_json::json;

use crate::support::deploy::weir;
use crate::support::http::backup::update;
use crate::support::http::client::request;
use crate::support::http::monitoring::open;
use crate::support::http::process::Process;

/// Starts a server that stops at once, and returns its exit code and its log.
fn serve(flags: &[&str], variables: &[(&str, &str)]) -> (i32, String) {
    let mut command = weir();
    command.args(["serve", "--port", "0", "--store", "none", "--parent", "0"]).args(flags);
    let output = command.envs(variables.iter().copied()).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn durability_interval_selects_interval_mode() {
    let modes: [(&[&str], &str); 3] = [
        (&[], "durable"),
        (&["--durability", "interval"], "pending"),
        (&["--durability-interval", "1m"], "pending"),
    ];
    for (flags, expected) in modes {
        let store = tempfile::tempdir().unwrap();
        let server =
            Process::start(&[&["--store", store.path().to_str().unwrap()], flags].concat());
        open(server.address, "meter");
        let costs = json!({"session_id": "meter", "set_costs": {"indices": [0], "values": [2]}});
        assert_eq!(update(server.address, &costs)["durability"], expected, "{flags:?}");
    }
}

#[test]
fn durability_interval_is_rejected_in_sync_mode() {
    let (code, log) = serve(&["--durability", "sync"], &[("WEIR_DURABILITY_INTERVAL", "1s")]);
    assert!(code == 2 && log.contains("--durability interval"), "{log}");
}

#[test]
fn unknown_limit_is_rejected() {
    let (code, log) = serve(&[], &[("WEIR_MAX_PERSISTENT_SESSIONS", "5")]);
    assert!(code == 2 && log.contains("WEIR_MAX_PERSISTENT_SESSIONS"), "{log}");
    let (code, log) = serve(&[], &[("WEIR_MAX_SESIONS", "5")]);
    assert!(code == 2 && log.contains("WEIR_MAX_SESSIONS"), "{log}");
}

#[test]
fn misspelled_variable_is_rejected_without_its_value() {
    for (name, intended) in [
        ("WEIR_KEYS", "WEIR_KEY?"),
        ("WEIR_API_KEY", "WEIR_KEY?"),
        ("WEIR_APIKEY", "WEIR_KEY?"),
        ("WEIR_TOKEN", "WEIR_KEY?"),
        ("WEIR_AUTH_TOKEN", "WEIR_KEY?"),
        ("WEIR_ACESS", "WEIR_ACCESS?"),
        ("WEIR_AGENT", "WEIR_AGENTS?"),
        ("WEIR_AGENTS_FILE", "WEIR_AGENTS?"),
        ("WEIR_STORE_URL", "WEIR_STORE?"),
    ] {
        let (code, log) = serve(&[], &[(name, "hunter2")]);
        assert!(code == 2 && log.contains(intended) && !log.contains("hunter2"), "{log}");
    }
}

#[test]
fn key_that_would_leave_authentication_off_is_rejected() {
    let key = ("WEIR_KEY", "0123456789abcdef0123456789abcdef");
    assert_eq!(serve(&[], &[key]).0, 0);
    assert_eq!(serve(&[], &[key, ("WEIR_NO_AUTH", "false")]).0, 0);
    for (code, log) in [
        serve(&[], &[("WEIR_KEY", "")]),
        serve(&["--no-auth"], &[key]),
        serve(&[], &[key, ("WEIR_NO_AUTH", "true")]),
    ] {
        assert!(code == 2 && log.contains("WEIR_KEY") && !log.contains(key.1), "{log}");
    }
}

#[test]
fn only_a_missing_access_file_suggests_creating_a_key() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("access.yaml");
    let suggests_a_key = || {
        let (code, log) = serve(&["--access", file.to_str().unwrap()], &[]);
        assert_eq!(code, 2, "{log}");
        log.contains("no API key yet")
    };
    assert!(suggests_a_key());
    std::fs::write(&file, "issuers: [").unwrap();
    assert!(!suggests_a_key());
}

#[test]
fn cors_origin_is_normalized_or_rejected() {
    let origins = "http://localhost:5173/,HTTPS://Site.Example:443";
    let server = Process::start(&["--store", "none", "--cors-origin", origins]);
    for (origin, status) in [
        ("http://localhost:5173", 200),
        ("https://site.example", 200),
        ("http://site.example", 403),
    ] {
        let response = request(server.address, "GET /api/v1/sessions", &[("origin", origin)], b"");
        assert_eq!(response.status, status, "{origin}");
    }

    for origin in ["localhost:5173", "https://site.example/app", "https://*.example", "http://"] {
        let (code, log) = serve(&["--cors-origin", origin], &[]);
        assert!(code == 2 && log.contains("--cors-origin"), "{origin}: {log}");
    }
}

#[test]
fn other_unknown_variable_is_logged_without_its_value() {
    let unknown = ["WEIR_VERSION", "WEIR_PORT", "WEIR_STORE_DIR", "WEIR_REDIS_PASSWORD"]
        .map(|name| (name, "hunter2"));
    // A script may have derived this setting from its own `WEIR_STORE_DIR`.
    let (code, log) = serve(&[], &[&unknown[..], &[("WEIR_STORE", "none")]].concat());
    assert_eq!(code, 0, "{log}");
    assert!(unknown.iter().all(|(name, _)| log.contains(name)), "{log}");
    assert!(!log.contains("hunter2"), "{log}");
}

#[test]
fn monitoring_password_is_accepted_only_from_the_environment() {
    let collector = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://me:hunter2@{}", collector.local_addr().unwrap());
    for (flag, name) in [
        ("--alertmanager", "WEIR_ALERTMANAGER"),
        ("--otlp-endpoint", "OTEL_EXPORTER_OTLP_ENDPOINT"),
    ] {
        let (code, log) = serve(&[flag, &url], &[]);
        assert!(code == 2 && log.contains(name) && !log.contains("hunter2"), "{log}");
        let (code, log) = serve(&[], &[(name, &url)]);
        assert_eq!(code, 0, "{log}");
    }
}

#[test]
fn variables_of_kubernetes_and_of_the_clients_are_accepted() {
    let names = [
        "WEIR_SERVICE_HOST",
        "WEIR_SERVICE_PORT_HTTP",
        "WEIR_PORT",
        "WEIR_PORT_3000_TCP_ADDR",
        "WEIR_MAX_FLOW_SERVICE_HOST",
        "WEIR_MAX_FLOW_PORT",
        "WEIR_URL",
        "WEIR_CACHE",
        "WEIR_PATCH",
        "WEIR_BIN",
        "WEIR_MAX_SESSIONS",
    ];
    let (code, log) = serve(&[], &names.map(|name| (name, "1")));
    assert!(code == 0 && !log.contains("WEIR_"), "{log}");
}
