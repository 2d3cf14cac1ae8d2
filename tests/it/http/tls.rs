//! HTTPS, as its clients meet it.

use std::fs;
use std::io::{BufRead, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::copy_bidirectional;
use tokio::task::LocalSet;
use tokio_rustls::TlsConnector;
use weir::http::server::HttpConfig;
use weir::http::transport::tls::Tls;
use weir::runtime::config::NodeConfig;
use weir_solver::gallery::poisson_2d;

use crate::http::browser::{browse, check_restart};
use crate::http::client::{get, post_json};
use crate::http::curl::curl;
use crate::http::drain;
use crate::http::listeners::await_status;
use crate::http::process::Process;
use crate::http::server::TestServer;
use crate::http::streaming::MENDED;
use crate::http::systems::{endless, poisson};
use crate::storage::Redis;

const JSON: &str = "content-type: application/json";

/// A certificate for this machine that vouches for itself, and its key.
struct Certificate {
    folder: TempDir,
    path: PathBuf,
    key: PathBuf,
}

impl Certificate {
    fn make() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let [path, key] = ["cert.pem", "key.pem"].map(|name| folder.path().join(name));
        let made = Self { folder, path, key };
        made.renew();
        made
    }

    /// Writes another one in its place. For a moment the two files do not fit together.
    fn renew(&self) {
        let output = Command::new("openssl")
            .args([
                "req",
                "-x509",
                "-newkey",
                "ec",
                "-pkeyopt",
                "ec_paramgen_curve:P-256",
                "-nodes",
            ])
            .args(["-days", "2", "-subj", "/CN=weir", "-addext", "subjectAltName=IP:127.0.0.1"])
            .args(["-addext", "basicConstraints=critical,CA:FALSE"])
            .args(["-keyout".as_ref(), self.key.as_os_str()])
            .args(["-out".as_ref(), self.path.as_os_str()])
            .output()
            .expect("openssl is there");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    /// The arguments of a server that shows it.
    fn arguments(&self) -> [&str; 4] {
        ["--tls-cert", self.path.to_str().unwrap(), "--tls-key", self.key.to_str().unwrap()]
    }

    /// Runs curl, which trusts this certificate and no other.
    fn curl(&self, arguments: &[&str]) -> String {
        curl(&[&["--cacert", self.path.to_str().unwrap()], arguments].concat())
    }
}

/// A server that shows this certificate. Clients of the tests speak no TLS: they reach it through a tunnel.
fn start(
    certificate: &Certificate,
    change: impl FnOnce(&mut HttpConfig, &mut NodeConfig),
) -> TestServer {
    let mut server = TestServer::with(|http, node| {
        http.tls = Some(Arc::new(Tls::read(&certificate.path, &certificate.key).unwrap()));
        change(http, node);
    });
    server.address = tunnel(server.address, certificate);
    server
}

/// Passes connections on over TLS, if the server shows the certificate that its file holds then.
#[allow(clippy::disallowed_methods, reason = "it ends with the test")]
fn tunnel(server: SocketAddr, certificate: &Certificate) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    listener.set_nonblocking(true).unwrap();
    let certificate = certificate.path.clone();
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        LocalSet::new().block_on(&runtime, async {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            loop {
                let (mut client, _) = listener.accept().await.unwrap();
                let connector = trusting(&certificate);
                tokio::task::spawn_local(async move {
                    let socket = tokio::net::TcpStream::connect(server).await?;
                    let mut server =
                        connector.connect(ServerName::from(server.ip()), socket).await?;
                    copy_bidirectional(&mut client, &mut server).await
                });
            }
        })
    });
    address
}

fn trusting(certificate: &Path) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(certificate).unwrap()).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.unwrap().with_root_certificates(roots).with_no_client_auth();
    Arc::new(config).into()
}

