//! Bodies of 50 MB, and bodies that grow most: decoded in bounded memory while everybody else is served.

use std::io::Write;
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::thread::disable_transparent_huge_pages;

use crate::http::client::{Response, get, post_json};
use crate::http::owner::is_relayed;
use crate::http::process::peak_bytes;
use crate::http::server::TestServer;

const ROWS: usize = 740_000;

/// Writes a JSON array in HTTP chunks, so that the sender never holds it.
fn send_array(socket: &mut TcpStream, entries: usize, entry: impl Fn(usize) -> String) -> usize {
    let (mut chunk, mut sent) = (String::from("["), 0);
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

/// Sends a bidiagonal system of 1.5 million entries and returns the size of its body.
fn send_large(socket: &mut TcpStream) -> usize {
    let head = "POST /api/v1/solve-stream HTTP/1.1\r\nhost: localhost\r\n\
                content-type: application/json\r\ntransfer-encoding: chunked\r\n\r\n";
    socket.write_all(head.as_bytes()).unwrap();
    let entries = 2 * ROWS;
    let mut sent = send(
        socket,
        &format!(
            r#"{{"method": "jacobi", "options": {{"max_iterations": 1, "include_solution": false}},
                "matrix": {{"rows": {ROWS}, "cols": {ROWS}, "data": {{"values": "#
        ),
    );
    sent += send_array(socket, entries, |k| match k % 2 {
        0 => "2.7182818284590451".to_owned(),
        _ => "-0.57721566490153287".to_owned(),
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

/// A server whose memory is counted as it is used. Huge pages would round every part of it up to 2 MB, by an amount that
/// changes from run to run; a system without them has nothing to turn off.
///
/// It has solved once. What the first request sets up in server and client is no part of what a body costs.
fn measured_server() -> TestServer {
    let _ = disable_transparent_huge_pages(true);
    let server = TestServer::with_config(|http, _| http.threads = 1);
    assert!(post_json(server.address, "/api/v1/solve-stream", &dense_ones(2)).frames().count() > 0);
    server
}

#[test]
#[allow(clippy::disallowed_methods, reason = "how long others wait is the claim")]
fn fifty_megabyte_body_is_read_in_bounded_memory_without_blocking_others() {
    let server = measured_server();
    let address = server.address;
    assert_eq!(get(address, "/api/v1/health").status, 200);
    let before = peak_bytes(std::process::id());
    let done = AtomicBool::new(false);
    let (sent, max_latency, health_checks) = std::thread::scope(|scope| {
        let poller = scope.spawn(|| {
            let (mut max_latency, mut health_checks) = (Duration::ZERO, 0);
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
        "{health_checks} asked, {max_latency:?} longest"
    );
    let growth = peak_bytes(std::process::id()) - before;
    eprintln!(
        "{sent} bytes sent, {growth} bytes at the peak, {health_checks} others, longest {max_latency:?}"
    );
    assert!(growth < 3 * sent as u64, "{growth} bytes at the peak for a body of {sent}");
}

/// A dense matrix of ones with as few bytes of text as there can be.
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
    let before = peak_bytes(std::process::id());
    let first = post_json(server.address, "/api/v1/solve-stream", &body).frames().next().unwrap();
    assert_eq!(first["analysis"]["nonzeros"], 4_000_000);
    let (growth, sent) = (peak_bytes(std::process::id()) - before, body.len() as u64);
    eprintln!("{sent} bytes sent, {growth} bytes at the peak");
    // Two bytes of text become twelve in compressed rows while the text is there, seven times its size;
    // the analysis of a symmetric matrix adds nothing that grows with its entries. The size of the text is left for
    // everything else: 7.3 to 7.5 times in all were measured.
    // A front writes a record and a message for the owner, each five times the text. The allocator may keep both.
    let copies = if is_relayed() { 10 * sent } else { 0 };
    assert!(growth < 8 * sent + copies, "{growth} bytes at the peak for a body of {sent}");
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
    let before = peak_bytes(std::process::id());
    let first = post_json(server.address, "/api/v1/solve-stream", &body).frames().next().unwrap();
    assert_eq!(first["analysis"]["nonzeros"], rows);
    let (growth, sent) = (peak_bytes(std::process::id()) - before, body.len() as u64);
    eprintln!("{sent} bytes sent, {growth} bytes at the peak");
    // Entries would be seven times the text.
    assert!(growth < 4 * sent, "{growth} bytes at the peak for a body of {sent}");
}
