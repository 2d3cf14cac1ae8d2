//! Connections between the nodes of a swarm. Owns what any such connection promises; what is said over it is `swarm`'s.
//!
//! Bytes arrive in order and once, until the connection breaks. What was under way is lost then. A connection may also
//! fall silent without breaking, so its users send signs of life.

pub mod tls;

use std::fmt;
use std::io;
use std::net::SocketAddr;

use futures_util::future::LocalBoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::ids::PublicKey;

/// One end of a connection. Dropping it ends the connection after what was flushed.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> ByteStream for T {}

/// How a node reaches others.
pub trait Links: fmt::Debug + Send + Sync {
    /// Connects to the node at `address`, which has to prove that `key` is its own. The future may never resolve.
    ///
    /// # Errors
    /// [`io::ErrorKind::ConnectionRefused`] if the machine answers and nobody listens there. Any other kind says nothing
    /// about whether the node lives.
    fn connect(
        &self,
        address: SocketAddr,
        key: PublicKey,
    ) -> LocalBoxFuture<'static, io::Result<Box<dyn ByteStream>>>;
}
