//! Content negotiation at `/mcp`.

use std::io::{Read, Write};
use std::net::TcpStream;

use crate::support::http::server::TestServer;

/// Lists the tools with these additional header lines, and returns the whole response.
fn list_tools(server: &TestServer, headers: &str) -> String {
    let body = r#"{"jsonrpc": "2.0", "id": 1, "method": "tools/list"}"#;
    let request = format!(
        "POST /mcp HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n{headers}\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let mut socket = TcpStream::connect(server.address).unwrap();
    socket.write_all(request.as_bytes()).unwrap();

    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn any_client_that_accepts_an_event_stream_is_served() {
    let server = TestServer::start();
    for headers in ["", "accept: */*\r\n", "accept: text/*\r\n", "accept: text/event-stream\r\n"] {
        let response = list_tools(&server, headers);
        assert!(response.starts_with("HTTP/1.1 200"), "{headers}: {response}");
        assert!(response.contains("content-type: text/event-stream"), "{response}");
        assert!(response.contains("list_sessions"), "{response}");
    }

    let response = list_tools(&server, "accept: text/html\r\n");
    assert!(response.starts_with("HTTP/1.1 406"), "{response}");
    assert!(response.contains("/problems/not-acceptable"), "{response}");
}
