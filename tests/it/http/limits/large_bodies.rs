//! Tests that 50 MB request bodies, and those that expand most when decoded, use bounded memory and
//! do not block other clients.

use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::support::http::client::{Response, get, post_json};
use crate::support::http::owner::is_relayed;
use crate::support::http::process::{MemoryPeak, Process};

const ROWS: usize = 740_000;

/// Writes a JSON array in HTTP chunks, so that the client never holds it in memory. Returns the
/// number of body bytes sent.
fn send_array(socket: &mut TcpStream, entries: usize, entry: impl Fn(usize) -> String) -> usize {
    let mut chunk = String::from("[");
    let mut sent = 0;
    for position in 0..entries {
        if position > 0 {
            chunk.push(',');
        }
        chunk += &entry(position);
        if chunk.len() > 60_000 {
            sent += send(socket, &chunk);
            chunk.clear();
        }
    }
    sent + send(socket, &(chunk + "]"))
}

fn send(socket: &mut TcpStream, chunk: &str) -> usize {
    socket.write_all(format!("{:x}\r\n{chunk}\r\n", chunk.len()).as_bytes()).unwrap();
    chunk.len()
}

/// Sends a bidiagonal system with 1.5 million entries and returns the body size in bytes.
fn send_large(socket: &mut TcpStream) -> usize {
    let head = "POST /api/v1/solve-stream HTTP/1.1\r\nhost: localhost\r\n\
                content-type: application/json\r\ntransfer-encoding: chunked\r\n\r\n";
    socket.write_all(head.as_bytes()).unwrap();

    // Entry `k` is in row `k / 2`: on the diagonal if `k` is even, and otherwise left of it. Both
    // entries of row 0 are on the diagonal.
    let entries = 2 * ROWS;
    let mut sent = send(
        socket,
        &format!(
            r#"{{"method": "jacobi", "options": {{"max_iterations": 1, "include_solution": false}},
                "matrix": {{"rows": {ROWS}, "cols": {ROWS}, "data": {{"values": "#
        ),
    );
    sent += send_array(socket, entries, |k| {
        let value = if k % 2 == 0 { "2.7182818284590451" } else { "-0.57721566490153287" };
        value.to_owned()
    });
    sent += send(socket, r#", "row_indices": "#);
    sent += send_array(socket, entries, |k| (k / 2).to_string());
    sent += send(socket, r#", "col_indices": "#);
    sent += send_array(socket, entries, |k| (k / 2).saturating_sub(k % 2).to_string());
    sent += send(socket, r#"}}, "vector": "#);
    sent += send_array(socket, ROWS, |_| "1".to_owned());
    sent += send(socket, "}");

    socket.write_all(b"0\r\n\r\n").unwrap();
    sent
}

/// Starts a server for memory measurements.
///
/// Transparent huge pages are disabled where the system has them, because they round memory regions
/// up to 2 MB, by an amount that varies between runs. A warm-up solve keeps one-time allocations in
/// the server out of the measurement.
fn measured_server() -> Process {
    let prelude = "export MIMALLOC_ALLOW_THP=0 WEIR_LOG_LEVEL=error";
    let flags = "--store none --memory-limit 16GiB --workers 2 --http-threads 1";
    let server = Process::start_with_shell_prelude(prelude, &Vec::from_iter(flags.split(' ')));
    assert!(post_json(server.address, "/api/v1/solve-stream", &dense_ones(2)).frames().count() > 0);
    server
}

#[test]
#[allow(clippy::disallowed_methods, reason = "the test measures the latency of other requests")]
fn fifty_megabyte_body_is_read_in_bounded_memory_without_blocking_others() {
    let server = measured_server();
    let address = server.address;
    assert_eq!(get(address, "/api/v1/health").status, 200);
    let peak = MemoryPeak::start(server.id());

    let done = AtomicBool::new(false);
    let (sent, max_latency, health_checks) = std::thread::scope(|scope| {
        let poller = scope.spawn(|| {
            let mut max_latency = Duration::ZERO;
            let mut health_checks = 0;
            while !done.load(Ordering::Relaxed) {
                let start = Instant::now();
                assert_eq!(get(address, "/api/v1/health").status, 200);
                max_latency = max_latency.max(start.elapsed());
                health_checks += 1;
            }
            (max_latency, health_checks)
        });

        let mut socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        let sent = send_large(&mut socket);
        let response = Response::read_from("POST /api/v1/solve-stream", socket);
        assert_eq!(response.status, 200);
        let frames: Vec<_> = response.frames().collect();
        assert_eq!(frames[0]["analysis"]["nonzeros"], 2 * ROWS - 1);
        assert_eq!(frames.last().unwrap()["reason"], "max_iterations");

        done.store(true, Ordering::Relaxed);
        let (max_latency, health_checks) = poller.join().unwrap();
        (sent, max_latency, health_checks)
    });

    assert!((50_000_000..=50 << 20).contains(&sent), "{sent}");
    assert!(
        health_checks > 20 && max_latency < Duration::from_secs(1),
        "health checks: {health_checks}, maximum latency: {max_latency:?}"
    );

    let growth = peak.growth();
    eprintln!(
        "sent {sent} bytes, peak memory grew by {growth} bytes, health checks: {health_checks}, \
         maximum latency: {max_latency:?}"
    );
    assert!(
        growth < 3 * sent as u64,
        "peak memory grew by {growth} bytes for a body of {sent} bytes"
    );
}

/// Returns a request with a dense matrix of ones, in the most compact JSON possible.
fn dense_ones(rows: usize) -> String {
    let row = format!("[{}]", vec!["1"; rows].join(","));
    format!(
        r#"{{"matrix": [{}], "vector": {row}, "method": "jacobi",
            "options": {{"max_iterations": 1, "include_solution": false}}}}"#,
        vec![row.as_str(); rows].join(",")
    )
}

#[test]
fn densest_json_body_stays_within_the_memory_bound() {
    let server = measured_server();
    let body = dense_ones(2_000);
    let peak = MemoryPeak::start(server.id());

    let opened = post_json(server.address, "/api/v1/solve-stream", &body).frames().next().unwrap();
    assert_eq!(opened["analysis"]["nonzeros"], 4_000_000);

    let growth = peak.growth();
    let sent = body.len() as u64;
    eprintln!("sent {sent} bytes, peak memory grew by {growth} bytes");
    // Each entry takes 2 bytes of text and 12 bytes in CSR form. Both are in memory at once, which
    // is 7 times the body size. Analyzing a symmetric matrix allocates nothing proportional to its
    // nonzeros. The bound allows one more body size for everything else; the measured total is 7.3
    // to 7.5 times.
    //
    // A relay node also encodes a record and a message for the owner, each 5 times the body size,
    // and the allocator may retain both.
    let copies = if is_relayed() { 10 * sent } else { 0 };
    assert!(
        growth < 8 * sent + copies,
        "peak memory grew by {growth} bytes for a body of {sent} bytes"
    );
}

#[test]
fn zeros_in_dense_rows_use_no_memory() {
    let server = measured_server();
    let rows = 2_000;
    let zeros = vec!["0"; rows];
    let unit_row = |index: usize| {
        let mut row = zeros.clone();
        row[index] = "1";
        format!("[{}]", row.join(","))
    };
    let matrix: Vec<String> = (0..rows).map(unit_row).collect();
    let body = format!(
        r#"{{"matrix": [{}], "vector": [{}], "method": "jacobi"}}"#,
        matrix.join(","),
        vec!["1"; rows].join(",")
    );
    let peak = MemoryPeak::start(server.id());

    let opened = post_json(server.address, "/api/v1/solve-stream", &body).frames().next().unwrap();
    assert_eq!(opened["analysis"]["nonzeros"], rows);

    let growth = peak.growth();
    let sent = body.len() as u64;
    eprintln!("sent {sent} bytes, peak memory grew by {growth} bytes");
    // Storing the zeros would take 7 times the body size.
    assert!(growth < 4 * sent, "peak memory grew by {growth} bytes for a body of {sent} bytes");
}
