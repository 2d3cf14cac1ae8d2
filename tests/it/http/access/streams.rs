//! Streams and limits: what is open ends with the key or token that it was opened with, and goes on with the next one.

use std::io::Write;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::http::access::{Guarded, Key, UNLIMITED, code_of};
use crate::http::client::Response;
use crate::http::nginx::Nginx;
use crate::http::websocket::client::{CLOSE, Socket, TEXT, masked, upgrade};

fn stream(guarded: &Guarded, session: &str, key: &Key, from: u64) -> Response {
    let line = format!("GET /api/v1/sessions/{session}/stream?from_sequence={from}");
    let opened = guarded.ask(&line, Some(&key.header()), "");
    assert_eq!(opened.status, 200);
    opened
}

fn change(guarded: &Guarded, session: &str, key: &Key) {
    let body = json!({"delta_costs": {"indices": [3], "values": [0.25]}}).to_string();
    let line = format!("POST /api/v1/sessions/{session}/costs");
    assert_eq!(guarded.ask(&line, Some(&key.header()), &body).status, 200);
}

#[test]
fn a_stream_ends_with_its_key_and_goes_on_without_a_gap_with_the_next_one() {
    let [old, next] = ["old", "next"].map(|name| Key::new(name, "grid", "solve, change"));
    let guarded = Guarded::start(&[&old, &next], UNLIMITED);
    let session = guarded.open(&next);
    let mut frames = stream(&guarded, &session, &old, 0).frames();
    change(&guarded, &session, &next);
    let mut last = 0;
    for frame in frames.by_ref() {
        last = frame["sequence"].as_u64().unwrap();
        if frame["settled_version"] == 1 {
            break;
        }
    }
    guarded.set_keys(&[&next]);
    let line = format!("GET /api/v1/sessions/{session}");
    assert_eq!(guarded.ask(&line, Some(&old.header()), "").status, 401, "at once");
    // Whatever else came before it; the last of them has its number.
    let rest: Vec<Value> = frames.collect();
    let (end, before) = rest.split_last().unwrap();
    assert_eq!((&end["type"], &end["reason"]), (&json!("end"), &json!("access_ended")));
    last = before.last().map_or(last, |frame| frame["sequence"].as_u64().unwrap());
    assert_eq!(end["sequence"], last);
    change(&guarded, &session, &next);
    let mut again = stream(&guarded, &session, &next, last + 1).frames();
    assert_eq!(again.next().unwrap()["sequence"], last + 1);
}

#[test]
fn a_socket_is_closed_with_its_key_unless_it_is_shown_the_next_one() {
    let [first, second] = ["first", "second"].map(|name| Key::new(name, "grid", "solve"));
    let other = Key::new("first", "heat", "solve");
    let next = Key::again("weir_next", "first", "grid", "solve");
    let guarded = Guarded::start(&[&first, &second, &other, &next], UNLIMITED);
    let authorization = format!("authorization: {}\r\n", first.header());
    let (answer, mut socket) = upgrade(guarded.server.address, "/ws/solver", &authorization);
    assert!(answer.starts_with("HTTP/1.1 101 "), "{answer}");
    for (token, expected) in [
        (first.key.as_str(), "authorized"),
        ("weir_unknown", "invalid-credentials"),
        (other.key.as_str(), "invalid-credentials"),
        (second.key.as_str(), "invalid-credentials"),
        (next.key.as_str(), "authorized"),
    ] {
        socket.send_json(&json!({"type": "authorize", "token": token}));
        let answer = socket.json();
        let found = match &answer["problem"] {
            Value::Null => answer["type"].as_str().unwrap().to_owned(),
            problem => code_of(problem),
        };
        assert_eq!(found, expected, "{token}: {answer}");
    }
    // The socket goes on with the next key of the same holder when the one before is taken out, and ends with that.
    guarded.set_keys(&[&next]);
    assert_eq!(socket.ask(&json!({"type": "ping"}))["type"], "pong");
    guarded.set_keys(&[]);
    assert_eq!(close_code(&mut socket), 3000);
}

