//! Tests with real server processes that one tenant cannot hurt another: quotas, shares of the
//! capacity for request bodies, and fair scheduling.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};
use weir_solver::gallery;

use crate::support::http::access::{UNLIMITED, problem_code};
use crate::support::http::client::get;
use crate::support::http::systems::{IDENTITY, poisson, request_for};
use crate::support::http::tenants::{Client, IDENTITY_BYTES, Settings, clients, expect_quota};
use crate::support::wait::eventually;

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
    let grown = greedy.open(&grid);
    let expected = polite.x(&polite.open(&grid));
    eventually("the session is evicted", || (greedy.state(&grown) == "evicted").then_some(()));
    expect_quota(greedy.read(&grown), "memory", 550_000);

    settings.set_quotas("memory: off");
    let found = greedy.x(&grown)[820].as_f64().unwrap();
    let expected = expected[820].as_f64().unwrap();
    assert!((found - expected).abs() < 1e-6 * expected, "{found} {expected}");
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
    let link_holder = Client { address: server.address, authorization: None };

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

    exhaust(&link_holder, &query);
    check_served(&greedy, &sessions[0]);
    exhaust(&greedy, "");
    check_served(&polite, &sessions[1]);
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
    let append_until_rejected =
        |client| (1..=20).take_while(|number| append(client, *number) == 200).count();
    let [greedy, polite] = clients(server.address);
    assert!((1..6).contains(&append_until_rejected(&greedy)));
    assert_eq!((append(&greedy, 21), append_until_rejected(&polite)), (409, 20));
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
    let result = solve(&polite);
    let first = solve(&greedy);
    eventually("a session is purged", || {
        solve(&greedy);
        (greedy.read(&first).status == 404).then_some(())
    });
    assert_eq!(polite.read(&result).status, 200);
}
