//! Tests with real server processes that one tenant cannot hurt another: quotas, shares of the
//! capacity for request bodies, and fair scheduling.

use std::fs;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};
use tempfile::TempDir;
use weir_solver::gallery;

use crate::http::access::{ApiKey, UNLIMITED, access_yaml, problem_code};
use crate::http::client::{Response, get, request};
use crate::http::monitoring::Scrape;
use crate::http::process::Process;
use crate::http::swarm::node::{IDENTITY, LONG_LEASE, Node, eventually};
use crate::http::swarm::proxy::PartitionMode;
use crate::http::systems::{poisson, request_for};
use crate::storage::Redis;

/// The size of an [`IDENTITY`] session in the store: 12 bytes per entry and 20 per row.
const IDENTITY_BYTES: u64 = 2 * 12 + 2 * 20;

/// A directory with a store and an access file for the tenants `greedy` and `polite`.
struct Settings(TempDir);

impl Settings {
    fn new(settings: &str) -> Self {
        let this = Self(tempfile::tempdir().unwrap());
        this.set(settings);
        this
    }

    fn with_quotas(quotas: &str) -> Self {
        let this = Self::new("");
        this.set_quotas(quotas);
        this
    }

    fn set(&self, settings: &str) {
        let yaml = access_yaml(&[&key("greedy"), &key("polite")], settings);
        fs::write(self.0.path().join("access.yaml"), yaml).unwrap();
    }

    /// Sets the quotas of the tenant `greedy`.
    fn set_quotas(&self, quotas: &str) {
        self.set(&format!("{UNLIMITED}\nquotas: {{tenants: {{greedy: {{{quotas}}}}}}}"));
    }

    fn start(&self, flags: &str) -> Process {
        let dir = self.0.path().display();
        let flags =
            format!("--access {dir}/access.yaml --store {dir}/db --durability sync {flags}");
        Process::start(&Vec::from_iter(flags.split_whitespace()))
    }
}

/// Starts a cluster node with the access file of `settings`.
fn join(settings: &Settings, redis: &Redis, flags: &str) -> Node {
    let dir = settings.0.path().display();
    Node::start(redis, &format!("{LONG_LEASE} --access {dir}/access.yaml {flags}"))
}

fn key(tenant: &str) -> ApiKey {
    ApiKey::new("user", tenant, "solve, change, metrics")
}

struct Client {
    address: SocketAddr,
    authorization: Option<String>,
}

/// Returns clients of the tenants `greedy` and `polite`.
fn clients(address: SocketAddr) -> [Client; 2] {
    ["greedy", "polite"].map(|tenant| Client { address, authorization: Some(key(tenant).header()) })
}

impl Client {
    fn send(&self, line: &str, body: &str) -> Response {
        let mut headers = vec![("content-type", "application/json")];
        headers.retain(|_| !body.is_empty());
        headers.extend(self.authorization.as_deref().map(|value| ("authorization", value)));
        request(self.address, line, &headers, body.as_bytes())
    }

    fn try_open(&self, body: &str) -> Response {
        self.send("POST /api/v1/sessions", body)
    }

    /// Opens a session and returns its path.
    #[track_caller]
    fn open(&self, body: &str) -> String {
        let opened = self.try_open(body).json();
        let id = opened["session_id"].as_str().unwrap_or_else(|| panic!("{opened}"));
        format!("/api/v1/sessions/{id}")
    }

    fn read(&self, session: &str) -> Response {
        self.send(&format!("GET {session}/solution?settled=1"), "")
    }

    fn x(&self, session: &str) -> Value {
        self.read(session).json()["x"].take()
    }

    fn state(&self, session: &str) -> Value {
        self.send(&format!("GET {session}"), "").json()["state"].take()
    }

    /// Adds 1 to an entry of `A`.
    fn add_entry(&self, session: &str, row: usize, col: usize) -> Response {
        let update = json!({ "delta_matrix": { "rows": [row], "cols": [col], "values": [1] } });
        self.send(&format!("POST {session}/costs"), &update.to_string())
    }

