//! Tests of key revocation on open streams and sockets, and of rate limits, stream quotas and
//! signed links.

use std::io::Write;

use serde_json::{Value, json};

use crate::support::http::access::{ApiKey, AuthServer, UNLIMITED, problem_code};
use crate::support::http::client::Response;
use crate::support::http::websocket::client::{CLOSE, Socket, TEXT, masked, upgrade};

/// The WebSocket close code for a credential that is no longer valid.
const UNAUTHORIZED: u16 = 3000;

fn stream(server: &AuthServer, session: &str, key: &ApiKey, from: u64) -> Response {
    let request_line = format!("GET /api/v1/sessions/{session}/stream?from_sequence={from}");
    let opened = server.request(&request_line, Some(&key.header()), "");
    assert_eq!(opened.status, 200);
    opened
}

fn post_update(server: &AuthServer, session: &str, key: &ApiKey) {
    let body = json!({"delta_costs": {"indices": [3], "values": [0.25]}}).to_string();
    let request_line = format!("POST /api/v1/sessions/{session}/costs");
    assert_eq!(server.request(&request_line, Some(&key.header()), &body).status, 200);
}

#[test]
fn stream_ends_on_key_revocation_and_resumes_with_new_key() {
    let [old, next] = ["old", "next"].map(|name| ApiKey::new(name, "grid", "solve, change"));
    let server = AuthServer::start(&[&old, &next], UNLIMITED);
    let session = server.open(&next);
    let mut frames = stream(&server, &session, &old, 0).frames();
    post_update(&server, &session, &next);

    let mut last = 0;
    for frame in frames.by_ref() {
        last = frame["sequence"].as_u64().unwrap();
        if frame["settled_version"] == 1 {
            break;
        }
    }

    server.set_keys(&[&next]);
    let request_line = format!("GET /api/v1/sessions/{session}");
    assert_eq!(
        server.request(&request_line, Some(&old.header()), "").status,
        401,
        "revocation must take effect immediately"
    );

    // Other frames may precede `end`, which repeats the sequence number of the last of them.
    let remaining: Vec<Value> = frames.collect();
    let (end, before) = remaining.split_last().unwrap();
    assert_eq!((&end["type"], &end["reason"]), (&json!("end"), &json!("access_ended")));
    last = before.last().map_or(last, |frame| frame["sequence"].as_u64().unwrap());
    assert_eq!(end["sequence"], last);

    post_update(&server, &session, &next);
    let mut resumed = stream(&server, &session, &next, last + 1).frames();
    assert_eq!(resumed.next().unwrap()["sequence"], last + 1);
}

#[test]
fn socket_closes_on_key_revocation_unless_reauthorized() {
    let original = ApiKey::new("first", "grid", "solve");
    let other_user = ApiKey::new("second", "grid", "solve");
    let other_tenant = ApiKey::new("first", "heat", "solve");
    let renewed = ApiKey::with_secret("weir_next", "first", "grid", "solve");
    let server = AuthServer::start(&[&original, &other_user, &other_tenant, &renewed], UNLIMITED);
    let authorization = format!("authorization: {}\r\n", original.header());
    let (response, mut socket) = upgrade(server.inner.address, "/ws/solver", &authorization);
    assert!(response.starts_with("HTTP/1.1 101 "), "{response}");

    for (token, expected) in [
        (original.secret.as_str(), "authorized"),
        ("weir_unknown", "invalid-credentials"),
        (other_tenant.secret.as_str(), "invalid-credentials"),
        (other_user.secret.as_str(), "invalid-credentials"),
        (renewed.secret.as_str(), "authorized"),
    ] {
        socket.send_json(&json!({"type": "authorize", "token": token}));
        let response = socket.json();
        let found = match &response["problem"] {
            Value::Null => response["type"].as_str().unwrap().to_owned(),
            problem => problem_code(problem),
        };
        assert_eq!(found, expected, "{token}: {response}");
    }

    // The reauthorized socket survives the revocation of the user's old key, and closes when the
    // new key is revoked.
    server.set_keys(&[&renewed]);
    assert_eq!(socket.request(&json!({"type": "ping"}))["type"], "pong");
    server.set_keys(&[]);
    assert_eq!(close_code(&mut socket), UNAUTHORIZED);
}

