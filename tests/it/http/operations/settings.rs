//! Settings of `weir serve` that would have no effect.

use serde_json::json;

use crate::support::deploy::weir;
use crate::support::http::backup::update;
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
fn other_unknown_variable_is_logged_without_its_value() {
    let unknown = ["WEIR_VERSION", "WEIR_PORT", "WEIR_STORE_DIR"].map(|name| (name, "hunter2"));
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
