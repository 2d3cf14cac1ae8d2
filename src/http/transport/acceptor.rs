//! Tells apart who comes to the port of a server: clients with or without TLS, and other nodes.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actix_http::Protocol;
use actix_web::rt::net::TcpStream;
use rustls::server::Acceptor;
use socket2::TcpKeepalive;
use tokio_rustls::LazyConfigAcceptor;

use crate::http::transport::connection::ConnectionIo;
use crate::http::transport::tls::{TLS_HANDSHAKE_BYTE, TlsAcceptor, Transport, reject_plaintext};
use crate::node::Node;
use crate::runtime::links::tls::TlsLinks;

/// What the system holds for a client before it is sent. By default it takes megabytes and asks for more only when a
/// third of them is gone: slow readers then see old states, and look as if they took nothing.
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 128 << 10;

/// What was sent to a client may be without an answer for so long.
const TCP_TIMEOUT: Duration = Duration::from_secs(60);

/// What is spoken at a port.
pub struct PortAcceptor {
    pub tls: Option<Arc<TlsAcceptor>>,
    pub links: Option<Arc<TlsLinks>>,
    pub node: Node,
}

impl PortAcceptor {
    /// Takes a connection as soon as its client says something, with the version of HTTP that it is going to speak.
    ///
    /// # Errors
    /// It is not to be served as HTTP.
    pub async fn accept(
        &self,
        socket: TcpStream,
    ) -> io::Result<(Transport, Protocol, Option<SocketAddr>)> {
        /// RFC 9113 §3.4, as much of it as tells.
        const PREFACE: &[u8; 12] = b"PRI * HTTP/2";
        let mut first = [0; PREFACE.len()];
        socket.peek(&mut first).await?;
        socket.set_nodelay(true)?;
        // Whoever has vanished, or takes nothing for so long, makes room for others.
        let options = socket2::SockRef::from(&socket);
        options.set_tcp_keepalive(&TcpKeepalive::new().with_time(TCP_TIMEOUT))?;
        #[cfg(target_os = "linux")]
        {
            options.set_tcp_user_timeout(Some(TCP_TIMEOUT))?;
            options.set_tcp_notsent_lowat(MAX_UNSENT_BYTES)?;
        }
        let peer = socket.peer_addr().ok();
        let supports_tls = self.tls.is_some() || self.links.is_some();
        let (transport, protocol) = match self.tls {
            _ if supports_tls && first[0] == TLS_HANDSHAKE_BYTE => {
                self.tls_handshake(socket).await?
            }
            Some(_) => {
                reject_plaintext(socket).await?;
                return Err(io::Error::other("the client does not speak TLS"));
            }
            None if first == *PREFACE => {
                (Transport::Left(ConnectionIo::new(socket)), Protocol::Http2)
            }
            None => (Transport::Left(ConnectionIo::new(socket)), Protocol::Http1),
        };
        Ok((transport, protocol, peer))
    }

    async fn tls_handshake(&self, socket: TcpStream) -> io::Result<(Transport, Protocol)> {
        let handshake =
            LazyConfigAcceptor::new(Acceptor::default(), ConnectionIo::encrypted(socket)).await?;
        match (&self.links, &self.tls) {
            (Some(links), _) if TlsLinks::is_peer_hello(&handshake.client_hello()) => {
                let ((stream, key), node) = (links.accept(handshake).await?, self.node.clone());
                actix_web::rt::spawn(async move { node.serve_link(stream, key).await });
                Err(io::Error::other("the connection is one between nodes"))
            }
            (_, Some(tls)) => tls.accept(handshake).await,
            (_, None) => Err(io::Error::other("clients speak plain HTTP here")),
        }
    }
}