    fn replace(&self, session: &str, side: usize) -> Response {
        let system: Value = serde_json::from_str(&poisson(side, "cg", json!({}))).unwrap();
        let body = json!({ "matrix": system["matrix"], "vector": system["vector"] });
        self.send(&format!("PUT {session}/system"), &body.to_string())
    }

    /// Solves a system, and returns the frames.
    fn solve(&self, body: &str) -> Vec<Value> {
        self.send("POST /api/v1/solve-stream", body).frames().collect()
    }

    /// Starts a request with a body of `length` bytes, and sends all but the last.
    fn stall(&self, path: &str, length: usize) -> TcpStream {
        let authorization =
            self.authorization.as_ref().map(|it| format!("authorization: {it}\r\n"));
        let request = format!(
            "POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
             {}content-length: {length}\r\n\r\n{}",
            authorization.unwrap_or_default(),
            " ".repeat(length - 1)
        );
        let mut socket = TcpStream::connect(self.address).unwrap();
        // The server may already have rejected the request.
        let _ = socket.write_all(request.as_bytes());
        socket
    }

    /// Returns how often `quota` has been exceeded, according to the metrics.
    fn times_exceeded(&self, quota: &str) -> f64 {
        let scrape = Scrape::parse(&self.send("GET /metrics", "").text());
        scrape.sum(&format!("weir_quota_exceeded_total{{quota=\"{quota}\"}}"))
    }
}

/// Checks that `response` reports `quota` with its `limit`, and returns the problem.
#[track_caller]
fn expect_quota(response: Response, quota: &str, limit: u64) -> Value {
    let problem = response.json();
    assert_eq!(problem_code(&problem), "tenant-over-quota", "{problem}");
    assert_eq!((&problem["quota"], &problem["limit"]), (&json!(quota), &json!(limit)));
    assert!(problem["hint"].is_string(), "{problem}");
    problem
}

/// Returns a request for a system of 2 MB whose factorization needs hundreds of megabytes and more
/// than 10¹² operations, which takes at least 15 s.
fn long_factorization() -> String {
    request_for(&gallery::diagonally_dominant(16_000, 80_000, 1).unwrap(), "direct", json!({}))
}

fn padded(text: &str, length: usize) -> String {
    text.to_owned() + &" ".repeat(length - text.len())
}

/// Opens connections from 127.0.0.2 that send one request and the start of a second header.
fn stall_in_headers(address: SocketAddr, count: usize) -> Vec<TcpStream> {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let connect = |_| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 0, 2], 0)).into()).unwrap();
        socket.connect(&address.into()).unwrap();
        let mut socket = TcpStream::from(socket);
        // The server may close connections beyond its limit for one address.
        let _ = socket.write_all(b"GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\nGET /livez HT");
        socket
    };
    (0..count).map(connect).collect()
}

