//! `weir demo`: reports to a power grid and streams its solution on an in-process server, attacks a
//! swarm in the simulator, and checks each result.

mod agents;
mod client;
mod grid;
mod screen;
mod swarm;
mod updates;

use std::net::{Ipv4Addr, SocketAddr};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use weir_http::server::{HttpConfig, RunningServer, serve};
use weir_node::Node;
use weir_policy::ids::NodeId;
use weir_runtime::clock::Clock;
use weir_runtime::config::NodeConfig;

use crate::cli::demo::client::Client;
use crate::cli::demo::grid::LiveGrid;
use crate::cli::demo::screen::Screen;
use crate::cli::note_debug_build;
use crate::cli::text::{format_count, format_duration};

const TIME_LIMIT: Duration = Duration::from_secs(300);

const NEXT_STEPS: &str = "  break a swarm in your browser   cargo run -- simulate --ui
  start a server                  cargo run -- serve
  speed up a SciPy program        python -m weir program.py (see README.md)";

/// Show agents, a verified stream and a failover
///
/// Starts a server on a free port with a model of the European power grid. Agents report to it, and
/// its solution is streamed and verified while its lines change. Then a simulated swarm meets a storm
/// and a crash. Takes a few seconds, and exits with code 0 only if all results pass their checks.
#[derive(Debug, Args)]
pub(crate) struct DemoArguments {}

/// An error that stops the demo before its checks are complete.
#[derive(Debug, thiserror::Error)]
enum DemoError {
    #[error("cannot listen on 127.0.0.1: {0}; check that the loopback interface is available")]
    Listen(std::io::Error),
    #[error("the demo's server failed: {0}; run the demo again, and report a bug if it recurs")]
    Server(String),
}

impl DemoError {
    fn server(cause: impl std::fmt::Display) -> Self {
        Self::Server(cause.to_string())
    }
}

/// Runs the demo. Exits with code 0 if all checks pass, and 1 otherwise.
pub(crate) fn run(_: &DemoArguments) -> ExitCode {
    let clock = Clock::system();
    let started = clock.now();
    let mut screen = Screen::default();
    let steps = clock.timeout(TIME_LIMIT, show_server(&clock, &mut screen));
    let result = actix::System::new().block_on(steps);
    if let Err(error) =
        result.unwrap_or_else(|| Err(DemoError::server("it did not respond in time")))
    {
        errln!("error: {error}");
        return ExitCode::FAILURE;
    }
    swarm::show(&mut screen);
    if screen.has_failed() {
        errln!("error: a check failed; please report this as a bug");
        return ExitCode::FAILURE;
    }
    let elapsed = format_duration(clock.now().since(started));
    screen.title(&format!("All checks passed in {elapsed}. Next:"));
    outln!("{NEXT_STEPS}");
    note_debug_build();
    ExitCode::SUCCESS
}

async fn show_server(clock: &Clock, screen: &mut Screen) -> Result<(), DemoError> {
    let server = start_server()?;
    let mut live = LiveGrid::open(Client::new(server.address)).await?;
    outln!(
        "A weir server holds the European power grid: {} unknowns, {} lines.",
        format_count(live.grid().unknowns()),
        format_count(live.grid().lines())
    );
    agents::show(&mut live, screen).await?;
    updates::show(&mut live, clock, screen).await?;
    // The server would wait for the client's idle connections.
    drop(live);
    server.drain().await.map_err(DemoError::server)?;
    Ok(())
}

fn start_server() -> Result<RunningServer, DemoError> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let node = Node::launch(&NodeConfig::for_cores(cores), NodeId(0));
    serve(&HttpConfig::new(any_port, cores), node).map_err(DemoError::Listen)
}
