//! Tests of HTTPS with real clients.

use std::fs;
use std::io::{BufRead, Write};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::Signal;
use serde_json::{Value, json};
use weir_solver::gallery::poisson_2d;

use crate::http::browser::{check_restart, run_in_browser};
use crate::support::http::client::{get, post_json};
use crate::support::http::curl::curl;
use crate::support::http::process::Process;
use crate::support::http::systems::{SPEC_EXAMPLE, poisson};
use crate::support::http::tls::{Certificate, start, tunnel};
use crate::support::redis::Redis;

const JSON: &str = "content-type: application/json";

/// The methods that run OpenSSL or curl.
impl Certificate {
    /// Returns a new certificate that expires in two days.
    pub(crate) fn generate() -> Self {
        let certificate = Self::first();
        certificate.renew();
        certificate
    }

    /// Replaces the certificate and key with a new pair. The two files briefly do not match.
    fn renew(&self) {
        self.renew_for_days(2);
    }

    pub(crate) fn renew_for_days(&self, days: u32) {
        let output = Command::new("openssl")
            .args("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes".split(' '))
            .args(["-days", &days.to_string()])
            .args(["-subj", "/CN=weir", "-addext", "subjectAltName=IP:127.0.0.1"])
            .args(["-addext", "basicConstraints=critical,CA:FALSE"])
            .args(["-keyout".as_ref(), self.key.as_os_str()])
            .args(["-out".as_ref(), self.path.as_os_str()])
            .output()
            .expect("openssl should be installed");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    /// Runs curl, trusting only this certificate.
    pub(crate) fn curl(&self, args: &[&str]) -> String {
        curl(&[&["--cacert", self.path.to_str().unwrap()], args].concat())
    }
}

#[test]
fn curl_reuses_connection_with_every_http_and_tls_version() {
    let certificate = Certificate::generate();
    let server = start(&certificate, |_, _| {});
    let solve = server.url("/api/v1/solve-stream");
    let open = server.url("/api/v1/sessions");

    for (flags, version) in [
        (["--http1.1", "--tlsv1.3"], "1.1"),
        (["--http1.1", "--tls-max=1.2"], "1.1"),
        (["--http2", "--tlsv1.3"], "2"),
        (["--http2", "--tls-max=1.2"], "2"),
    ] {
        let flags: Vec<&str> = flags.iter().flat_map(|flag| flag.split('=')).collect();
        let common_args =
            ["-w", "%{http_version} %{num_connects}\n", "-H", JSON, "-d", SPEC_EXAMPLE];
        let streams = [&common_args[..], &flags, &[&solve, &solve]].concat();
        let text = certificate.curl(&streams);
        let summaries: Vec<&str> = text.lines().filter(|line| !line.starts_with('{')).collect();
        assert_eq!(summaries, [format!("{version} 1"), format!("{version} 0")], "{text}");
        assert_eq!(text.matches(r#""reason":"converged""#).count(), 2, "{text}");

        let opened =
            [&flags[..], &["-H", "accept: text/plain", "-H", JSON, "-d", SPEC_EXAMPLE, &open]];
        let session = certificate.curl(&opened.concat());
        assert!(session.starts_with(&open), "{session}");
        assert!(certificate.curl(&[session.trim()]).contains("session_id"));
    }
}

/// HTTP/2 resets the stream of a request whose body is not read, which would make curl lose the
/// response.
#[test]
fn error_response_arrives_during_upload() {
    let certificate = Certificate::generate();
    let server = start(&certificate, |_, _| {});
    let large = certificate.dir.path().join("large");
    std::fs::write(&large, vec![b'1'; 8 << 20]).unwrap();
    let from_file = format!("@{}", large.display());
    for round in 0..60 {
        let body = if round % 10 == 0 { from_file.as_str() } else { SPEC_EXAMPLE };
        let unknown_url = server.url("/api/v1/nowhere");
        let response =
            certificate.curl(&["--http2", "-H", JSON, "--data-binary", body, &unknown_url]);
        assert!(response.contains("/problems/not-found"), "{round}: {response}");
    }
}

/// HTTP/2 sends the host name in `:authority`, whereas HTTP/1.1 uses the `Host` header.
#[test]
fn same_origin_requests_are_allowed_under_any_host_name() {
    let certificate = Certificate::generate();
    let server = start(&certificate, |http, _| http.allowed_hosts = vec!["weir.test".into()]);
    let port = server.url("").rsplit(':').next().unwrap().to_owned();
    let resolved = format!("weir.test:{port}:127.0.0.1");
    let url = format!("https://weir.test:{port}/api/v1/solve-stream");
    for version in ["--http1.1", "--http2"] {
        for (site, is_same_origin) in
            [(format!("weir.test:{port}"), true), ("weir.test".into(), false)]
        {
            let origin = format!("origin: https://{site}");
            // `-k` is needed because the certificate is for an IP address, not for this host name.
            let args = ["-k", "--resolve", &resolved, version, "-H", &origin, "-H", JSON];
            let response = certificate.curl(&[&args[..], &["-d", SPEC_EXAMPLE, &url]].concat());
            assert_eq!(
                response.contains("converged"),
                is_same_origin,
                "{version} {site}: {response}"
            );
        }
    }
}

#[test]
fn large_bodies_arrive_intact_in_both_directions() {
    let certificate = Certificate::generate();
    let server = start(&certificate, |_, _| {});
    let system = poisson_2d(300, 0).unwrap();
    let body = certificate.dir.path().join("system.json");
    fs::write(&body, poisson(300, "hybrid", json!({"tolerance": 1e-10}))).unwrap();
    assert!(fs::metadata(&body).unwrap().len() > 5 << 20);
    let upload = format!("@{}", body.to_str().unwrap());

    for version in ["--http1.1", "--http2"] {
        let url = server.url("/api/v1/solve-stream");
        let text = certificate.curl(&[version, "-H", JSON, "--data-binary", &upload, &url]);
        let mut frames = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let solution = frames.find(|frame| frame["type"] == "solution").unwrap();
        let x: Vec<f64> = serde_json::from_value(solution["x"].clone()).unwrap();
        for row in system.matrix().outer_iterator() {
            let product: f64 = row.iter().map(|(col, value)| value * x[col]).sum();
            assert!((product - 1.0).abs() < 1e-7, "{version}: {product}");
        }
        assert_eq!(frames.next_back().unwrap()["reason"], "converged");
    }
}

#[test]
fn streams_survive_repeated_certificate_rotation() {
    let certificate = Certificate::generate();
    let server = start(&certificate, |_, _| {});
    let options = json!({"live": true, "tolerance": 1e-9});
    let system = poisson(6, "hybrid", options);
    let opened = post_json(server.address, "/api/v1/sessions?wait_ms=20000", &system);
    let path = opened.header("location").unwrap().to_owned();
    let last_sequence = opened.json()["sequence"].as_u64().unwrap();
    let stream = format!("{path}/stream?from_sequence={}", last_sequence + 1);
    let streams: Vec<_> = (0..100).map(|_| get(server.address, &stream).frames()).collect();

    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        // A client that skips certificate verification is served throughout the rotations.
        let others = scope.spawn(|| {
            let responses = std::iter::repeat_with(|| curl(&["-k", &server.url("/api/v1/health")]));
            responses.take_while(|_| !stop.load(Ordering::Relaxed)).count()
        });
        for version in 1..=100 {
            certificate.renew();
            // This request uses a new connection that trusts only the new certificate.
            let update = json!({"b_updates": [{"index": 7, "new_value": version}]}).to_string();
            let response = post_json(server.address, &format!("{path}/costs"), &update).json();
            assert_eq!(response["system_version"], version, "{response}");
        }
        stop.store(true, Ordering::Relaxed);
        assert!(others.join().unwrap() > 10);
    });

    for mut frames in streams {
        let mut sequence = last_sequence;
        loop {
            let frame = frames.next().expect("the stream reaches the last version");
            sequence += 1 + frame["skipped"].as_u64().unwrap_or(0);
            assert_eq!(frame["sequence"], sequence, "gap in the sequence numbers before {frame}");
            if frame["settled_version"] == 100 {
                break;
            }
        }
    }
}

#[test]
fn failed_reload_keeps_old_certificate_and_warns_once() {
    let certificate = Certificate::generate();
    let other = Certificate::generate();
    let mut server = Process::start(&[&["--store", "none"], &certificate.args()[..]].concat());
    let url = format!("https://{}/api/v1/health", server.address);
    let old = fs::read(&certificate.path).unwrap();
    let trusted = certificate.dir.path().join("old.pem");
    fs::write(&trusted, &old).unwrap();
    // There are several requests for each failure, which must still be logged only once.
    let check_health = || {
        for _ in 0..3 {
            curl(&["--cacert", trusted.to_str().unwrap(), &url]);
        }
    };
    check_health();

    fs::copy(&other.path, &certificate.path).unwrap();
    check_health();
    fs::remove_file(&certificate.path).unwrap();
    check_health();
    fs::write(&certificate.path, "nothing").unwrap();
    check_health();

    fs::copy(&other.path, &certificate.path).unwrap();
    fs::copy(&other.key, &certificate.key).unwrap();
    other.curl(&[&url]);

    server.signal(Signal::TERM);
    let stderr: Vec<String> = server.stderr().lines().map(Result::unwrap).collect();
    assert!(server.wait().unwrap().success());
    let is_warning = |line: &&String| line.contains("WARN") && line.contains("tls_reload_failed");
    let warnings: Vec<&String> = stderr.iter().filter(is_warning).collect();
    assert_eq!(warnings.len(), 3, "{stderr:?}");
    let name = certificate.path.to_str().unwrap();
    assert!(warnings.iter().all(|line| line.contains(name)), "{stderr:?}");
    for (line, reason) in warnings.iter().zip(["does not match", "No such file", "none found"]) {
        assert!(line.contains(reason), "{line}");
    }
}

#[test]
fn plain_http_gets_https_required() {
    let certificate = Certificate::generate();
    let server = start(&certificate, |_, _| {});
    let url = server.url("/api/v1/solve-stream").replace("https", "http");
    // The client is still uploading when the server responds, and must receive the response anyway.
    let upload = "matrix=@scenarios/systems/case9241pegase.mtx";
    for request in [&["-d", SPEC_EXAMPLE][..], &["-F", upload], &[]] {
        let response = curl(&[request, &["-w", "%{http_code}", &url]].concat());
        let (problem, status) = response.split_once('\n').unwrap();
        let problem: Value = serde_json::from_str(problem).unwrap();
        assert_eq!((&problem["type"], status), (&json!("/problems/https-required"), "400"));
        assert!(problem["hint"].as_str().unwrap().contains("https://"), "{problem}");
    }
}

#[test]
fn browser_uses_event_source_and_websocket() {
    let certificate = Certificate::generate();
    let server = start(&certificate, |_, _| {});
    let report = run_in_browser(&server, "event_source.mjs");
    assert_eq!(report["events"].as_array().unwrap().last().unwrap()["type"], "end", "{report}");
    let report = run_in_browser(&server, "websocket.mjs");
    assert_eq!((&report["x"], &report["verified"]), (&json!([2, 2, 2]), &json!(true)), "{report}");
    assert_eq!(
        (&report["close"]["code"], &report["close"]["wasClean"]),
        (&json!(1000), &json!(true))
    );
}

#[test]
fn browser_stream_resumes_after_restart() {
    let certificate = Certificate::generate();
    check_restart("https", &certificate.args(), |server| tunnel(server, &certificate));
}

#[test]
fn https_nodes_relay_on_the_same_port_and_advertise_https() {
    let certificate = Certificate::generate();
    let redis = Redis::start();
    let store = redis.address();
    let flags = [&["--store", &store], &certificate.args()[..]].concat();
    let servers = [(); 2].map(|()| Process::start(&flags));
    let [owner, relay] = servers.each_ref().map(|server| format!("https://{}", server.address));

    let options = json!({"live": true});
    let body = poisson(6, "hybrid", options);
    let open = format!("{owner}/api/v1/sessions");
    let opened: Value =
        serde_json::from_str(&certificate.curl(&["-H", JSON, "-d", &body, &open])).unwrap();

    let session = format!("{relay}/api/v1/sessions/{}", opened["session_id"].as_str().unwrap());
    let update = r#"{"b_updates": [{"index": 0, "new_value": 3}]}"#;
    let response = certificate.curl(&["-H", JSON, "-d", update, &format!("{session}/costs")]);
    assert!(response.contains(r#""status":"accepted""#), "{response}");
    let status: Value = serde_json::from_str(&certificate.curl(&[&session])).unwrap();
    assert_eq!((&status["owner"], &status["system_version"]), (&json!(owner), &json!(1)));
}

mod heavy {
    use super::*;

    #[test]
    fn websocat_streams_a_solve() {
        let certificate = Certificate::generate();
        let server = start(&certificate, |_, _| {});
        let mut child = Command::new("websocat")
            .args(["--no-close", "--max-messages-rev", "3"])
            .arg(server.url("/ws/solver").replace("https", "wss"))
            .env("SSL_CERT_FILE", &certificate.path)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("cannot run websocat; `.ci/run heavy` installs it");
        let mut request: Value = serde_json::from_str(&poisson(8, "cg", json!({}))).unwrap();
        request["type"] = json!("solve_request");
        writeln!(child.stdin.as_mut().unwrap(), "{request}").unwrap();
        let output = child.wait_with_output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success() && text.contains("session_opened"), "{text}");
    }
}