#[test]
fn solves_and_probes_succeed_while_a_tenant_exhausts_its_quotas_and_connections_stall() {
    let settings =
        Settings::with_quotas("sessions: 3, memory: 3MB, stored_bytes: 200kB, uploads: 2");
    let server = settings.start("--max-sessions 5 --max-memory 20MB --evictable-after 1h");
    let [greedy, polite] = clients(server.address);
    let _connections = stall_in_headers(server.address, 1_000);

    let problem =
        expect_quota(greedy.try_open(&poisson(220, "cg", json!({}))), "memory", 3_000_000);
    assert!(problem["retry_after_s"].is_null(), "{problem}");
    let grid = poisson(40, "cg", json!({ "live": true }));
    let stored = greedy.open(&grid);
    expect_quota(greedy.try_open(&grid), "stored_bytes", 200_000);
    let _sessions = [IDENTITY; 2].map(|body| greedy.open(body));
    let problem = expect_quota(greedy.try_open(IDENTITY), "sessions", 3);
    assert!(problem["retry_after_s"].is_number(), "{problem}");
    let mut uploads = vec![];
    let rejected = eventually("the uploads quota is exhausted", || {
        uploads.push(greedy.stall("/api/v1/sessions", 100_000));
        Some(greedy.try_open(&padded("{}", 50_000))).filter(|response| response.status == 429)
    });
    expect_quota(rejected, "uploads", 2);

    for method in ["cg", "direct", "hybrid"] {
        let frames = polite.solve(&poisson(40, method, json!({})));
        assert_eq!(frames.last().unwrap()["reason"], "converged");
        assert_eq!(["/livez", "/health"].map(|path| get(server.address, path).status), [200; 2]);
    }
    assert_eq!(polite.x(&polite.open(IDENTITY)), json!([0.0, 1.0]));
    let counts = ["memory", "stored_bytes", "sessions"].map(|quota| polite.times_exceeded(quota));
    assert_eq!(counts, [1.0; 3]);
    assert!(polite.times_exceeded("uploads") >= 1.0);

    drop(uploads);
    assert_eq!(greedy.send(&format!("DELETE {stored}"), "").status, 204);
    eventually("the quotas are free again", || {
        (greedy.try_open(&grid).status == 201).then_some(())
    });
}

#[test]
fn stored_bytes_include_labels_and_outputs() {
    let settings = Settings::with_quotas("stored_bytes: 4kB");
    let server = settings.start("");
    let [greedy, _] = clients(server.address);
    let session = greedy.open(IDENTITY);
    let output = |index| json!({ "name": format!("{index:0200}"), "indices": [0], "values": [1] });
    let put = |count| {
        let outputs = json!({ "outputs": Vec::from_iter((0..count).map(output)) });
        greedy.send(&format!("PUT {session}/outputs"), &outputs.to_string())
    };
    expect_quota(put(30), "stored_bytes", 4_000);
    assert_eq!(put(1).status, 200);
    let mut large: Value = serde_json::from_str(IDENTITY).unwrap();
    large["outputs"] = (0..30).map(output).collect();
    let large = large.to_string();
    expect_quota(greedy.try_open(&large), "stored_bytes", 4_000);
    expect_quota(greedy.send(&format!("PUT {session}/system"), &large), "stored_bytes", 4_000);
}

#[test]
fn stored_bytes_limit_updates_and_replacements_and_include_evicted_sessions() {
    // There is room for two sessions and one more entry.
    let limit = 2 * IDENTITY_BYTES + 12;
    let settings = Settings::with_quotas(&format!("sessions: 1, stored_bytes: {limit}B"));
    let mut server = settings.start("--evictable-after 100ms");
    let [greedy, _] = clients(server.address);
    let first = greedy.open(IDENTITY);
    let second = eventually("the first session makes room", || {
        let opened = greedy.try_open(IDENTITY).json();
        opened["session_id"].as_str().map(|id| format!("/api/v1/sessions/{id}"))
    });
    assert_eq!(greedy.state(&first), "evicted");
    expect_quota(greedy.try_open(IDENTITY), "stored_bytes", limit);
    assert_eq!(greedy.add_entry(&second, 0, 1).status, 200);
    expect_quota(greedy.add_entry(&second, 1, 0), "stored_bytes", limit);
    expect_quota(greedy.replace(&second, 2), "stored_bytes", limit);
    assert_eq!(greedy.add_entry(&second, 0, 1).status, 200, "an existing entry needs no space");
    assert_eq!(greedy.x(&second), json!([-2.0, 1.0]));
    assert_eq!(greedy.times_exceeded("stored_bytes"), 3.0);

    // After a restart, the session that does not fit into `sessions` still counts.
    server.kill();
    let server = settings.start("--evictable-after 1h");
    let [greedy, _] = clients(server.address);
    settings.set_quotas(&format!("stored_bytes: {}B", limit + IDENTITY_BYTES - 1));
    expect_quota(greedy.try_open(IDENTITY), "stored_bytes", limit + IDENTITY_BYTES - 1);
    assert_eq!(greedy.send(&format!("DELETE {first}"), "").status, 204);
    assert_eq!(greedy.add_entry(&second, 1, 0).status, 200);
}

