//! Tests of rate limits behind nginx.

use std::io::Write;
use std::process::{Command, Stdio};

use crate::http::nginx::Nginx;
use crate::support::http::access::{ApiKey, AuthServer};

/// Clients can put any value in `X-Forwarded-For`.
#[test]
fn rate_limit_behind_proxy_ignores_spoofed_forwarded_for() {
    let dashboard = ApiKey::new("dashboard", "grid", "read");
    let extra_config = "limits: {user: {requests: off}, address: {requests: 100/24h}}";
    let server = AuthServer::behind_proxies(&["127.0.0.1"], &[&dashboard], extra_config);
    let nginx = Nginx::start(server.inner.address);

    let requests = (0..1_000).map(|index| {
        format!(
            "url = http://{}/api/v1/status\n\
             header = \"x-forwarded-for: 10.{}.{}.7\"\noutput = /dev/null\nsilent\n\
             interface = 127.0.0.2\nwrite-out = \"%{{http_code}}\\n\"\n",
            nginx.address,
            index / 250,
            index % 250
        )
    });
    let script = requests.collect::<Vec<_>>().join("next\n");

    let mut curl = Command::new("curl")
        .args(["--config", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    curl.stdin.take().unwrap().write_all(script.as_bytes()).unwrap();
    let responses = String::from_utf8(curl.wait_with_output().unwrap().stdout).unwrap();

    let count = |status: &str| responses.lines().filter(|line| *line == status).count();
    assert_eq!((count("401"), count("429")), (100, 900), "{responses}");

    // Other addresses are unaffected.
    let status = "GET /api/v1/status";
    assert_eq!(server.request(status, None, "").status, 401);
}
