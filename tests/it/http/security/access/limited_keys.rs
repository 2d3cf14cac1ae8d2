//! Tests of keys that are limited to reports, or to given sessions. The test of every route is in
//! `tests/tools/http/access/operations.rs`.

use std::fs;
use std::net::SocketAddr;

use serde_json::{Value, json};
use weir_protocol::storage::backup::EXPORT_MEDIA_TYPE;

use crate::support::deploy::weir;
use crate::support::http::access::{ApiKey, AuthServer, UNLIMITED, access_yaml, problem_code};
use crate::support::http::client::{Response, request, request_as};
use crate::support::http::process::Process;
use crate::support::http::reports::{agent, report, with_field, withdrawal};
use crate::support::http::websocket::client::{Socket, upgrade};
use crate::support::wait::eventually;

const FORBIDDEN: &str = "insufficient-permissions";
const UNKNOWN: &str = "unknown-session";

struct Client {
    address: SocketAddr,
    authorization: String,
}

impl Client {
    fn new(address: SocketAddr, key: &ApiKey) -> Self {
        Self { address, authorization: key.header() }
    }

    /// Sends a request to a `path` below `/api/v1`. A `body` of null is omitted.
    fn send(&self, method: &str, path: &str, body: &Value) -> Response {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let line = format!("{method} /api/v1/{path}");
        request_as(self.address, &line, Some(&self.authorization), &body)
    }

    fn get(&self, path: &str) -> Response {
        self.send("GET", path, &Value::Null)
    }

    fn post(&self, path: &str, body: &Value) -> Value {
        self.send("POST", path, body).json()
    }

    fn upload(&self, path: &str, media_type: &str, body: &[u8]) -> Response {
        let headers = [("authorization", &*self.authorization), ("content-type", media_type)];
        request(self.address, &format!("POST /api/v1/{path}"), &headers, body)
    }

    /// Creates a session, and returns its internal ID.
    #[track_caller]
    fn create(&self, system: &Value) -> String {
        let status = self.post("sessions", system);
        status["internal_id"].as_str().unwrap_or_else(|| panic!("{status}")).to_owned()
    }

    fn listed(&self, path: &str) -> Value {
        let sessions = self.get(path).json()["sessions"].take();
        sessions.as_array().unwrap().iter().map(|status| status["session_id"].clone()).collect()
    }

    fn x(&self, session: &str) -> Vec<f64> {
        let x = self.get(&format!("sessions/{session}/solution?settled=1")).json()["x"].take();
        x.as_array().unwrap().iter().map(|entry| entry.as_f64().unwrap().round()).collect()
    }

    fn socket(&self) -> Socket {
        let header = format!("authorization: {}\r\n", self.authorization);
        upgrade(self.address, "/ws/solver", &header).1
    }
}

fn owner_key() -> ApiKey {
    ApiKey::new("owner", "grid", "solve, change")
}

fn limited_key(sessions: &str) -> ApiKey {
    ApiKey::new("limited", "grid", "solve, change").limited_to(sessions)
}

/// Starts a server, and returns it with the clients of an unlimited key and of `key`.
fn start(key: &ApiKey) -> (AuthServer, Client, Client) {
    let server = AuthServer::start(&[&owner_key(), key], UNLIMITED);
    let address = server.inner.address;
    (server, Client::new(address, &owner_key()), Client::new(address, key))
}

/// Returns a persistent session in which `x` equals `b`.
fn system(name: Option<&str>) -> Value {
    json!({ "session_id": name, "persistent": true, "matrix": [[1, 0], [0, 1]], "vector": [1, 1] })
}

fn with_input(system: Value) -> Value {
    with_field(system, "inputs", json!([{ "name": "load", "b": { "1": 1 } }]))
}

fn increment() -> Value {
    json!({ "type": "cost_update", "delta_costs": { "indices": [1], "values": [100] } })
}

/// Returns the code of the problem in an acknowledgement, or else its status.
fn outcome(acknowledgement: &Value) -> String {
    match acknowledgement.get("problem") {
        Some(problem) => problem_code(problem),
        None => acknowledgement["status"].as_str().unwrap().to_owned(),
    }
}