/// A client that never pauses is not overlooked.
#[test]
fn a_socket_over_which_messages_never_end_is_closed_with_its_key() {
    let key = Key::new("anna", "grid", "solve");
    let guarded = Guarded::start(&[&key], UNLIMITED);
    let authorization = format!("authorization: {}\r\n", key.header());
    let (_, mut socket) = upgrade(guarded.server.address, "/ws/solver", &authorization);
    guarded.set_keys(&[]);
    let ping = masked(0x80 | TEXT, br#"{"type": "ping"}"#).repeat(100);
    let code = loop {
        socket.send_bytes(&ping);
        let closed = (0..100).find_map(|_| {
            let frame = socket.frame().expect("it is closed in order");
            (frame.opcode == CLOSE)
                .then(|| u16::from_be_bytes([frame.payload[0], frame.payload[1]]))
        });
        if let Some(code) = closed {
            break code;
        }
    };
    assert_eq!(code, 3000);
}

fn close_code(socket: &mut Socket) -> u16 {
    loop {
        let frame = socket.frame().expect("it is closed in order");
        if frame.opcode == CLOSE {
            return u16::from_be_bytes([frame.payload[0], frame.payload[1]]);
        }
    }
}

#[test]
fn a_stream_of_changes_ends_with_its_key_and_says_what_was_taken() {
    let [meter, other] = ["meter", "other"].map(|name| Key::new(name, "grid", "solve, change"));
    let guarded = Guarded::start(&[&meter, &other], UNLIMITED);
    let session = guarded.open(&other);
    let update = json!({"delta_costs": {"indices": [3], "values": [0.25]}}).to_string() + "\n";
    let mut socket = std::net::TcpStream::connect(guarded.server.address).unwrap();
    let head = format!(
        "POST /api/v1/sessions/{session}/costs HTTP/1.1\r\nhost: localhost\r\nauthorization: {}\r\n\
         content-type: application/x-ndjson\r\ntransfer-encoding: chunked\r\n\r\n{:x}\r\n{update}\r\n",
        meter.header(),
        update.len()
    );
    socket.write_all(head.as_bytes()).unwrap();
    let line = format!("POST /api/v1/sessions/{session}/costs");
    let mut answers = Response::of(&line, socket).frames();
    assert_eq!(answers.next().unwrap()["status"], "accepted");
    guarded.set_keys(&[&other]);
    let end = answers.next().unwrap();
    assert_eq!(end["accepted"], 1, "{end}");
    assert_eq!(code_of(&end["problem"]), "invalid-credentials", "{end}");
    assert_eq!(answers.next(), None);
}

#[test]
fn so_many_streams_are_served_at_a_time_and_their_places_come_back() {
    let key = Key::new("anna", "grid", "solve");
    let rest = "limits: {user: {requests: off}, address: {requests: off, streams: 50}}";
    let guarded = Guarded::start(&[&key], rest);
    let ask = |line: &str| guarded.ask(line, Some(&key.header()), "");
    for round in 0..100 {
        let session = guarded.open(&key);
        let line = format!("GET /api/v1/sessions/{session}/stream");
        let opened: Vec<Response> = std::thread::scope(|scope| {
            let opening = [(); 12].map(|()| scope.spawn(|| ask(&line)));
            opening.into_iter().map(|opened| opened.join().unwrap()).collect()
        });
        let (served, refused): (Vec<_>, Vec<_>) =
            opened.into_iter().partition(|it| it.status == 200);
        assert_eq!((served.len(), refused.len()), (10, 2), "round {round}");
        for refused in refused {
            assert_eq!((refused.status, refused.header("retry-after")), (429, Some("1")));
            let problem = refused.json();
            assert_eq!(code_of(&problem), "quota-exceeded");
            assert_eq!(problem["violated-policies"], json!(["user-streams"]));
        }
        assert_eq!(ask(&format!("DELETE /api/v1/sessions/{session}")).status, 204);
        for served in served {
            assert_eq!(served.frames().last().unwrap()["reason"], "deleted");
        }
    }
}

#[test]
fn requests_are_counted_and_told_and_an_operator_is_not_limited() {
    let [anna, other, root] = [("anna", "read, change"), ("other", "read"), ("root", "admin")]
        .map(|(name, may)| Key::new(name, "grid", may));
    let rest = "limits: {user: {requests: 5/1h}, address: {requests: 8/1h}}";
    let guarded = Guarded::start(&[&anna, &other, &root], rest);
    let status = |key: &Key| guarded.ask("GET /api/v1/status", Some(&key.header()), "");
    for left in (0..5).rev() {
        let answer = status(&anna);
        assert_eq!(answer.status, 200);
        assert_eq!(
            answer.header("ratelimit-policy"),
            Some("\"user\";q=5;w=3600, \"address\";q=8;w=3600")
        );
        let told = answer.header("ratelimit").unwrap();
        assert!(told.starts_with(&format!("\"user\";r={left};t=")), "{told}");
    }
    let refused = status(&anna);
    assert_eq!((refused.status, refused.header("retry-after")), (429, Some("720")));
    assert_eq!(refused.json()["violated-policies"], json!(["user"]));
    // Strangers use up a quota of their own, and not that of others at their address.
    for expected in [[401; 8].as_slice(), &[429]].concat() {
        assert_eq!(guarded.ask("GET /api/v1/status", None, "").status, expected);
    }
    assert_eq!(status(&other).status, 200);
    // Changes and solutions are not counted, but whoever is not let in is.
    let session = guarded.open(&root);
    for _ in 0..20 {
        change(&guarded, &session, &anna);
        let line = format!("GET /api/v1/sessions/{session}/solution");
        assert_eq!(guarded.ask(&line, Some(&anna.header()), "").status, 200);
        assert_eq!(guarded.ask(&line, None, "").status, 429);
    }
    // Other limits hold at once, whatever was used up before.
    guarded.set("limits: {user: {requests: 50/1h}, address: {requests: off}}", &[&anna, &root]);
    assert_eq!(status(&anna).status, 200);
    for _ in 0..20 {
        let answer = status(&root);
        assert_eq!((answer.status, answer.header("ratelimit")), (200, None));
    }
    assert_eq!(guarded.ask("GET /livez", None, "").text(), "yes\n");
}

/// A client may write into `X-Forwarded-For` what it likes.
#[test]
fn requests_through_a_proxy_count_for_their_client_whoever_it_says_it_is() {
    let anna = Key::new("anna", "grid", "read");
    let rest = "limits: {user: {requests: off}, address: {requests: 100/24h}}";
    let guarded = Guarded::behind(&["127.0.0.1"], &[&anna], rest);
    let nginx = Nginx::before(guarded.server.address);
    let requests = (0..1_000).map(|at| {
        format!(
            "url = http://{}/api/v1/status\nheader = \"authorization: {}\"\n\
             header = \"x-forwarded-for: 10.{}.{}.7\"\noutput = /dev/null\nsilent\n\
             interface = 127.0.0.2\nwrite-out = \"%{{http_code}}\\n\"\n",
            nginx.address,
            anna.header(),
            at / 250,
            at % 250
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
    let answers = String::from_utf8(curl.wait_with_output().unwrap().stdout).unwrap();
    let count = |status: &str| answers.lines().filter(|line| *line == status).count();
    assert_eq!((count("200"), count("429")), (100, 900), "{answers}");
    // Others are served.
    let status = "GET /api/v1/status";
    assert_eq!(guarded.ask(status, Some(&anna.header()), "").status, 200);
}

#[test]
fn a_link_reads_one_session_until_its_key_is_taken_out() {
    let [maker, other] = ["maker", "other"].map(|name| Key::new(name, "grid", "solve"));
    let guarded = Guarded::start(&[&maker, &other], UNLIMITED);
    let [session, another] = [(); 2].map(|()| guarded.open(&maker));
    let link_by = |query: &str, key: Option<&Key>| {
        let line = format!("POST /api/v1/sessions/{session}/link{query}");
        let answer = guarded.ask(&line, key.map(Key::header).as_deref(), "").json();
        answer["link"].as_str().unwrap().to_owned()
    };
    let link = link_by("", Some(&maker));
    // Whoever has a link can pass it on, but cannot make it last.
    let passed_on = link_by(&format!("?link={link}"), None);
    let status = |method: &str, session: &str, link: &str| {
        guarded.ask(&format!("{method} /api/v1/sessions/{session}?link={link}"), None, "").status
    };
    for link in [&link, &passed_on] {
        assert_eq!(status("GET", &session, link), 200);
        assert_eq!(status("GET", &another, link), 404);
        assert_eq!(status("DELETE", &session, link), 403);
    }
    guarded.set_keys(&[&other]);
    for link in [&link, &passed_on] {
        assert_eq!(status("GET", &session, link), 401);
    }
}