#[test]
fn session_that_outgrows_the_memory_quota_is_evicted_or_ends() {
    let settings = Settings::with_quotas("memory: 10MB");
    let server = settings.start("--evictable-after 1h");
    let [greedy, polite] = clients(server.address);
    let frames = greedy.solve(&long_factorization());
    assert_eq!(frames.last().unwrap()["reason"], "memory_budget");
    let is_quota = |frame: &Value| problem_code(&frame["problem"]) == "tenant-over-quota";
    assert!(frames.iter().any(is_quota), "{frames:?}");

    // The grid needs 0.2 MB at admission, and 0.6 MB if it is factorized.
    settings.set_quotas("memory: 550kB");
    let frames = greedy.solve(&poisson(40, "hybrid", json!({})));
    assert_eq!(frames.last().unwrap()["reason"], "converged");

    let small = greedy.open(IDENTITY);
    expect_quota(greedy.replace(&small, 100), "memory", 550_000);
    assert_eq!(greedy.x(&small), json!([0.0, 1.0]));

    let grid = poisson(40, "direct", json!({ "live": true }));
    let (grown, expected) = (greedy.open(&grid), polite.x(&polite.open(&grid)));
    eventually("the session is evicted", || (greedy.state(&grown) == "evicted").then_some(()));
    expect_quota(greedy.read(&grown), "memory", 550_000);
    settings.set_quotas("memory: off");
    let (found, expected) =
        (greedy.x(&grown)[820].as_f64().unwrap(), expected[820].as_f64().unwrap());
    assert!((found - expected).abs() < 1e-6 * expected, "{found} {expected}");
}

#[test]
fn owner_applies_quotas_to_relayed_requests_and_a_takeover_loses_no_session() {
    let (redis, limit) = (Redis::start(), 2 * IDENTITY_BYTES + 12);
    let settings = Settings::with_quotas(&format!("sessions: 1, stored_bytes: {limit}B"));
    // Only the owner's file has quotas.
    let unlimited = Settings::with_quotas("");
    let relay = join(&unlimited, &redis, "--max-sessions 0");
    let mut owner = join(&settings, &redis, "--evictable-after 1h");
    let [greedy, polite] = clients(relay.address);
    let first = greedy.open(IDENTITY);
    expect_quota(greedy.try_open(IDENTITY), "sessions", 1);
    expect_quota(greedy.replace(&first, 3), "stored_bytes", limit);
    assert_eq!(polite.x(&polite.open(IDENTITY)), json!([0.0, 1.0]));

    // The owner serves no request of its own that would make it reload the file.
    settings.set_quotas("sessions: 2");
    let second = eventually("the owner has reloaded its quotas", || {
        let opened = greedy.try_open(IDENTITY).json();
        opened["session_id"].as_str().map(|id| format!("/api/v1/sessions/{id}"))
    });
    assert_eq!([&first, &second].map(|it| greedy.add_entry(it, 0, 1).status), [200; 2]);

    let strict = Settings::with_quotas("sessions: 1, stored_bytes: 1B");
    let successor = join(&strict, &redis, "--evictable-after 1h");
    drop(relay);
    owner.drain();
    let [greedy, _] = clients(successor.address);
    let mut responses = [&first, &second].map(|it| successor.retry_on_503(|| greedy.read(it)));
    responses.sort_by_key(|response| response.status);
    let [restored, rejected] = responses;
    assert_eq!(restored.status, 200);
    expect_quota(rejected, "sessions", 1);
    strict.set_quotas("stored_bytes: 1B");
    assert_eq!([greedy.x(&first), greedy.x(&second)], [json!([-1.0, 1.0]), json!([-1.0, 1.0])]);
}