/// Sends `messages` as an array, as a stream and on a WebSocket. Returns the outcomes on each.
fn send_on_each_transport(client: &Client, messages: &[Value]) -> [Vec<String>; 3] {
    let array = client.post("swarm/costs", &json!(messages));

    let lines = String::from_iter(messages.iter().map(|message| message.to_string() + "\n"));
    let stream = client.upload("swarm/costs", "application/x-ndjson", lines.as_bytes());

    let mut socket = client.socket();
    for message in messages {
        socket.send_json(message);
    }
    [
        array["results"].as_array().unwrap().iter().map(outcome).collect(),
        stream.frames().take(messages.len()).map(|line| outcome(&line)).collect(),
        messages.iter().map(|_| outcome(&socket.next_of_type("cost_acknowledgement"))).collect(),
    ]
}

#[test]
fn reports_are_applied_and_the_updates_between_them_rejected_on_every_transport() {
    let (_server, owner, meter) = start(&ApiKey::new("meter", "grid", "report"));
    owner.create(&with_input(system(Some("city"))));

    let to_city = |message| with_field(message, "session_id", "city");
    let costs = json!({ "indices": [0], "values": [7] });
    let messages = [
        to_city(json!({ "type": "cost_report", "node_id": "north", "local_costs": costs })),
        to_city(increment()),
        to_city(json!({ "type": "cost_update", "inputs": { "load": 100 } })),
        with_field(increment(), "feed", "prices"),
        to_city(json!({ "type": "cost_report", "node_id": "north", "inputs": { "load": 2 } })),
    ];
    for outcomes in send_on_each_transport(&meter, &messages) {
        assert_eq!(outcomes, ["accepted", FORBIDDEN, FORBIDDEN, FORBIDDEN, "accepted"]);
    }
    for update in &messages[1..4] {
        assert_eq!(meter.post("swarm/costs", update)["required_permission"], "change");
    }

    assert_eq!(owner.x("city"), [7.0, 3.0]);
    assert_eq!(owner.get("feeds").json()["feeds"], json!([]));
}

#[test]
fn key_for_reports_joins_and_withdraws() {
    let (_server, owner, meter) = start(&ApiKey::new("meter", "grid", "report"));
    owner.create(&system(Some("city")));

    let joined = meter.post("swarm/join", &json!({ "session_id": "city", "node_id": "north" }));
    assert_eq!(joined["unknowns"], 2, "{joined}");
    assert_eq!(meter.post("swarm/join", &agent("south", 1))["signature_required"], true);
    for message in [report("north", 1, 7.0), withdrawal("north")] {
        assert_eq!(meter.post("sessions/city/costs", &message)["status"], "accepted");
    }
    assert_eq!(owner.get("sessions/city").json()["agents"][0]["state"], "left");
}

#[test]
fn limited_key_updates_only_its_sessions_on_every_transport() {
    let (_server, owner, limited) = start(&limited_key("own"));
    let [own, other] = ["own", "other"].map(|name| owner.create(&system(Some(name))));

    for hidden in ["other", &other] {
        let to = |session: &str| with_field(increment(), "session_id", session);
        let messages = [to("own"), to(&own), with_field(increment(), "feed", "prices"), to(hidden)];
        for outcomes in send_on_each_transport(&limited, &messages) {
            assert_eq!(outcomes, ["accepted", "accepted", FORBIDDEN, UNKNOWN]);
        }

        for kind in ["subscribe", "verify", "cancel"] {
            let response = limited.socket().request(&json!({ "type": kind, "session_id": hidden }));
            assert_eq!(problem_code(&response["problem"]), UNKNOWN, "{kind}: {response}");
        }
    }
    assert_eq!([owner.x("own"), owner.x("other")], [[1.0, 1201.0], [1.0, 1.0]]);
}

#[test]
fn limited_key_creates_imports_and_lists_only_its_sessions() {
    let (_server, owner, limited) = start(&limited_key("own, moved"));
    let [other, moved] = ["other", "moved"].map(|name| {
        owner.create(&system(Some(name)));
        owner.get(&format!("sessions/{name}/export")).bytes()
    });
    assert_eq!(owner.send("DELETE", "sessions/moved", &Value::Null).status, 204);

    let follower = with_field(system(Some("own")), "feeds", json!(["prices"]));
    for refused in [system(None), system(Some("free")), system(Some("other")), follower] {
        assert_eq!(problem_code(&limited.post("sessions", &refused)), FORBIDDEN, "{refused}");
    }
    limited.create(&system(Some("own")));
    let import = |export: Vec<u8>| limited.upload("import", EXPORT_MEDIA_TYPE, &export).status;
    assert_eq!([other, moved].map(import), [403, 201]);

    for path in ["sessions", "status"] {
        assert_eq!(limited.listed(path), json!(["moved", "own"]));
        assert_eq!(owner.listed(path), json!(["moved", "other", "own"]));
    }
    assert_eq!(owner.get("feeds").json()["feeds"], json!([]));
}

