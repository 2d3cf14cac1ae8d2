//! `weir serve`: a node and its HTTP server, until a signal ends them.

mod access;
mod agents;
mod persistence;
mod validator;

use std::io::{self, IsTerminal};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::parent_id;
use std::path::PathBuf;
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures_util::future::{Either, select};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::cli::address::{parse_address, parse_host};
use crate::cli::bytes::parse_bytes;
use crate::cli::duration::{parse_interval, parse_limit};
use crate::cli::serve::access::AccessArguments;
use crate::cli::serve::persistence::PersistenceArguments;
use crate::http::server::{HttpConfig, RunningServer, bind, listen, serve_on_socket};
use crate::http::transport::tls::TlsAcceptor;
use crate::ids::NodeId;
use crate::node::{Node, RestoreSummary};
use crate::runtime::clock::Clock;
use crate::runtime::config::NodeConfig;
use crate::runtime::links::tls::TlsLinks;
use crate::runtime::recording::Recording;

const EXAMPLES: &str = "\
Every flag can be set through the environment instead, as its help says.

Signals:
  SIGTERM, SIGINT  take no more sessions, end every stream with its end frame, then exit
  a second one     exit at once

Examples:
  weir serve
  weir serve --record today.ndjson
  curl -N http://127.0.0.1:3000/api/v1/solve-stream -H 'content-type: application/json' \\
       -d '{\"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2]}'
  curl -N http://127.0.0.1:3000/api/v1/solve-stream -F matrix=@A.mtx -F vector=@b.mtx";

/// Solve and stream over HTTP
///
/// Takes systems at POST /api/v1/solve-stream and streams each solution as it converges; the start
/// page at / lets you try it in a browser.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ServeArguments {
    /// Where to listen; port 0 takes a free one. Beyond this machine it takes --access, WEIR_KEY or --no-auth
    #[arg(
        short,
        long,
        value_name = "ADDRESS",
        default_value = "127.0.0.1:3000",
        env = "WEIR_BIND",
        value_parser = parse_address
    )]
    bind: SocketAddr,
    /// The port, on this machine alone: short for --bind 127.0.0.1:PORT
    #[arg(short, long, value_name = "PORT", conflicts_with = "bind")]
    port: Option<u16>,
    /// End when this process is no longer the parent of the server: for programs that start one for themselves
    #[arg(long, value_name = "PID")]
    parent: Option<u32>,
    /// Threads that serve connections [default: one for each core, at most 8]
    #[arg(long, value_name = "COUNT", env = "WEIR_HTTP_THREADS", value_parser = clap::value_parser!(u16).range(1..=256))]
    http_threads: Option<u16>,
    /// Threads that iterate [default: one for each core]
    #[arg(long, value_name = "COUNT", env = "WEIR_WORKERS", value_parser = clap::value_parser!(u16).range(1..=256))]
    workers: Option<u16>,
    /// An origin whose pages may use this server, beside those of this machine; * allows all. May be
    /// given several times, or with commas
    #[arg(long, value_name = "ORIGIN", env = "WEIR_CORS_ORIGIN", value_delimiter = ',')]
    cors_origin: Vec<String>,
    /// A name under which this server may be asked for, beside those of this machine, such as the one
    /// that a proxy passes on; * allows all. May be given several times, or with commas
    #[arg(long, value_name = "NAME", env = "WEIR_ALLOW_HOST", value_delimiter = ',', value_parser = parse_host)]
    allow_host: Vec<String>,
    /// Speak HTTPS with this certificate, a PEM file with those that vouch for it behind it. A new one is used as soon as
    /// it is there
    #[arg(long, value_name = "FILE", env = "WEIR_TLS_CERT", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// The private key of that certificate, a PEM file
    #[arg(long, value_name = "FILE", env = "WEIR_TLS_KEY", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Only these agents may report costs, and they must sign: {"agents": [{"node_id": NAME, "public_key": HEX}]}
    #[arg(long, value_name = "FILE", env = "WEIR_AGENTS")]
    agents: Option<PathBuf>,
    /// Write down what the server does, 1 GB at most, for `weir report`; what an earlier one wrote there is kept
    /// beside it, with .old at the end of its name
    #[arg(long, value_name = "FILE.ndjson", env = "WEIR_RECORD")]
    record: Option<PathBuf>,
    // The heading of each holds for all that follows.
    #[command(flatten)]
    access: AccessArguments,
    #[command(flatten)]
    limits: LimitArguments,
    #[command(flatten)]
    persistence: PersistenceArguments,
    #[command(flatten)]
    validator: validator::ValidatorArguments,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Limits")]