#[test]
fn curl_speaks_every_version_and_keeps_its_connection() {
    let certificate = Certificate::make();
    let server = start(&certificate, |_, _| {});
    let (solve, open) = (server.url("/api/v1/solve-stream"), server.url("/api/v1/sessions"));
    for (flags, version) in [
        (["--http1.1", "--tlsv1.3"], "1.1"),
        (["--http1.1", "--tls-max=1.2"], "1.1"),
        (["--http2", "--tlsv1.3"], "2"),
        (["--http2", "--tls-max=1.2"], "2"),
    ] {
        let flags: Vec<&str> = flags.iter().flat_map(|flag| flag.split('=')).collect();
        let told = ["-w", "%{http_version} %{num_connects}\n", "-H", JSON, "-d", MENDED];
        let streams = [&told[..], &flags, &[&solve, &solve]].concat();
        let text = certificate.curl(&streams);
        let ends: Vec<&str> = text.lines().filter(|line| !line.starts_with('{')).collect();
        assert_eq!(ends, [format!("{version} 1"), format!("{version} 0")], "{text}");
        assert_eq!(text.matches(r#""reason":"converged""#).count(), 2, "{text}");
        let opened = [&flags[..], &["-H", "accept: text/plain", "-H", JSON, "-d", MENDED, &open]];
        let session = certificate.curl(&opened.concat());
        assert!(session.starts_with(&open), "{session}");
        assert!(certificate.curl(&[session.trim()]).contains("session_id"));
    }
}

/// HTTP/2 resets the stream of a request whose body nobody reads, and curl then loses the answer.
#[test]
fn refusals_arrive_though_a_body_is_on_its_way() {
    let certificate = Certificate::make();
    let server = start(&certificate, |_, _| {});
    let large = certificate.folder.path().join("large");
    std::fs::write(&large, vec![b'1'; 8 << 20]).unwrap();
    let from_file = format!("@{}", large.display());
    for at in 0..60 {
        let body = if at % 10 == 0 { from_file.as_str() } else { MENDED };
        let nowhere = server.url("/api/v1/nowhere");
        let answer = certificate.curl(&["--http2", "-H", JSON, "--data-binary", body, &nowhere]);
        assert!(answer.contains("/problems/not-found"), "{at}: {answer}");
    }
}

/// The authority of HTTP/2 stands in another place than the `Host` of HTTP/1.1.
#[test]
fn the_servers_own_pages_may_use_it_under_whatever_name() {
    let certificate = Certificate::make();
    let server = start(&certificate, |http, _| http.allowed_hosts = vec!["weir.test".into()]);
    let port = server.url("").rsplit(':').next().unwrap().to_owned();
    let resolved = format!("weir.test:{port}:127.0.0.1");
    let url = format!("https://weir.test:{port}/api/v1/solve-stream");
    for version in ["--http1.1", "--http2"] {
        for (site, is_own) in [(format!("weir.test:{port}"), true), ("weir.test".into(), false)] {
            let origin = format!("origin: https://{site}");
            // The certificate names an address.
            let asked = ["-k", "--resolve", &resolved, version, "-H", &origin, "-H", JSON];
            let answer = certificate.curl(&[&asked[..], &["-d", MENDED, &url]].concat());
            assert_eq!(answer.contains("converged"), is_own, "{version} {site}: {answer}");
        }
    }
}

#[test]
fn megabytes_arrive_whole_in_both_directions() {
    let certificate = Certificate::make();
    let server = start(&certificate, |_, _| {});
    let system = poisson_2d(300, 0).unwrap();
    let body = certificate.folder.path().join("system.json");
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
fn a_hundred_streams_go_on_while_the_certificate_is_replaced_a_hundred_times() {
    let certificate = Certificate::make();
    let server = start(&certificate, |_, _| {});
    let options = json!({"live": true, "tolerance": 1e-9});
    let system = poisson(6, "hybrid", options);
    let opened = post_json(server.address, "/api/v1/sessions?wait_ms=20000", &system);
    let path = opened.header("location").unwrap().to_owned();
    let had = opened.json()["sequence"].as_u64().unwrap();
    let stream = format!("{path}/stream?from_sequence={}", had + 1);
    let streams: Vec<_> = (0..100).map(|_| get(server.address, &stream).frames()).collect();
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        // Whoever trusts every certificate is served at any moment.
        let others = scope.spawn(|| {
            let asked = std::iter::repeat_with(|| curl(&["-k", &server.url("/api/v1/health")]));
            asked.take_while(|_| !is_over.load(Ordering::Relaxed)).count()
        });
        for version in 1..=100 {
            certificate.renew();
            // Over a new connection, by a client that trusts the new certificate alone.
            let change = json!({"rhs_updates": [{"index": 7, "new_value": version}]}).to_string();
            let answer = post_json(server.address, &format!("{path}/costs"), &change).json();
            assert_eq!(answer["system_version"], version, "{answer}");
        }
        is_over.store(true, Ordering::Relaxed);
        assert!(others.join().unwrap() > 10);
    });
    for mut frames in streams {
        let mut sequence = had;
        let mut is_last = |frame: &Value| {
            sequence += 1 + frame["skipped"].as_u64().unwrap_or(0);
            assert_eq!(frame["sequence"], sequence, "nothing is missing: {frame}");
            frame["settled_version"] == 100
        };
        assert!(frames.any(|frame| is_last(&frame)));
    }
}

#[test]
fn files_that_cannot_be_used_change_nothing_and_are_told_of_once() {
    let (certificate, other) = (Certificate::make(), Certificate::make());
    let mut server = Process::start(&[&["--store", "none"], &certificate.arguments()[..]].concat());
    let url = format!("https://{}/api/v1/health", server.address);
    let old = fs::read(&certificate.path).unwrap();
    let trusted = certificate.folder.path().join("old.pem");
    fs::write(&trusted, &old).unwrap();
    let ask = || (0..3).for_each(|_| drop(curl(&["--cacert", trusted.to_str().unwrap(), &url])));
    ask();
    fs::copy(&other.path, &certificate.path).unwrap();
    ask();
    fs::remove_file(&certificate.path).unwrap();
    ask();
    fs::write(&certificate.path, "nothing").unwrap();
    ask();
    fs::copy(&other.path, &certificate.path).unwrap();
    fs::copy(&other.key, &certificate.key).unwrap();
    other.curl(&[&url]);
    server.signal("-TERM");
    let said: Vec<String> = server.stderr().lines().map(Result::unwrap).collect();
    assert!(server.wait().unwrap().success());
    let told: Vec<&String> = said.iter().filter(|line| line.contains("WARN")).collect();
    assert_eq!(told.len(), 3, "{said:?}");
    let name = certificate.path.to_str().unwrap();
    assert!(told.iter().all(|line| line.contains(name)), "{said:?}");
    for (line, why) in told.iter().zip(["does not fit", "No such file", "there is none in it"]) {
        assert!(line.contains(why), "{line}");
    }
}

#[test]
fn a_server_whose_certificate_cannot_be_used_does_not_start_and_says_why() {
    let (certificate, other) = (Certificate::make(), Certificate::make());
    let [path, key, foreign] = [&certificate.path, &certificate.key, &other.key];
    let missing = certificate.folder.path().join("missing.pem");
    let folder = certificate.folder.path().to_owned();
    for (path, key, names, why) in [
        (&missing, key, &missing, "No such file"),
        (path, &missing, &missing, "No such file"),
        (key, path, key, "expected a certificate in PEM"),
        (path, path, path, "expected a private key in PEM"),
        (path, &folder, &folder, "no regular file"),
        (path, foreign, foreign, "does not fit"),
    ] {
        let output = Command::new(env!("CARGO_BIN_EXE_weir"))
            // An address that nobody has: if they were taken, the server still would not start.
            .args(["serve", "--bind", "192.0.2.1:9", "--tls-cert"])
            .args([path.as_os_str(), "--tls-key".as_ref(), key.as_os_str()])
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(said.contains(names.to_str().unwrap()) && said.contains(why), "{said}");
    }
}

#[test]
fn who_speaks_plain_http_is_told_to_use_https() {
    let certificate = Certificate::make();
    let server = start(&certificate, |_, _| {});
    let url = server.url("/api/v1/solve-stream").replace("https", "http");
    // It goes on after the answer, which has to reach it all the same.
    let upload = "matrix=@scenarios/systems/case9241pegase.mtx";
    for request in [&["-d", MENDED][..], &["-F", upload], &[]] {
        let answer = curl(&[request, &["-w", "%{http_code}", &url]].concat());
        let (problem, status) = answer.split_once('\n').unwrap();
        let problem: Value = serde_json::from_str(problem).unwrap();
        assert_eq!((&problem["type"], status), (&json!("/problems/https-required"), "400"));
        assert!(problem["hint"].as_str().unwrap().contains("https://"), "{problem}");
    }
}

#[test]
fn handshakes_that_do_not_go_on_hold_nobody_up_and_are_given_up() {
    let certificate = Certificate::make();
    let server = start(&certificate, |http, _| {
        (http.threads, http.keep_alive) = (1, Duration::from_secs(3));
    });
    let subscriber_node = server.url("").replace("https://", "");
    let silent: Vec<TcpStream> = (0..100)
        .map(|_| {
            let mut socket = TcpStream::connect(&subscriber_node).unwrap();
            socket.write_all(&[22, 3, 1]).unwrap();
            socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
            socket
        })
        .collect();
    certificate.curl(&[&server.url("/api/v1/health")]);
    for mut socket in silent {
        assert_eq!(socket.read(&mut [0]).unwrap(), 0, "it is closed without a word");
    }
}

#[test]
fn a_reader_that_stops_is_cut_off_and_its_session_ends() {
    let certificate = Certificate::make();
    let server = start(&certificate, |_, node| node.stall_timeout = Duration::from_millis(500));
    let mut response = post_json(server.address, "/api/v1/solve-stream", &endless(50));
    let session = response.header("weir-session-id").unwrap().to_owned();
    let is_over = |status: &Value| status["state"] == "ended";
    let ended = await_status(&server, &session, Duration::from_secs(60), is_over);
    assert_eq!(ended["end_reason"], "subscriber_disconnected");
    assert!(response.read_to_end(&mut vec![]).is_err(), "the stream was cut in the middle");
}

#[test]
fn pages_follow_a_session_and_speak_over_a_websocket() {
    let certificate = Certificate::make();
    let server = start(&certificate, |_, _| {});
    let seen = browse(&server, "event_source.mjs");
    assert_eq!(seen["events"].as_array().unwrap().last().unwrap()["type"], "end", "{seen}");
    let seen = browse(&server, "websocket.mjs");
    assert_eq!((&seen["x"], &seen["verified"]), (&json!([2, 2, 2]), &json!(true)), "{seen}");
    assert_eq!((&seen["close"]["code"], &seen["close"]["wasClean"]), (&json!(1000), &json!(true)));
}

#[test]
fn pages_follow_a_session_through_a_restart_of_its_server() {
    let certificate = Certificate::make();
    check_restart("https", &certificate.arguments(), |server| tunnel(server, &certificate));
}

#[test]
fn nodes_that_speak_https_relay_over_the_same_port_and_are_named_so() {
    let (certificate, redis) = (Certificate::make(), Redis::start());
    let store = redis.address();
    let flags = [&["--store", &store], &certificate.arguments()[..]].concat();
    let [first, second] = [0, 1].map(|_| Process::start(&flags));
    let [first, second] = [&first, &second].map(|server| format!("https://{}", server.address));
    let options = json!({"live": true});
    let (body, open) = (poisson(6, "hybrid", options), format!("{first}/api/v1/sessions"));
    let opened: Value =
        serde_json::from_str(&certificate.curl(&["-H", JSON, "-d", &body, &open])).unwrap();
    let session = format!("{second}/api/v1/sessions/{}", opened["session_id"].as_str().unwrap());
    let update = r#"{"rhs_updates": [{"index": 0, "new_value": 3}]}"#;
    let answer = certificate.curl(&["-H", JSON, "-d", update, &format!("{session}/costs")]);
    assert!(answer.contains(r#""status":"accepted""#), "{answer}");
    let status: Value = serde_json::from_str(&certificate.curl(&[&session])).unwrap();
    assert_eq!((&status["owner"], &status["system_version"]), (&json!(first), &json!(1)));
}

#[test]
fn websocat_streams_a_solve() {
    let certificate = Certificate::make();
    let server = start(&certificate, |_, _| {});
    let mut child = Command::new("websocat")
        .args(["--no-close", "--max-messages-rev", "3"])
        .arg(server.url("/ws/solver").replace("https", "wss"))
        .env("SSL_CERT_FILE", &certificate.path)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("websocat is installed: `.ci/run setup` sees to it");
    let mut request: Value = serde_json::from_str(&poisson(8, "cg", json!({}))).unwrap();
    request["type"] = json!("solve_request");
    writeln!(child.stdin.as_mut().unwrap(), "{request}").unwrap();
    let output = child.wait_with_output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success() && text.contains("session_opened"), "{text}");
}

#[test]
fn sigterm_ends_every_stream_with_its_frame_and_then_the_process() {
    let certificate = Certificate::make();
    let mut process =
        Process::start(&[&["--store", "none"], &certificate.arguments()[..]].concat());
    process.address = tunnel(process.address, &certificate);
    drain::check(process, "-TERM");
}