#[test]
fn unfinished_bodies_of_a_link_or_a_tenant_leave_room_for_others() {
    const LENGTH: usize = 120 << 10;
    let settings = Settings::new(UNLIMITED);
    let server = settings.start("--max-body 128KiB --max-body-memory 1MiB");
    let [greedy, polite] = clients(server.address);
    let sessions = [&greedy, &polite].map(|client| client.open(IDENTITY));
    let link = greedy.send(&format!("POST {}/link", sessions[0]), "").json()["link"].take();
    let query = format!("?link={}", link.as_str().unwrap());
    let holder = Client { address: server.address, authorization: None };
    let id = |session: &str| session.rsplit('/').next().unwrap().to_owned();
    let verify = |client: &Client, query: &str, session: &str| {
        let body = padded(&json!({ "session_id": id(session) }).to_string(), LENGTH);
        client.send(&format!("POST /api/v1/verify{query}"), &body).status
    };
    let mut stalled = vec![];
    let mut exhaust = |client: &Client, query: &str| {
        let small = ["/api/v1/entries".to_owned(), format!("{}/solve", sessions[0])];
        for path in small.iter().cycle().take(32) {
            stalled.push(client.stall(&format!("{path}{query}"), 2));
        }
        eventually("the share is exhausted", || {
            stalled.push(client.stall(&format!("/api/v1/verify{query}"), LENGTH));
            (verify(client, query, &sessions[0]) == 503).then_some(())
        });
    };
    let check_served = |client: &Client, session: &str| {
        assert_eq!(verify(client, "", session), 200);
        let entries = json!({ "matrix": [[2]], "vector": [1], "entries": [0] }).to_string();
        assert_eq!(client.send("POST /api/v1/entries", &entries).status, 200);
    };
    exhaust(&holder, &query);
    check_served(&greedy, &sessions[0]);
    exhaust(&greedy, "");
    check_served(&polite, &sessions[1]);
}

#[test]
fn reads_of_unknown_sessions_are_rate_limited_and_other_reads_are_not() {
    let (redis, settings) = (Redis::start(), Settings::new("limits: {user: {requests: 6/1h}}"));
    let nodes = ["", ""].map(|flags| join(&settings, &redis, flags));
    let ([at_owner, _], [greedy, polite]) = (clients(nodes[0].address), clients(nodes[1].address));
    let session = at_owner.open(IDENTITY);
    assert_eq!(greedy.read(&session).status, 200);
    let unknown = ["00000000-0000-4000-8000-000000000000", "missing"];
    let unknown = unknown.map(|name| format!("/api/v1/sessions/{name}"));
    let statuses = unknown.iter().cycle().take(8).map(|session| greedy.read(session).status);
    assert_eq!(Vec::from_iter(statuses), [404, 404, 404, 404, 404, 404, 429, 429]);
    assert_eq!([greedy.read(&session).status, polite.read(&unknown[0]).status], [200, 404]);
}

#[test]
fn long_factorizations_do_not_delay_the_setup_of_another_tenant() {
    let settings = Settings::new(UNLIMITED);
    let server = settings.start("--workers 1");
    let [greedy, polite] = clients(server.address);
    let body = long_factorization();
    let mut frames = greedy.send("POST /api/v1/solve-stream", &body).frames();
    let prepared = frames.find(|frame| frame["type"] == "prepared").unwrap();
    let long = format!("/api/v1/sessions/{}", prepared["session_id"].as_str().unwrap());
    greedy.open(&body);

    let heavy = poisson(250, "direct", json!({}));
    let end = polite.send("POST /api/v1/solve-stream", &heavy).frames().last().unwrap();
    assert_eq!(end["reason"], "converged");
    let status = greedy.send(&format!("GET {long}"), "").json();
    assert!(status["end_reason"].is_null() && status["iteration"] == 0, "{status}");
}

