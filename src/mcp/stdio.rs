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
use tokio::sync::watch;
use weir_http::access::Access;
use weir_http::request::raw::estimate_tree_bytes;
use weir_http::server::{HttpConfig, app_state};
use weir_node::Node;
use weir_policy::request_memory::{Purpose, Reservation};
use weir_runtime::clock::Clock;

use crate::executor::Executor;
use crate::files::FileRoot;
use crate::handler::Handler;

const BUFFER_BYTES: usize = 1 << 16;
const PARSE_ERROR: i32 = -32_700;

/// Serves one client on standard input and output, with all permissions, until the input ends.
/// Tools may read the files below `directory`. Must be called inside a running actix system.
///
/// # Errors
/// Fails if the directory does not exist, or if the client does not follow the protocol.
pub async fn serve_stdio(limits: &HttpConfig, node: Node, directory: &Path) -> io::Result<()> {
    let (_draining, draining) = watch::channel(false);
    let state = app_state(limits, Clock::system(), draining);
    let files = Some(FileRoot::new(directory)?);
    let memory = node.reservation(Purpose::Input);
    let (executor, _guard) = Executor::start(Access::unrestricted(node, Data::new(state)));
    let (stdin, stdout) = rmcp::transport::stdio();
    let (requests, screened) = duplex(BUFFER_BYTES);
    actix_rt::spawn(screen_requests(stdin, requests, memory));
    match (Handler { executor: Some(executor), files }).serve((screened, stdout)).await {
        Ok(running) => running.waiting().await.map(drop).map_err(io::Error::other),
        Err(ServerInitializeError::ConnectionClosed(_)) => Ok(()),
        Err(error) => Err(io::Error::other(error)),
    }
}

/// Passes the lines of `input` on to the SDK, except for requests that it would silently drop, and
/// those that it could not parse within the budget. `memory` covers the latest line.
async fn screen_requests(
    input: impl AsyncRead + Unpin,
    mut sdk: DuplexStream,
    mut memory: Reservation,
) -> io::Result<()> {
    let mut input = BufReader::with_capacity(BUFFER_BYTES, input);
    loop {
        let mut line = vec![];
        if (&mut input).take(DEFAULT_MAX_LINE_LENGTH as u64).read_until(b'\n', &mut line).await?
            == 0
        {
            return Ok(());
        }
        if let Err(error) = memory.resize(estimate_tree_bytes(&line)) {
            reject(&line, &format!("{error}; pass a file, or raise `--max-request-memory`"))?;
            // The SDK may have received the start of an overlong line.
            line = vec![b'\n'];
        } else if let Err(error) = serde_json::from_slice::<Value>(&line)
            // For example, it has the number 1e999.
            && reject(&line, &error.to_string())?
        {
            continue;
        }
        sdk.write_all(&line).await?;
    }
}

/// Responds to `line` with a parse error if it has an ID, and returns whether it did.
fn reject(line: &[u8], message: &str) -> io::Result<bool> {
    #[derive(Deserialize)]
    struct Request<T> {
        id: T,
    }
    // An ID of any other type could be a large tree.
    let id = serde_json::from_slice(line).map(|Request::<i64> { id }| json!(id));
    let id = id.or_else(|_| serde_json::from_slice(line).map(|Request::<String> { id }| json!(id)));
    let Ok(id) = id else { return Ok(false) };
    let error = json!({ "code": PARSE_ERROR, "message": message });
    // The SDK also writes whole lines under this lock.
    writeln!(io::stdout().lock(), "{}", json!({ "jsonrpc": "2.0", "id": id, "error": error }))?;
    Ok(true)
}
