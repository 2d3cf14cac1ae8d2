//! Leaves a request waiting, and waits for a session's idle timeout.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use crate::support::http::client::get;
use crate::support::wait::eventually;

/// Sends a request without reading the response.
pub(crate) fn send_get(address: SocketAddr, path: &str) -> TcpStream {
    let mut socket = TcpStream::connect(address).unwrap();
    write!(socket, "GET {path} HTTP/1.1\r\nhost: {address}\r\n\r\n").unwrap();
    socket
}

/// Waits until the session ends by idle timeout. Polling the status does not count as activity.
pub(crate) fn await_idle_timeout(address: SocketAddr, session: &str) {
    let has_ended = || get(address, session).json()["end_reason"] == "idle";
    eventually("the idle session ends", || has_ended().then_some(()));
}
