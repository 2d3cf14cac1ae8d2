//! The transport interface for connections between the nodes of a cluster. The protocol on top of
//! it is in `swarm`.
//!
//! Bytes are delivered in order and exactly once until the connection breaks, at which point data
//! in flight is lost. A connection can also stall without breaking, so its users must send
//! heartbeats.

pub mod tls;

use std::fmt;
use std::io;
use std::net::SocketAddr;

use futures_util::future::LocalBoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use weir_policy::ids::PublicKey;

/// One end of a connection. Dropping it closes the connection after the flushed data.
pub trait ByteStream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> ByteStream for T {}

/// A connector that opens authenticated connections to other nodes.
pub trait Links: fmt::Debug + Send + Sync {
    /// Connects to the node at `address`, which must prove possession of `key`. There is no
    /// timeout: the future may never resolve.
    ///
    /// # Errors
    /// Returns [`io::ErrorKind::ConnectionRefused`] if the host is reachable but nothing listens on
    /// the port. No other error implies that the node is down.
    fn connect(
        &self,
        address: SocketAddr,
        key: PublicKey,
    ) -> LocalBoxFuture<'static, io::Result<Box<dyn ByteStream>>>;
}
