//! Opens idle, authenticated and stalled connections.

use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use socket2::{Domain, Socket, Type};

use crate::support::http::client::Response;
use crate::support::http::process::OPERATOR_KEY;

pub(crate) const PARTIAL_HEADERS: &[u8] = b"GET /livez HTTP/1.1\r\nhost: localhost\r\nx-slow: ";
pub(crate) const UPDATE: &str = r#"{"delta_costs": {"indices": [0], "values": [1]}}"#;

/// Connects from `source`. Reads time out long before the default `--keep-alive`.
pub(crate) fn connect_from(source: impl Into<Ipv4Addr>, server: SocketAddr) -> TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from((source.into(), 0)).into()).unwrap();
    socket.connect_timeout(&server.into(), Duration::from_secs(20)).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    socket.into()
}

pub(crate) fn connect(server: SocketAddr) -> TcpStream {
    connect_from(Ipv4Addr::LOCALHOST, server)
}

/// Sends a `GET` request with these header lines on an open connection, and expects success.
pub(crate) fn fetch(socket: &mut TcpStream, path: &str, headers: &str) {
    let head = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n");
    socket.write_all(head.as_bytes()).unwrap();
    let response = Response::read_from(&format!("GET {path}"), socket.try_clone().unwrap());
    assert_eq!(response.status, 200);
    response.bytes();
}

pub(crate) fn authenticated(mut socket: TcpStream) -> TcpStream {
    fetch(&mut socket, "/api/v1/swarm", &format!("authorization: Bearer {OPERATOR_KEY}\r\n"));
    socket
}

/// Completes one request, and starts the headers of another.
pub(crate) fn stalled(mut socket: TcpStream) -> TcpStream {
    fetch(&mut socket, "/livez", "");
    socket.write_all(PARTIAL_HEADERS).unwrap();
    socket
}