struct LimitArguments {
    /// Sessions at work at the same time
    #[arg(long, value_name = "COUNT", default_value_t = 1_000, env = "WEIR_MAX_SESSIONS")]
    max_sessions: usize,
    /// Streams that are followed at the same time, over whatever connections
    #[arg(long, value_name = "COUNT", default_value_t = 1_000, env = "WEIR_MAX_STREAMS")]
    max_streams: usize,
    /// Memory that all sessions together may hold; when it is short, live sessions that rest are moved to
    /// the store, the largest first, until they are wanted
    #[arg(long, value_name = "SIZE", default_value = "8GiB", value_parser = parse_bytes, env = "WEIR_MAX_MEMORY")]
    max_memory: u64,
    /// Largest body taken, as it comes and as it inflates
    #[arg(long, value_name = "SIZE", default_value = "50MiB", value_parser = parse_bytes, env = "WEIR_MAX_BODY")]
    max_body: u64,
    /// Memory that all bodies being read together may hold, and as much again what they become
    #[arg(long, value_name = "SIZE", default_value = "512MiB", value_parser = parse_bytes, env = "WEIR_MAX_BODY_MEMORY")]
    max_body_memory: u64,
    /// Memory for the latest frames of a session, kept for listeners that come again
    #[arg(long, value_name = "SIZE", default_value = "128KiB", value_parser = parse_bytes, env = "WEIR_HISTORY_SIZE")]
    history_size: u64,
    /// A listener that takes nothing for this long is ended
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_interval, env = "WEIR_STALL_TIMEOUT")]
    stall_timeout: Duration,
    /// A connection that is not used is closed after this long, and a WebSocket whose client sends nothing
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_interval, env = "WEIR_KEEP_ALIVE")]
    keep_alive: Duration,
    /// A session ends after this long
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_limit, env = "WEIR_MAX_SESSION_DURATION")]
    max_session_duration: Duration,
    /// A live session of which nobody has wanted anything for this long ends
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_limit, env = "WEIR_MAX_IDLE")]
    max_idle: Duration,
    /// A session rests, and may be moved to the store, when nobody has wanted anything of it for this long
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_interval, env = "WEIR_EVICTABLE_AFTER")]
    evictable_after: Duration,
    /// The solution of an ended session can be read for this long
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_limit, env = "WEIR_RETENTION")]
    retention: Duration,
    /// Silence after which a stream gets a heartbeat
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = parse_interval, env = "WEIR_HEARTBEAT")]
    heartbeat: Duration,
    /// Streams get this long to take their end frames at shutdown
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_limit, env = "WEIR_DRAIN_TIMEOUT")]
    drain_timeout: Duration,
}

impl ServeArguments {
    /// The settings of the node and of the server on a machine with `cores` cores.
    fn configs(&self, cores: usize) -> (NodeConfig, HttpConfig) {
        let Self {
            access,
            limits,
            persistence,
            http_threads,
            workers,
            cors_origin,
            allow_host,
            ..
        } = self;
        let defaults = NodeConfig::for_cores(cores);
        let node = NodeConfig {
            workers: workers.unwrap_or(defaults.workers),
            heavy_workers: workers.unwrap_or(defaults.heavy_workers),
            max_running_sessions: limits.max_sessions,
            max_streams: limits.max_streams,
            session_idle_timeout: limits.max_idle,
            evictable_after: limits.evictable_after,
            max_memory_bytes: limits.max_memory,
            max_replica_bytes: self.validator.max_replica_memory,
            max_history_bytes: usize::try_from(limits.history_size).unwrap_or(usize::MAX),
            stall_timeout: limits.stall_timeout,
            max_session_duration: limits.max_session_duration,
            ended_session_retention: limits.retention,
            heartbeat_interval: limits.heartbeat,
            drain_timeout: limits.drain_timeout,
            durability: persistence.durability(),
            linger: persistence.linger,
            ..defaults
        };
        let defaults = HttpConfig::new(self.address(), cores);
        let max_body_bytes = usize::try_from(limits.max_body).unwrap_or(usize::MAX);
        let max_total_body_bytes = usize::try_from(limits.max_body_memory).unwrap_or(usize::MAX);
        let http = HttpConfig {
            threads: http_threads.map_or(defaults.threads, usize::from),
            max_body_bytes,
            max_total_body_bytes: max_total_body_bytes.max(max_body_bytes),
            keep_alive: limits.keep_alive,
            cors_origins: cors_origin.clone(),
            allowed_hosts: allow_host.clone(),
            proxies: access.trusted_proxy.clone(),
            ..defaults
        };
        (node, http)
    }
}

