//! Exports spans to a collector that fails.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use rustix::process::Signal;

use crate::support::http::monitoring::{ENDPOINT, Scrape, await_metric, start, traced_post};
use crate::support::wait::eventually;

const DROPPED: &str = r#"weir_telemetry_dropped_total{destination="otlp"}"#;
const FAILURES: &str = r#"weir_telemetry_export_failures_total{destination="otlp"}"#;

/// Responds to the next request with `head`, which is a status and any headers. Returns its body.
fn respond(collector: &TcpListener, head: &str) -> Vec<u8> {
    collector.set_nonblocking(true).unwrap();
    let (socket, _) = eventually("spans are posted", || collector.accept().ok());
    socket.set_nonblocking(false).unwrap();
    let mut socket = BufReader::new(socket);

    let headers = (&mut socket).lines().map(Result::unwrap).take_while(|line| !line.is_empty());
    let lengths =
        headers.filter_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok());
    let mut body = vec![0; lengths.sum()];
    socket.read_exact(&mut body).unwrap();

    let response = format!("HTTP/1.1 {head}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
    socket.get_mut().write_all(response.as_bytes()).unwrap();
    body
}

#[test]
fn batch_is_retried_up_to_three_times_if_its_status_allows() {
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", collector.local_addr().unwrap());
    // No retry is late, however busy the machine is.
    let server = start("", &[(ENDPOINT, &url), ("OTEL_EXPORTER_OTLP_TIMEOUT", "600000")]);

    let cases: [(&[&str], f64); 5] = [
        (&["503 Unavailable", "429 Too Many", "502 Bad Gateway", "200 OK"], 0.0),
        (&["504 Timeout"; 4], 1.0),
        (&["500 Error"], 2.0),
        (&["400 Bad Request"], 3.0),
        (&["200 OK"], 3.0),
    ];
    let mut previous = vec![];
    for (statuses, dropped) in cases {
        assert_eq!(traced_post(&server, "/none", "", "01"), 404);
        let bodies = Vec::from_iter(statuses.iter().map(|status| respond(&collector, status)));
        assert!(bodies.iter().all(|body| *body == bodies[0] && *body != previous), "{statuses:?}");
        await_metric(server.address, DROPPED, dropped);
        previous.clone_from(&bodies[0]);
    }
    await_metric(server.address, FAILURES, 9.0);
}

#[test]
fn batch_is_dropped_if_retry_after_exceeds_the_time_for_retries() {
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = start("", &[(ENDPOINT, &format!("http://{}", collector.local_addr().unwrap()))]);
    assert_eq!(traced_post(&server, "/none", "", "01"), 404);
    respond(&collector, "503 Unavailable\r\nretry-after: 20");

    await_metric(server.address, DROPPED, 1.0);
    assert!(collector.accept().is_err());
}

#[test]
fn unresponsive_collector_delays_no_client_and_its_queue_is_bounded() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut server = start("", &[(ENDPOINT, &format!("http://{}", silent.local_addr().unwrap()))]);
    (0..5_000).for_each(|_| assert_eq!(traced_post(&server, "/none", "", "01"), 404));
    assert!(Scrape::of(server.address).sum(DROPPED) >= 5_000.0 - 4_096.0);
    drop(silent);
    eventually("all spans are dropped", || {
        (Scrape::of(server.address).sum(DROPPED) == 5_000.0).then_some(())
    });
    server.signal(Signal::TERM);
    assert!(server.wait().unwrap().success());
}

#[test]
fn standard_variables_turn_tracing_off() {
    for variable in [("OTEL_SDK_DISABLED", "TRUE"), ("OTEL_TRACES_EXPORTER", "none")] {
        let collector = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", collector.local_addr().unwrap());
        let mut server = start("", &[(ENDPOINT, &url), variable]);
        assert_eq!(traced_post(&server, "/none", "", "01"), 404);

        // A shutdown sends the remaining spans.
        server.signal(Signal::TERM);
        assert!(server.wait().unwrap().success());
        collector.set_nonblocking(true).unwrap();
        assert!(collector.accept().is_err(), "{variable:?}");
    }
}