#[test]
fn stored_bytes_quota_limits_a_tenants_feeds() {
    let settings = Settings::with_quotas("stored_bytes: 1KiB");
    let server = settings.start("");
    let append = |client: &Client, sequence: u64| {
        let update = json!({
            "feed": "prices",
            "source_node": "test",
            "sequence": sequence,
            "delta_costs": {"indices": [0], "values": [1]},
        });
        client.send("POST /api/v1/swarm/costs", &update.to_string()).status
    };
    let accepted = |client| (1..=20).take_while(|it| append(client, *it) == 200).count();
    let [greedy, polite] = clients(server.address);
    assert!((1..6).contains(&accepted(&greedy)));
    assert_eq!((append(&greedy, 21), accepted(&polite)), (409, 20));
}

#[test]
fn idempotency_keys_count_as_stored_bytes() {
    let settings = Settings::with_quotas("stored_bytes: 10000B");
    let server = settings.start("");
    let [greedy, _] = clients(server.address);
    let session = greedy.open(IDENTITY);
    let send = |sender: usize| {
        let costs = json!({"indices": [0], "values": [1]});
        let update =
            json!({"source_node": format!("n{sender}"), "sequence": 1, "delta_costs": costs});
        greedy.send(&format!("POST {session}/costs"), &update.to_string())
    };
    let rejected = (0..100).map(send).find(|response| response.status != 200);
    expect_quota(rejected.unwrap(), "stored_bytes", 10_000);
    assert_eq!(send(0).json()["status"], "duplicate");
    expect_quota(greedy.try_open(IDENTITY), "stored_bytes", 10_000);
    assert_eq!(greedy.send(&format!("DELETE {session}"), "").status, 204);
    greedy.open(IDENTITY);
}

#[test]
fn solves_of_one_tenant_do_not_purge_the_result_of_another() {
    let settings = Settings::new(UNLIMITED);
    let server = settings.start("--max-memory 1MiB");
    let [greedy, polite] = clients(server.address);
    let solve = |client: &Client| {
        let frames = client.solve(&poisson(20, "cg", json!({})));
        format!("/api/v1/sessions/{}", frames[0]["session_id"].as_str().unwrap())
    };
    let (result, first) = (solve(&polite), solve(&greedy));
    eventually("a session is purged", || {
        solve(&greedy);
        (greedy.read(&first).status == 404).then_some(())
    });
    assert_eq!(polite.read(&result).status, 200);
}

#[test]
fn link_holder_does_not_learn_the_address_of_an_unreachable_owner() {
    let (redis, settings) = (Redis::start(), Settings::new(UNLIMITED));
    let owner = join(&settings, &redis, "");
    let flags = format!("--lease 500ms --access {}/access.yaml", settings.0.path().display());
    let isolated = Node::start(&redis, &flags);
    owner.partition_from(&isolated, PartitionMode::Disconnect);
    let ([at_owner, _], [with_key, _]) = (clients(owner.address), clients(isolated.address));
    let session = at_owner.open(IDENTITY);
    let link = at_owner.send(&format!("POST {session}/link"), "").json()["link"].take();
    let (link, address) = (link.as_str().unwrap(), owner.advertised.to_string());
    let without_key = Client { address: isolated.address, authorization: None };
    let [solution, stream] = ["solution", "stream"].map(|it| format!("{session}/{it}"));
    for (path, status) in [(&*solution, 503), (&*stream, 503), ("/api/v1/sessions", 200)] {
        let is_named = || with_key.send(&format!("GET {path}"), "").text().contains(&address);
        eventually("the holder of a key sees the address", || is_named().then_some(()));
        let response = without_key.send(&format!("GET {path}?link={link}"), "");
        let (found, text) = (response.status, response.text());
        assert!(found == status && !text.contains(&address), "{path}: {text}");
    }
}