/// Revocation must also be noticed on a socket that is never idle.
#[test]
fn busy_socket_closes_on_key_revocation() {
    let key = ApiKey::new("operator", "grid", "solve");
    let server = AuthServer::start(&[&key], UNLIMITED);
    let authorization = format!("authorization: {}\r\n", key.header());
    let (_, mut socket) = upgrade(server.inner.address, "/ws/solver", &authorization);
    server.set_keys(&[]);
    let ping = masked(0x80 | TEXT, br#"{"type": "ping"}"#).repeat(100);
    let code = loop {
        socket.send_bytes(&ping);
        let closed = (0..100).find_map(|_| {
            let frame = socket.frame().expect("the socket should end with a close frame");
            (frame.opcode == CLOSE)
                .then(|| u16::from_be_bytes([frame.payload[0], frame.payload[1]]))
        });
        if let Some(code) = closed {
            break code;
        }
    };
    assert_eq!(code, UNAUTHORIZED);
}

fn close_code(socket: &mut Socket) -> u16 {
    loop {
        let frame = socket.frame().expect("the socket should end with a close frame");
        if frame.opcode == CLOSE {
            return u16::from_be_bytes([frame.payload[0], frame.payload[1]]);
        }
    }
}

#[test]
fn update_stream_ends_on_key_revocation_and_reports_accepted_count() {
    let [meter, other] = ["meter", "other"].map(|name| ApiKey::new(name, "grid", "solve, change"));
    let server = AuthServer::start(&[&meter, &other], UNLIMITED);
    let session = server.open(&other);
    let update = json!({"delta_costs": {"indices": [3], "values": [0.25]}}).to_string() + "\n";

    let mut socket = std::net::TcpStream::connect(server.inner.address).unwrap();
    let head = format!(
        "POST /api/v1/sessions/{session}/costs HTTP/1.1\r\nhost: localhost\r\nauthorization: {}\r\n\
         content-type: application/x-ndjson\r\ntransfer-encoding: chunked\r\n\r\n{:x}\r\n{update}\r\n",
        meter.header(),
        update.len()
    );
    socket.write_all(head.as_bytes()).unwrap();
    let request_line = format!("POST /api/v1/sessions/{session}/costs");
    let mut responses = Response::read_from(&request_line, socket).frames();
    assert_eq!(responses.next().unwrap()["status"], "accepted");

    server.set_keys(&[&other]);
    let end = responses.next().unwrap();
    assert_eq!(end["accepted"], 1, "{end}");
    assert_eq!(problem_code(&end["problem"]), "invalid-credentials", "{end}");
    assert_eq!(responses.next(), None);
}

#[test]
fn stream_quota_is_enforced_and_slots_are_released() {
    let key = ApiKey::new("operator", "grid", "solve");
    let server = AuthServer::start(&[&key], "limits: {user: {requests: off, streams: 10}}");
    let send = |request_line: &str| server.request(request_line, Some(&key.header()), "");

    for round in 0..100 {
        let session = server.open(&key);
        let request_line = format!("GET /api/v1/sessions/{session}/stream");
        let opened: Vec<Response> = std::thread::scope(|scope| {
            let requests = [(); 12].map(|()| scope.spawn(|| send(&request_line)));
            requests.into_iter().map(|opened| opened.join().unwrap()).collect()
        });
        let (served, rejected): (Vec<_>, Vec<_>) =
            opened.into_iter().partition(|response| response.status == 200);

        assert_eq!((served.len(), rejected.len()), (10, 2), "round {round}");
        for rejected in rejected {
            assert_eq!((rejected.status, rejected.header("retry-after")), (429, Some("1")));
            let problem = rejected.json();
            assert_eq!(problem_code(&problem), "quota-exceeded");
            assert_eq!(problem["violated-policies"], json!(["user-streams"]));
        }

        assert_eq!(send(&format!("DELETE /api/v1/sessions/{session}")).status, 204);
        for served in served {
            assert_eq!(served.frames().last().unwrap()["reason"], "deleted");
        }
    }
}

#[test]
fn rate_limits_are_enforced_and_reported_except_for_admins() {
    let [meter, other, root] = [("meter", "read, change"), ("other", "read"), ("root", "admin")]
        .map(|(name, permissions)| ApiKey::new(name, "grid", permissions));
    let extra_config = "limits: {user: {requests: 5/1h}, address: {requests: 8/1h}}";
    let server = AuthServer::start(&[&meter, &other, &root], extra_config);
    let get_status = |key: &ApiKey| server.request("GET /api/v1/status", Some(&key.header()), "");

    for remaining in (0..5).rev() {
        let response = get_status(&meter);
        assert_eq!(response.status, 200);
        assert_eq!(response.header("ratelimit-policy"), Some("\"user\";q=5;w=3600"));
        let rate_limit = response.header("ratelimit").unwrap();
        assert!(rate_limit.starts_with(&format!("\"user\";r={remaining};t=")), "{rate_limit}");
    }
    let rejected = get_status(&meter);
    assert_eq!((rejected.status, rejected.header("retry-after")), (429, Some("720")));
    assert_eq!(rejected.json()["violated-policies"], json!(["user"]));

    // The quota of the address counts only unauthenticated requests, and limits no others.
    let credentials = [None, Some("Bearer weir_wrong"), Some("Basic YTpi")];
    for attempt in 0..10 {
        let credential = credentials[attempt % credentials.len()];
        let expected = if attempt < 8 { 401 } else { 429 };
        assert_eq!(server.request("GET /api/v1/status", credential, "").status, expected);
    }
    assert_eq!(get_status(&other).status, 200);

    // Updates and solution reads are exempt from the rate limit, unless they fail authentication.
    let session = server.open(&root);
    for _ in 0..20 {
        post_update(&server, &session, &meter);
        let request_line = format!("GET /api/v1/sessions/{session}/solution");
        assert_eq!(server.request(&request_line, Some(&meter.header()), "").status, 200);
        assert_eq!(server.request(&request_line, None, "").status, 429);
    }

    // New limits take effect immediately, regardless of earlier usage.
    server.set_config(
        "limits: {user: {requests: 50/1h}, address: {requests: off}}",
        &[&meter, &root],
    );
    assert_eq!(get_status(&meter).status, 200);
    for _ in 0..20 {
        let response = get_status(&root);
        assert_eq!((response.status, response.header("ratelimit")), (200, None));
    }
    assert_eq!(server.request("GET /livez", None, "").text(), "yes\n");
}

#[test]
fn default_limits_admit_a_room_of_dashboards() {
    const DASHBOARDS: usize = 50;
    let key = ApiKey::new("room", "grid", "solve");
    let server = AuthServer::start(&[&key], "");
    let session = server.open(&key);

    let _streams = Vec::from_iter((0..DASHBOARDS).map(|_| stream(&server, &session, &key, 0)));
    let status =
        server.request(&format!("GET /api/v1/sessions/{session}"), Some(&key.header()), "");
    assert_eq!(status.header("ratelimit-policy"), Some("\"user\";q=6000;w=60"));
}

#[test]
fn reads_of_outputs_count_only_if_the_session_is_unknown() {
    let [reader, root] = [("reader", "read"), ("root", "admin")]
        .map(|(name, permissions)| ApiKey::new(name, "grid", permissions));
    let server = AuthServer::start(&[&reader, &root], "limits: {user: {requests: 2/1h}}");
    let session = server.open(&root);
    let read = |session: &str| {
        let request_line = format!("GET /api/v1/sessions/{session}/outputs");
        server.request(&request_line, Some(&reader.header()), "").status
    };

    assert_eq!([&*session; 5].map(read), [200; 5]);
    assert_eq!(["unknown"; 3].map(read), [404, 404, 429]);
    assert_eq!(read(&session), 200);
}

#[test]
fn signed_link_reads_one_session_until_its_key_is_revoked() {
    let [creator, other] = ["maker", "other"].map(|name| ApiKey::new(name, "grid", "solve"));
    let server = AuthServer::start(&[&creator, &other], UNLIMITED);
    let [session, another] = [(); 2].map(|()| server.open(&creator));
    let create_link = |query: &str, key: Option<&ApiKey>| {
        let request_line = format!("POST /api/v1/sessions/{session}/link{query}");
        let response = server.request(&request_line, key.map(ApiKey::header).as_deref(), "").json();
        response["link"].as_str().unwrap().to_owned()
    };
    let link = create_link("", Some(&creator));
    // A signed link can be used to create another link, but that does not extend its validity.
    let derived_link = create_link(&format!("?link={link}"), None);

    let status = |method: &str, session: &str, link: &str| {
        server.request(&format!("{method} /api/v1/sessions/{session}?link={link}"), None, "").status
    };
    for link in [&link, &derived_link] {
        assert_eq!(status("GET", &session, link), 200);
        assert_eq!(status("GET", &another, link), 404);
        assert_eq!(status("DELETE", &session, link), 403);
    }

    server.set_keys(&[&other]);
    for link in [&link, &derived_link] {
        assert_eq!(status("GET", &session, link), 401);
    }
}
