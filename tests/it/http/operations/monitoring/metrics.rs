//! Compares the metrics of one server with its clients' own counts.

use std::io::Write;
use std::net::TcpStream;
use std::process::Command;

use serde_json::json;

use crate::support::http::access::{ApiKey, AuthServer};
use crate::support::http::client::{get, post_json, request};
use crate::support::http::monitoring::{ADD_ONE, Scrape, await_metric, open, start};
use crate::support::http::systems::{long_running, poisson};
use crate::support::http::websocket::client::upgrade;
use crate::support::sweep::sample_or_full;
use crate::support::wait::eventually;

#[test]
fn number_of_series_does_not_depend_on_sessions_paths_or_methods() {
    let server = start("--log-level warn", &[]);
    let add_sessions_and_list_series = |numbers: std::ops::Range<u32>| {
        for number in numbers.clone() {
            let session = open(server.address, &format!("grid-{number}"));
            assert_eq!(post_json(server.address, &format!("{session}/costs"), ADD_ONE).status, 200);
            assert_eq!(
                request(server.address, &format!("M{number} /{number}"), &[], b"").status,
                404
            );
        }
        await_metric(server.address, "weir_sessions{", numbers.end.into());
        Vec::from_iter(Scrape::of(server.address).0.into_keys())
    };

    let few = add_sessions_and_list_series(0..10);
    assert_eq!(few, add_sessions_and_list_series(10..sample_or_full(100, 1_000)));
    for series in &few {
        assert!(series.starts_with("weir_"), "{series}");
        assert!(!series.contains("grid"), "{series}");
    }
}

