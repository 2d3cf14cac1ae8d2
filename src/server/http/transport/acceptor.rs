//! Protocol detection on the server's port, which serves plain HTTP clients, TLS clients and other
//! nodes.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actix_http::Protocol;
use actix_web::rt::net::TcpStream;
use rustls::server::Acceptor;
use socket2::{SockRef, TcpKeepalive};
use tokio_rustls::LazyConfigAcceptor;
use weir_node::Node;
use weir_runtime::clock::Clock;
use weir_runtime::links::tls::TlsLinks;

use crate::transport::connection::ConnectionIo;
use crate::transport::connection_limits::ConnectionLimits;
use crate::transport::request_timer::Timeouts;
use crate::transport::tls::{TLS_HANDSHAKE_BYTE, TlsAcceptor, Transport, reject_plaintext};

/// Limit on unsent data in the kernel's socket buffer (`TCP_NOTSENT_LOWAT`). By default the kernel
/// buffers megabytes and reports the socket as writable only after a third has drained, so slow
/// readers would receive stale states and appear stalled.
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 128 << 10;

/// TCP keepalive time, and the minimum timeout for unacknowledged data (`TCP_USER_TIMEOUT`).
const TCP_TIMEOUT: Duration = Duration::from_secs(60);

/// The largest `TCP_USER_TIMEOUT` that the kernel accepts, about 25 days.
#[cfg(target_os = "linux")]
const MAX_USER_TIMEOUT: Duration = Duration::from_millis(i32::MAX as u64);

/// Admits incoming connections, detects their protocol and performs TLS handshakes.
pub(crate) struct PortAcceptor {
    pub tls: Option<Arc<TlsAcceptor>>,
    pub links: Option<Arc<TlsLinks>>,
    pub node: Node,
    pub limits: Arc<ConnectionLimits>,
    pub timeouts: Timeouts,
    pub clock: Clock,
}

impl PortAcceptor {
    /// Waits for the client's first bytes, and returns the transport, HTTP version and peer
    /// address.
    ///
    /// # Errors
    /// Fails if the connection is not to be served as HTTP: it is broken, exceeds a limit, times
    /// out, uses the wrong protocol, or is a link from another node.
    pub(crate) async fn accept(
        &self,
        socket: TcpStream,
    ) -> io::Result<(Transport, Protocol, Option<SocketAddr>)> {
        /// The start of the HTTP/2 connection preface (RFC 9113 §3.4), enough to identify it.
        const PREFACE: &[u8; 12] = b"PRI * HTTP/2";

        let peer = socket.peer_addr()?;
        let slot = self.limits.admit(peer.ip());
        let slot = slot.ok_or_else(|| io::Error::other("the address has too many connections"))?;
        let io = ConnectionIo::new(socket);
        let connection = io.connection();
        connection.supervise(slot, self.timeouts, &self.clock);

        let socket = connection.socket();
        let mut first = [0; PREFACE.len()];
        socket.peek(&mut first).await?;
        set_options(socket.into(), self.node.stall_timeout())?;

        let supports_tls = self.tls.is_some() || self.links.is_some();
        let (transport, protocol) = match self.tls {
            _ if supports_tls && first[0] == TLS_HANDSHAKE_BYTE => self.tls_handshake(io).await?,
            Some(_) => {
                reject_plaintext(io).await?;
                return Err(io::Error::other("the client sent plain HTTP to a TLS port"));
            }
            None if first == *PREFACE => (Transport::Left(io), Protocol::Http2),
            None => (Transport::Left(io), Protocol::Http1),
        };
        Ok((transport, protocol, Some(peer)))
    }

    async fn tls_handshake(&self, io: ConnectionIo) -> io::Result<(Transport, Protocol)> {
        let connection = io.connection();
        connection.mark_encrypted();
        let handshake = LazyConfigAcceptor::new(Acceptor::default(), io).await?;
        match (&self.links, &self.tls) {
            (Some(links), _) if TlsLinks::is_peer_hello(&handshake.client_hello()) => {
                let (stream, key) = links.accept(handshake).await?;
                let node = self.node.clone();
                connection.end_supervision();
                actix_web::rt::spawn(async move {
                    node.restored().await;
                    node.serve_link(stream, key).await
                });
                Err(io::Error::other("the connection was handed over as a link between nodes"))
            }
            (_, Some(tls)) => tls.accept(handshake).await,
            (_, None) => Err(io::Error::other("the client sent TLS to a plain HTTP port")),
        }
    }
}

/// Makes a socket send without delay, and drop a dead or stalled peer to free its connection slot.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
fn set_options(socket: SockRef<'_>, stall_timeout: Duration) -> io::Result<()> {
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(TCP_TIMEOUT))?;
    #[cfg(target_os = "linux")]
    {
        // The kernel also applies this timeout to a live peer that does not read.
        socket.set_tcp_user_timeout(Some(TCP_TIMEOUT.max(stall_timeout.min(MAX_USER_TIMEOUT))))?;
        socket.set_tcp_notsent_lowat(MAX_UNSENT_BYTES)?;
    }
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use socket2::{Domain, Socket, Type};

    use super::*;

    #[test]
    fn kernel_waits_for_a_stalled_subscriber_as_long_as_the_node_does() {
        let long = Duration::from_secs(200);
        let cases = [
            (Duration::from_secs(1), TCP_TIMEOUT),
            (long, long),
            (Duration::MAX, MAX_USER_TIMEOUT),
        ];
        for (stall_timeout, expected) in cases {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            set_options(SockRef::from(&socket), stall_timeout).unwrap();
            assert_eq!(socket.tcp_user_timeout().unwrap(), Some(expected));
        }
    }
}
