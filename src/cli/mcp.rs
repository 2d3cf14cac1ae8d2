//! `weir mcp`: a Model Context Protocol server on standard input and output, with its own node.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use tracing::level_filters::LevelFilter;
use weir_http::server::HttpConfig;
use weir_node::Node;
use weir_policy::ids::NodeId;
use weir_protocol::values::byte_size::parse_bytes;
use weir_runtime::config::NodeConfig;
use weir_telemetry::{LogFormat, LogWriter};

use crate::cli::memory::MemoryLimit;

/// A conversation can pause for days, so sessions last as long as the process.
const NO_EXPIRY: Duration = Duration::from_secs(10 * 365 * 24 * 3_600);

const EXAMPLES: &str = "\
In the configuration of an MCP client:
  { \"mcpServers\": { \"weir\": { \"command\": \"weir\", \"args\": [\"mcp\"] } } }";

/// Serve tools for AI assistants (MCP) on standard I/O
///
/// Runs its own solver, and opens no port. Its tools can read the files below the current
/// directory. Sessions last until the input is closed. To share sessions, connect the client to
/// /mcp of `weir serve` instead.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct McpArguments {
    /// Memory limit for all sessions together [default: about 3/8 of the memory of the machine or
    /// the container]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes, env = "WEIR_MAX_MEMORY")]
    max_memory: Option<u64>,
    /// Memory limit for reading files and for queries [default: 1/4 of the memory of the machine or
    /// the container]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes, env = "WEIR_MAX_REQUEST_MEMORY")]
    max_request_memory: Option<u64>,
}

pub(crate) fn run(arguments: &McpArguments) -> ExitCode {
    let _log = LogWriter::install(LevelFilter::ERROR, LogFormat::Text);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let memory = MemoryLimit::detect(None);
    let config = NodeConfig {
        max_memory_bytes: arguments.max_memory.unwrap_or(memory.systems()),
        max_request_memory_bytes: arguments.max_request_memory.unwrap_or(memory.requests()),
        max_session_duration: NO_EXPIRY,
        session_idle_timeout: NO_EXPIRY,
        ended_session_retention: NO_EXPIRY,
        ..NodeConfig::for_cores(cores)
    };
    let limits = HttpConfig::new(([127, 0, 0, 1], 0).into(), cores);

    let system = actix::System::new();
    let served = system.block_on(async {
        weir_mcp::serve_stdio(&limits, Node::launch(&config, NodeId::default()), Path::new("."))
            .await
    });
    // Dropping the system would wait for the thread that reads standard input.
    std::mem::forget(system);

    served.map_or_else(
        |error| {
            errln!("weir: {error}");
            ExitCode::FAILURE
        },
        |()| ExitCode::SUCCESS,
    )
}
