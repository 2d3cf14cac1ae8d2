//! The standard I/O transport of `weir mcp`.

use std::io;
use std::path::Path;

use actix_web::web::Data;
use rmcp::ServiceExt;
use rmcp::service::ServerInitializeError;

use crate::http::access::Access;
use crate::http::mcp::executor::Executor;
use crate::http::mcp::files::FileRoot;
use crate::http::mcp::handler::Handler;
use crate::http::state::AppState;
use crate::node::Node;

/// Serves one client on standard input and output, with all permissions, until the input ends.
/// Tools may read the files below `directory`. Must be called inside a running actix system.
///
/// # Errors
/// Fails if the directory does not exist, or if the client does not follow the protocol.
pub async fn serve_stdio(node: Node, state: AppState, directory: &Path) -> io::Result<()> {
    let files = Some(FileRoot::new(directory)?);
    let (executor, _guard) = Executor::start(Access::unrestricted(node, Data::new(state)));
    match (Handler { executor: Some(executor), files }).serve(rmcp::transport::stdio()).await {
        Ok(running) => running.waiting().await.map(drop).map_err(io::Error::other),
        Err(ServerInitializeError::ConnectionClosed(_)) => Ok(()),
        Err(error) => Err(io::Error::other(error)),
    }
}