impl ServeArguments {
    fn address(&self) -> SocketAddr {
        self.port.map_or(self.bind, |port| (Ipv4Addr::LOCALHOST, port).into())
    }

    fn tls(&self) -> Result<Option<Arc<TlsAcceptor>>, ExitCode> {
        let files = self.tls_cert.as_deref().zip(self.tls_key.as_deref());
        let read = files
            .map(|(certificate, key)| TlsAcceptor::from_pem_files(certificate, key).map(Arc::new));
        read.transpose().map_err(|error| {
            errln!("weir: HTTPS cannot be spoken: {error}");
            errln!("      name a certificate with --tls-cert and its private key with --tls-key");
            ExitCode::from(2)
        })
    }

    fn recording(&self) -> Result<Option<Recording>, ExitCode> {
        let recording =
            self.record.as_deref().map(|path| Recording::create(path, Clock::system().wall()));
        recording.transpose().map_err(|error| {
            errln!("weir: nothing can be recorded there: {error}");
            errln!("      name another file with --record");
            ExitCode::from(2)
        })
    }
}

/// What goes to standard error by default. A client of HTTP/2 that was given up is no error of ours.
const DEFAULT_LOG: &str =
    "weir=warn,weir::http::access=info,weir::http::transport::tls=info,actix_http::h2=off,error";

/// Logs to standard error what `WEIR_LOG` asks for, such as `info,weir=debug`.
fn init_logging() -> Result<(), ExitCode> {
    let filter = std::env::var("WEIR_LOG").unwrap_or_else(|_| DEFAULT_LOG.to_owned());
    let filter: Targets = filter.parse().map_err(|error| {
        errln!("weir: WEIR_LOG={filter} cannot be read: {error}");
        errln!("      name levels as in WEIR_LOG=info,weir=debug");
        ExitCode::from(2)
    })?;
    // Where nobody reads the log any more, it would panic over that.
    let log = tracing_subscriber::fmt::layer()
        .with_writer(io::stderr)
        .with_ansi(io::stderr().is_terminal())
        .log_internal_errors(false);
    tracing_subscriber::registry().with(filter).with(log).init();
    Ok(())
}

/// Serves until a signal; exit code 0 after a drain, 2 when the address cannot be had.
pub fn run(arguments: &ServeArguments) -> ExitCode {
    if let Err(code) = init_logging() {
        return code;
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let (mut node, mut http) = arguments.configs(cores);
    match arguments.agents.as_deref().map(agents::read_roster).transpose() {
        Ok(agents) => node.agents = agents,
        Err(code) => return code,
    }
    let address = http.bind;
    match arguments.tls() {
        Ok(tls) => http.tls = tls,
        Err(code) => return code,
    }
    let keys = match arguments.validator.keyring() {
        Ok(keys) => keys,
        Err(error) => {
            errln!("weir: {error}");
            return ExitCode::from(2);
        }
    };
    let cannot_listen = |error: io::Error| {
        errln!("weir: cannot listen on {address}: {error}");
        errln!("      try another address with --bind, such as --bind 127.0.0.1:0");
        ExitCode::from(2)
    };
    let socket = match bind(http.bind) {
        Ok(socket) => socket,
        Err(error) => return cannot_listen(error),
    };
    let system = actix::System::new();
    let code = system.block_on(async {
        // Before anything is announced, so that no signal finds us deaf.
        let signals = (signal(SignalKind::terminate()), signal(SignalKind::interrupt()));
        let (Ok(terminate), Ok(interrupt)) = signals else {
            errln!("weir: signals cannot be received here");
            return ExitCode::FAILURE;
        };
        // A file that may not grow is an error of that write, and would end the process otherwise.
        let _ = signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()));
        let bound = socket.local_addr().ok().and_then(|bound| bound.as_socket());
        let (port, bound) = (http.bind.port(), bound.unwrap_or(http.bind));
        let links = Arc::new(TlsLinks::generate());
        let mut storage = match arguments.persistence.open_storage(
            port,
            bound,
            http.tls.is_some(),
            links.key(),
            node.max_session_duration,
        ) {
            Ok(storage) => storage,
            Err(code) => return code,
        };
        if storage.as_ref().is_some_and(|storage| storage.lease().is_some()) {
            // Other nodes take one for dead that has a lease and refuses connections.
            if let Err(error) = listen(&socket) {
                return cannot_listen(error);
            }
            http.links = Some(links);
        } else if keys.is_some() {
            errln!("weir: validators meet at a Redis: name it with --store redis://HOST");
            return ExitCode::from(2);
        }
        let authenticator = arguments.access.authenticator(bound, storage.as_deref_mut());
        match authenticator {
            Ok(authenticator) => http.authenticator = authenticator,
            Err(code) => return code,
        }
        let recording = match arguments.recording() {
            Ok(recording) => recording,
            Err(code) => return code,
        };
        let links = http.links.clone().map(|links| links as _);
        // The log names the node. By its port it differs from the others on this machine.
        let node = Node::launch_with(&node, NodeId(bound.port()), storage, links, keys, recording);
        if let Err(code) = restore(&node).await {
            return code;
        }
        let warnings = node.store_warnings();
        let server = match serve_on_socket(socket, &http, node) {
            Ok(server) => server,
            Err(error) => return cannot_listen(error),
        };
        print_banner(&server, &http);
        for warning in warnings {
            errln!("weir: warning: {warning}");
        }
        let served = pin!(serve_until_signal(server, terminate, interrupt));
        let parent_exited = pin!(wait_for_parent_exit(arguments.parent));
        match select(served, parent_exited).await {
            Either::Left((code, _)) => code,
            // Nobody is left who would listen to the end of a stream.
            Either::Right(_) => ExitCode::SUCCESS,
        }
    });
    // Actors that are dropped before they began would begin then, without a clock.
    std::mem::forget(system);
    code
}