#[test]
fn limited_key_joins_only_its_sessions_and_registers_no_signing_key() {
    let (_server, owner, limited) = start(&limited_key("own"));
    let other = owner.create(&system(Some("other")));
    owner.create(&system(Some("own")));
    let join = |session: &str, body| {
        problem_code(&limited.post("swarm/join", &with_field(body, "session_id", session)))
    };

    let unsigned = || json!({ "node_id": "north" });
    assert_eq!(["other", &other, "own"].map(|id| join(id, unsigned())), [UNKNOWN, UNKNOWN, ""]);
    assert_eq!(join("own", agent("south", 1)), FORBIDDEN);
    assert_eq!(owner.get("swarm/agents").json()["agents"], json!([]));

    owner.post("swarm/join", &agent("south", 1));
    assert_eq!(join("own", agent("south", 1)), "");

    // An import would register the keys of the session's agents.
    let export = limited.get("sessions/own/export").bytes();
    let (_server, owner, limited) = start(&limited_key("own"));
    assert_eq!(limited.upload("import", EXPORT_MEDIA_TYPE, &export).status, 403);
    assert_eq!(owner.listed("sessions"), json!([]));
    assert_eq!(owner.upload("import", EXPORT_MEDIA_TYPE, &export).status, 201);
}

#[test]
fn link_stops_working_when_its_key_loses_the_session() {
    let (server, owner, limited) = start(&limited_key("own, other"));
    let own = owner.create(&system(Some("own")));
    let link = limited.post("sessions/own/link", &Value::Null)["link"].take();
    let line = format!("GET /api/v1/sessions/{own}?link={}", link.as_str().unwrap());

    assert_eq!(server.request(&line, None, "").status, 200);
    server.set_keys(&[&owner_key(), &limited_key("other")]);
    assert_eq!(server.request(&line, None, "").status, 404);
}

#[test]
fn socket_continues_only_with_a_key_for_all_sessions_that_it_could_subscribe_to() {
    let key = |secret: &str, sessions: &str| {
        ApiKey::with_secret(secret, "owner", "grid", "solve, change").limited_to(sessions)
    };
    let keys = [key("weir_a", "own"), key("weir_b", "other"), key("weir_c", "own, other")];
    let [own, other, both] = &keys;
    let server = AuthServer::start(&[&owner_key(), own, other, both], UNLIMITED);
    let address = server.inner.address;
    let owner = Client::new(address, &owner_key());
    owner.create(&system(Some("own")));
    let link = owner.post("sessions/own/link", &Value::Null)["link"].take();

    let accepts = |mut socket: Socket, key: &ApiKey| {
        socket.request(&json!({ "type": "authorize", "token": key.secret }))["type"] == "authorized"
    };
    let with_link =
        || upgrade(address, &format!("/ws/solver?link={}", link.as_str().unwrap()), "").1;
    let with_own = || Client::new(address, own).socket();
    assert_eq!(keys.each_ref().map(|key| accepts(with_link(), key)), [true, false, true]);
    assert_eq!(keys.each_ref().map(|key| accepts(with_own(), key)), [true, false, true]);
    assert!(!accepts(owner.socket(), both));
}

#[test]
fn limit_holds_for_evicted_sessions_and_those_that_only_the_store_has() {
    let dir = tempfile::tempdir().unwrap();
    let [access, store] = ["access.yaml", "store"].map(|name| dir.path().join(name));
    fs::write(&access, access_yaml(&[&owner_key(), &limited_key("own")], UNLIMITED)).unwrap();
    let start = |limits: &[&str]| {
        let flags = ["--access", access.to_str().unwrap(), "--store", store.to_str().unwrap()];
        Process::start(&[&flags[..], limits].concat())
    };
    let assert_hidden = |server: &Process, hidden: &[String]| {
        let limited = Client::new(server.address, &limited_key("own"));
        for id in hidden {
            for (method, suffix) in
                [("GET", ""), ("GET", "/solution"), ("GET", "/export"), ("DELETE", "")]
            {
                let response =
                    limited.send(method, &format!("sessions/{id}{suffix}"), &Value::Null);
                assert_eq!(response.status, 404, "{method} {id}{suffix}");
            }
        }
        assert_eq!(limited.listed("sessions"), json!(["own"]));
        assert_eq!(limited.get("sessions/own/export").status, 200);
        let listed = Client::new(server.address, &owner_key()).listed("sessions");
        assert_eq!(listed.as_array().unwrap().len(), 4, "{listed}");
    };

    // There is room for one session, so each is created only once the previous one is evicted.
    let mut server = start(&["--max-sessions", "1", "--evictable-after", "100ms"]);
    let owner = Client::new(server.address, &owner_key());
    let [_, other, unnamed, _] = [Some("own"), Some("other"), None, Some("last")].map(|name| {
        eventually("there is room", || {
            owner.post("sessions", &system(name))["internal_id"].as_str().map(str::to_owned)
        })
    });
    assert_eq!(owner.get("sessions/other").json()["state"], "evicted");
    let hidden = ["other".to_owned(), other, unnamed];
    assert_hidden(&server, &hidden);

    server.kill();
    let server = start(&["--max-sessions", "0"]);
    assert_hidden(&server, &hidden);
    let limited = Client::new(server.address, &limited_key("own"));
    assert_eq!(limited.get("sessions/own/solution").status, 429);
    assert_eq!(limited.send("DELETE", "sessions/own", &Value::Null).status, 204);
}