#[test]
fn solves_are_counted_by_method_and_outcome() {
    let server = start("", &[]);
    let solve = |method, options| {
        let frames =
            post_json(server.address, "/api/v1/solve-stream", &poisson(20, method, options));
        frames.frames().last().unwrap()["iterations"].as_f64().unwrap()
    };
    let cg = solve("cg", json!({}));
    let jacobi = solve("jacobi", json!({ "max_iterations": 7 }));
    let scrape = Scrape::of(server.address);
    for (series, value) in [
        (r#"weir_solves_total{method="cg",outcome="converged"}"#, 1.0),
        (r#"weir_solves_total{method="jacobi",outcome="max_iterations"}"#, 1.0),
        ("weir_solves_total", 2.0),
        (r#"weir_iterations_total{method="cg"}"#, cg),
        (r#"weir_iterations_total{method="jacobi"}"#, jacobi),
        ("weir_initial_connection_duration_seconds_count", 2.0),
        ("weir_solve_duration_seconds_count", 2.0),
    ] {
        assert_eq!(scrape.sum(series), value, "{series}");
    }
}

#[test]
fn staleness_grows_while_an_update_is_unsettled_but_not_for_a_singular_system() {
    const STALENESS: &str = "weir_oldest_unsettled_update_age_seconds";
    let server = start("", &[]);
    let address = server.address;
    let session = open(server.address, "grid");
    let singular = r#"{"matrix_updates": [{"row": 1, "col": 1, "new_value": 0}]}"#;
    assert_eq!(post_json(address, &format!("{session}/costs"), singular).status, 200);
    eventually("the system is unsolvable", || {
        let scrape = Scrape::of(address);
        scrape.0.keys().any(|series| series.contains("unsolvable")).then_some(())
    });
    assert_eq!(Scrape::of(address).sum(STALENESS), 0.0);

    let options = json!({ "live": true, "max_iterations": 1_000_000 });
    let slow = post_json(address, "/api/v1/sessions", &poisson(150, "jacobi", options)).json();
    let slow = format!("/api/v1/sessions/{}", slow["session_id"].as_str().unwrap());
    assert_eq!(post_json(address, &format!("{slow}/costs"), ADD_ONE).status, 200);
    eventually("the update is stale", || (Scrape::of(address).sum(STALENESS) > 0.2).then_some(()));
    assert_eq!(request(address, &format!("DELETE {slow}"), &[], b"").status, 204);
    await_metric(address, STALENESS, 0.0);
}

#[test]
fn subscriber_that_stops_reading_is_slow_and_then_dropped() {
    let server = start("--stall-timeout 3s", &[]);
    let _unread = post_json(server.address, "/api/v1/solve-stream", &long_running(60));
    await_metric(server.address, "weir_slow_subscribers", 1.0);
    await_metric(server.address, "weir_subscribers_dropped_total", 1.0);
    await_metric(server.address, "weir_slow_subscribers", 0.0);
    eventually("the stream is closed", || {
        (Scrape::of(server.address).0["weir_subscribers"] == 0.0).then_some(())
    });
    assert!(Scrape::of(server.address).sum("weir_frames_conflated_total") > 0.0);
}

#[test]
fn scraping_needs_its_permission_is_not_rate_limited_and_counts_denials() {
    let scraper = ApiKey::new("p", "ops", "metrics");
    let reader = ApiKey::new("r", "grid", "read");
    let server = AuthServer::start(&[&scraper, &reader], "limits: {user: {requests: 3/1h}}");
    let status = |line: &str, header: Option<&str>| server.request(line, header, "").status;

    for line in ["GET /metrics", "GET /api/v1/cluster"] {
        assert_eq!(status(line, None), 401);
        assert_eq!(status(line, Some("Bearer weir_wrong")), 401);
        assert_eq!(status(line, Some(&reader.header())), 403);
    }

    let header = format!("authorization: {}\r\n", reader.header());
    let (_, mut socket) = upgrade(server.inner.address, "/ws/solver", &header);
    let costs = json!({ "indices": [0], "values": [1] });
    socket.send_json(&json!({ "type": "cost_update", "session_id": "grid", "delta_costs": costs }));
    assert_eq!(socket.json()["status"], "rejected");
    socket.send_json(&json!({ "type": "authorize", "token": "weir_wrong" }));
    assert_eq!(socket.json()["type"], "error");

    let listings = (0..5).map(|_| status("GET /api/v1/sessions", Some(&scraper.header())));
    assert_eq!(listings.filter(|status| *status == 429).count(), 2);

    let text = server.request("GET /metrics", Some(&scraper.header()), "").text();
    let scrape = Scrape::parse(&text);
    let failures =
        |code| scrape.sum(&format!("weir_authentication_failures_total{{reason=\"{code}"));
    assert_eq!(failures("authentication"), 2.0);
    // Two requests and the `authorize` message.
    assert_eq!(failures("invalid"), 3.0);
    // Two requests and the update of the reader, and the three listings within the rate limit.
    assert_eq!(failures("insufficient"), 6.0);
    assert_eq!(scrape.sum("weir_rate_limited_total"), 2.0);
}

#[test]
fn hanging_disk_is_a_failing_store_and_an_abandoned_request_is_counted() {
    let dir = tempfile::tempdir().unwrap();
    let server = start(&format!("--store {} --durability sync", dir.path().display()), &[]);
    let address = server.address;
    let session = open(server.address, "grid");

    // Without its lock, the store reads its format again. Opening a pipe that has no writer blocks.
    let format = dir.path().join("format");
    std::fs::remove_file(&format).unwrap();
    assert!(Command::new("mkfifo").arg(format).status().unwrap().success());
    std::fs::remove_file(dir.path().join("lock")).unwrap();

    let body = r#"{"matrix": [[2]], "vector": [1]}"#;
    let mut socket = TcpStream::connect(address).unwrap();
    let head = format!("PUT {session}/system HTTP/1.1\r\ncontent-type: application/json");
    write!(socket, "{head}\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}", body.len())
        .unwrap();
    await_metric(address, "weir_store_failing", 1.0);
    assert_eq!(get(address, "/health").json()["status"], "degraded");

    drop(socket);
    let is_abandoned = |series: &String| series.contains(r#"/system",status="499""#);
    eventually("the request is counted", || {
        Scrape::of(address).0.keys().any(is_abandoned).then_some(())
    });
}

#[test]
#[cfg(target_os = "linux")]
fn process_metrics_agree_with_the_kernel() {
    let server = start("", &[]);
    open(server.address, "grid");
    let read =
        |file: &str| std::fs::read_to_string(format!("/proc/{}/{file}", server.id())).unwrap();
    let first_number_after = |label: &str, file: &str| -> f64 {
        let text = read(file);
        let (_, rest) = text.split_once(label).unwrap();
        rest.split_whitespace().next().unwrap().parse().unwrap()
    };
    // Fields 14 and 15 are the user and system times, in hundredths of a second.
    let cpu_seconds = || -> f64 {
        let stat = read("stat");
        let times = stat.split(' ').skip(13).take(2);
        times.map(|ticks| ticks.parse::<f64>().unwrap()).sum::<f64>() / 100.0
    };

    // The server keeps running, so one scrape need not agree with a later reading.
    eventually("the process metrics agree with /proc", || {
        let scrape = Scrape::of(server.address);
        let descriptors = std::fs::read_dir(format!("/proc/{}/fd", server.id())).unwrap().count();
        let expected = [
            ("cpu_seconds_total", cpu_seconds(), 0.005),
            ("resident_memory_bytes", 1024.0 * first_number_after("VmRSS:", "status"), 4e6),
            ("virtual_memory_bytes", 1024.0 * first_number_after("VmSize:", "status"), 4e6),
            ("threads", first_number_after("Threads:", "status"), 0.0),
            ("max_fds", first_number_after("Max open files", "limits"), 0.0),
            // The scrape itself holds a connection and reads /proc.
            ("open_fds", descriptors as f64, 4.0),
        ];
        let agrees = expected.iter().all(|(name, value, tolerance)| {
            (scrape.sum(&format!("weir_process_{name}")) - value).abs() <= *tolerance
        });
        agrees.then_some(())
    });
}