/// Goes on with what was kept, before anybody can ask for it.
async fn restore(node: &Node) -> Result<(), ExitCode> {
    let RestoreSummary { restored, evicted, expired, failed, truncated } =
        node.restore().await.map_err(|error| {
            errln!("weir: {error}");
            ExitCode::FAILURE
        })?;
    let failed = failed.len();
    if restored + evicted + expired + failed > 0 {
        // The log says what is wrong with each.
        errln!(
            "weir: sessions that go on: {restored}, expired: {expired}, \
             not readable and left in the store: {failed}"
        );
    }
    for session in truncated {
        errln!(
            "weir: warning: what was written last of session {session} is not whole and was left out"
        );
    }
    if evicted > 0 {
        errln!(
            "weir: {evicted} sessions stay in the store for now, and go on when they are wanted"
        );
    }
    Ok(())
}

fn print_banner(server: &RunningServer, http: &HttpConfig) {
    let (address, scheme) = (server.address, if http.tls.is_some() { "https" } else { "http" });
    outln!("weir listens on {scheme}://{address}");
    if http.authenticator.is_none() {
        outln!(
            "try: curl -N {scheme}://{address}/api/v1/solve-stream -H 'content-type: application/json' \
             -d '{{\"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2]}}'"
        );
    }
    let is_plaintext = http.tls.is_none() && http.proxies.is_empty();
    if http.authenticator.is_some() && is_plaintext && !address.ip().is_loopback() {
        errln!(
            "weir: warning: keys and systems travel in the clear: name a certificate with --tls-cert and --tls-key"
        );
    }
}

/// Drains at the first signal, gives up at the second.
async fn serve_until_signal(
    server: RunningServer,
    mut terminate: Signal,
    mut interrupt: Signal,
) -> ExitCode {
    next_signal(&mut terminate, &mut interrupt).await;
    errln!("weir: draining; a second signal ends at once");
    let drained = pin!(server.drain());
    let second_signal = pin!(next_signal(&mut terminate, &mut interrupt));
    match select(drained, second_signal).await {
        Either::Left((Ok(0), _)) => ExitCode::SUCCESS,
        Either::Left((Ok(not_durable), _)) => {
            errln!(
                "weir: the store has failed: of {not_durable} sessions the latest changes are lost"
            );
            ExitCode::FAILURE
        }
        Either::Left((Err(error), _)) => {
            errln!("weir: the server failed: {error}");
            ExitCode::FAILURE
        }
        Either::Right(_) => ExitCode::FAILURE,
    }
}

/// Comes when `parent` is no longer the parent of this process, however it ended; never without one.
async fn wait_for_parent_exit(parent: Option<u32>) {
    let Some(parent) = parent else { return std::future::pending().await };
    let clock = Clock::system();
    while parent_id() == parent {
        clock.sleep(PARENT_CHECK_INTERVAL).await;
    }
}

/// How long a server outlives the program that it was started for.
const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Resolves at the next of either.
pub async fn next_signal(terminate: &mut Signal, interrupt: &mut Signal) {
    let (terminate, interrupt) = (pin!(terminate.recv()), pin!(interrupt.recv()));
    select(terminate, interrupt).await;
}