#[test]
fn only_a_permitted_use_of_inputs_raises_the_format() {
    let dir = tempfile::tempdir().unwrap();
    let [access, store] = ["access.yaml", "store"].map(|name| dir.path().join(name));
    let keys = [
        owner_key(),
        limited_key("own"),
        ApiKey::new("meter", "grid", "report").limited_to("own"),
        ApiKey::new("reader", "grid", "read"),
    ];
    fs::write(&access, access_yaml(&keys.each_ref(), UNLIMITED)).unwrap();
    let server =
        Process::start(&["--access", access.to_str().unwrap(), "--store", store.to_str().unwrap()]);
    let [owner, limited, meter, reader] = keys.map(|key| Client::new(server.address, &key));
    let format = || fs::read_to_string(store.join("format")).unwrap();
    let [own, other] = ["own", "other"].map(|name| owner.create(&system(Some(name))));

    let declare =
        json!({ "type": "cost_update", "add_inputs": [{ "name": "load", "b": { "1": 1 } }] });
    let reported = json!({ "type": "cost_report", "node_id": "north", "inputs": { "load": 2 } });
    for (client, session, message, expected) in [
        (&limited, &other, &declare, UNKNOWN),
        (&meter, &other, &reported, UNKNOWN),
        (&meter, &own, &declare, FORBIDDEN),
        (&reader, &own, &reported, FORBIDDEN),
        (&meter, &own, &report("north", 1, 7.0), "accepted"),
    ] {
        let message = with_field(message.clone(), "session_id", session.as_str());
        assert_eq!(outcome(&client.socket().request(&message)), expected, "{message}");
    }
    let published = with_field(declare.clone(), "feed", "prices");
    assert_eq!(problem_code(&limited.post("swarm/costs", &published)), FORBIDDEN);
    assert_eq!(problem_code(&limited.post("sessions", &with_input(system(None)))), FORBIDDEN);
    assert_eq!(format(), "17\n");

    assert_eq!(limited.post("sessions/own/costs", &declare)["status"], "accepted");
    assert_eq!(format(), "18\n");
}

#[test]
fn command_generates_a_limited_key_but_none_with_permissions_for_the_whole_server() {
    let dir = tempfile::tempdir().unwrap();
    let access = dir.path().join("access.yaml");
    fs::write(&access, access_yaml(&[&owner_key()], UNLIMITED)).unwrap();
    let generate = |flags: &str| {
        let flags = format!("key --name meter --tenant grid {flags}");
        weir().args(flags.split(' ')).current_dir(&dir).output().unwrap()
    };
    for flags in ["--permissions admin --sessions own", "--permissions read --sessions own*"] {
        let refused = generate(flags);
        assert_eq!((refused.status.code(), refused.stdout), (Some(2), vec![]), "{flags}");
    }

    let key = generate("--permissions report --sessions own,007 --add access.yaml").stdout;
    let server = Process::start(&["--access", access.to_str().unwrap(), "--store", "none"]);
    let owner = Client::new(server.address, &owner_key());
    let authorization = format!("Bearer {}", String::from_utf8(key).unwrap().trim());
    let meter = Client { address: server.address, authorization };
    let statuses = ["own", "007", "7"].map(|name| {
        owner.create(&system(Some(name)));
        meter.send("POST", &format!("sessions/{name}/costs"), &report("north", 1, 7.0)).status
    });
    assert_eq!(statuses, [200, 200, 404]);
}
