//! The standard I/O transport of `weir mcp`.

use std::io::{self, Write};
use std::path::Path;

use actix_web::web::Data;
use rmcp::ServiceExt;
use rmcp::service::ServerInitializeError;
use rmcp::transport::async_rw::DEFAULT_MAX_LINE_LENGTH;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{
    AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream, duplex,
};

use crate::http::access::Access;
use crate::http::mcp::executor::Executor;
use crate::http::mcp::files::FileRoot;
use crate::http::mcp::handler::Handler;
use crate::http::state::AppState;
use crate::node::Node;

const BUFFER_BYTES: usize = 1 << 16;
const PARSE_ERROR: i32 = -32_700;

/// Serves one client on standard input and output, with all permissions, until the input ends.
/// Tools may read the files below `directory`. Must be called inside a running actix system.
///
/// # Errors
/// Fails if the directory does not exist, or if the client does not follow the protocol.
pub async fn serve_stdio(node: Node, state: AppState, directory: &Path) -> io::Result<()> {
    let files = Some(FileRoot::new(directory)?);
    let (executor, _guard) = Executor::start(Access::unrestricted(node, Data::new(state)));
    let ((stdin, stdout), (requests, screened)) = (rmcp::transport::stdio(), duplex(BUFFER_BYTES));
    actix_rt::spawn(screen_requests(stdin, requests));
    match (Handler { executor: Some(executor), files }).serve((screened, stdout)).await {
        Ok(running) => running.waiting().await.map(drop).map_err(io::Error::other),
        Err(ServerInitializeError::ConnectionClosed(_)) => Ok(()),
        Err(error) => Err(io::Error::other(error)),
    }
}

/// Passes the lines of `input` on to the SDK, except for requests that it would silently drop.
async fn screen_requests(input: impl AsyncRead + Unpin, mut sdk: DuplexStream) -> io::Result<()> {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
    loop {
        let mut line = vec![];
        if (&mut input).take(DEFAULT_MAX_LINE_LENGTH as u64).read_until(b'\n', &mut line).await?
            == 0
        {
            return Ok(());
        }
        match parse_error(&line) {
            // The SDK also writes whole lines under this lock.
            Some(response) => writeln!(io::stdout().lock(), "{response}")?,
            None => sdk.write_all(&line).await?,
        }
    }
}

/// Returns the response to a request that has an ID but cannot be represented, for example because
/// it has the number 1e999.
fn parse_error(line: &[u8]) -> Option<Value> {
    #[derive(Deserialize)]
    struct Request {
        id: Value,
    }
    let message = serde_json::from_slice::<Value>(line).err()?.to_string();
    let Request { id } = serde_json::from_slice(line).ok()?;
    Some(
        json!({ "jsonrpc": "2.0", "id": id, "error": { "code": PARSE_ERROR, "message": message } }),
    )
}
