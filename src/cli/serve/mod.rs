//! `weir serve`: runs a node and its HTTP server until a signal stops it.
//!
//! This file has the flags. `startup` turns them into a node, and `lifecycle` runs it.

mod access;
mod agents;
mod default_store;
mod defaults;
mod lifecycle;
mod monitoring;
mod persistence;
mod signals;
mod startup;
mod test_hooks;
mod validator;
mod variables;
mod workflow;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Command, FromArgMatches};
use weir_http::server::HttpConfig;
use weir_http::transport::tls::TlsAcceptor;
use weir_policy::reports::membership::{DEFAULT_MAX_AGENTS, MAX_AGENTS};
use weir_protocol::values::byte_size::parse_bytes;
use weir_runtime::clock::Clock;
use weir_runtime::config::NodeConfig;
use weir_runtime::recording::Recording;

use crate::cli::address::{parse_address, parse_host, parse_origin};
use crate::cli::duration::{parse_interval, parse_limit};
use crate::cli::memory::{MemoryLimit, parse_memory_limit};
use crate::cli::serve::access::AccessArguments;
pub(crate) use crate::cli::serve::default_store::{create_private_folder, default_folder};
use crate::cli::serve::persistence::PersistenceArguments;
pub(crate) use crate::cli::serve::signals::StopSignals;
use crate::cli::serve::startup::Startup;
use crate::cli::serve::workflow::Assignment;
use crate::cli::workflow::Requirement;
use crate::cli::{OutputFormat, fail};

const EXAMPLES: &str = "\
Most flags can also be set through the environment variable shown in their help.

Signals:
  SIGTERM, SIGINT  shut down gracefully: reject new sessions and end every stream
  SIGHUP           the same, unless it is ignored, as under nohup
  A second SIGTERM or SIGINT exits immediately.

Examples:
  weir serve
  weir serve --workflow workflow.yaml
  weir serve --record today.ndjson
  curl -N http://127.0.0.1:3000/api/v1/solve-stream -H 'content-type: application/json' \\
       -d '{\"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2]}'
  curl -N http://127.0.0.1:3000/api/v1/solve-stream -F matrix=@A.mtx -F vector=@b.mtx";

/// Run the streaming server
///
/// Keeps systems solved for many clients, which update them and follow their solutions over HTTP.
/// The start page is at /, and the API reference at /api/v1/docs.
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct ServeArguments {
    /// Address to listen on
    ///
    /// Port 0 picks a free port. A non-loopback address requires --access or WEIR_KEY with
    /// --tls-cert or --allow-plain-http, or else --no-auth
    #[arg(
        short,
        long,
        value_name = "ADDRESS",
        default_value = "127.0.0.1:3000",
        env = "WEIR_BIND",
        value_parser = parse_address
    )]
    bind: SocketAddr,
    /// Short for --bind 127.0.0.1:PORT
    #[arg(short, long, value_name = "PORT", conflicts_with = "bind")]
    port: Option<u16>,
    /// Parent process ID; the server exits when that process does. For programs that start their
    /// own server
    #[arg(long, value_name = "PID")]
    parent: Option<u32>,
    /// Number of threads that serve connections and apply small updates [default: one per two cores
    /// of the machine or the container, at most 8]
    #[arg(long, value_name = "COUNT", env = "WEIR_HTTP_THREADS", value_parser = clap::value_parser!(u16).range(1..=256))]
    http_threads: Option<u16>,
    /// Number of solver workers [default: one per core of the machine or the container]
    #[arg(long, value_name = "COUNT", env = "WEIR_WORKERS", value_parser = clap::value_parser!(u16).range(1..=256))]
    workers: Option<u16>,
    /// Origin whose pages may use the server, such as `http://localhost:5173`; * allows all. Repeat
    /// the flag or separate values with commas
    #[arg(long, value_name = "ORIGIN", env = "WEIR_CORS_ORIGIN", value_delimiter = ',', value_parser = parse_origin)]
    cors_origin: Vec<String>,
    /// Allowed Host header, in addition to this machine's names, such as the name that a proxy
    /// forwards; * allows all. Repeat the flag or separate values with commas
    #[arg(long, value_name = "NAME", env = "WEIR_ALLOW_HOST", value_delimiter = ',', value_parser = parse_host)]
    allow_host: Vec<String>,
    /// TLS certificate chain (PEM). Enables HTTPS; reloaded when the file changes
    #[arg(long, value_name = "FILE", env = "WEIR_TLS_CERT", requires = "tls_key")]
    tls_cert: Option<PathBuf>,
    /// TLS private key (PEM)
    #[arg(long, value_name = "FILE", env = "WEIR_TLS_KEY", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// Agent roster. Only the listed agents may report costs (entries of b), and they must sign
    /// their reports. Format: `{"agents": [{"node_id": NAME, "public_key": HEX}]}`
    #[arg(long, value_name = "FILE", env = "WEIR_AGENTS")]
    agents: Option<PathBuf>,
    /// File to record server activity to (up to 1 GB), for `weir report`. An existing file is
    /// renamed with the suffix .old
    #[arg(long, value_name = "FILE.ndjson", env = "WEIR_RECORD")]
    record: Option<PathBuf>,
    // Flattened groups come last, because each group's help heading applies to all flags after it.
    #[command(flatten)]
    workflow: workflow::WorkflowArguments,
    #[command(flatten)]
    access: AccessArguments,
    #[command(flatten)]
    defaults: defaults::DefaultArguments,
    #[command(flatten)]
    limits: LimitArguments,
    #[command(flatten)]
    persistence: PersistenceArguments,
    #[command(flatten)]
    validator: validator::ValidatorArguments,
    #[command(flatten)]
    monitoring: monitoring::MonitoringArguments,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Limits")]
struct LimitArguments {
    /// Maximum number of concurrently running sessions. With 0, a node of a cluster only relays
    /// and validates
    #[arg(long, value_name = "COUNT", default_value_t = 2_000, env = "WEIR_MAX_SESSIONS")]
    max_sessions: usize,
    /// Size of this node's stored sessions at which it rejects new live sessions. Each counts at least
    /// 256KiB
    #[arg(long, value_name = "SIZE", default_value = "10GiB", value_parser = parse_bytes, env = "WEIR_MAX_STORED")]
    max_stored: u64,
    /// Maximum number of active agents per session, up to 4096
    #[arg(long, value_name = "COUNT", default_value_t = DEFAULT_MAX_AGENTS as u16, env = "WEIR_MAX_AGENTS")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=MAX_AGENTS as i64))]
    max_agents: u16,
    /// Maximum number of concurrent streams, over all transports [default: 1000, or one per 2MiB of
    /// --memory-limit if that is fewer]
    #[arg(long, value_name = "COUNT", env = "WEIR_MAX_STREAMS")]
    max_streams: Option<usize>,
    /// Memory for the whole process, from which the defaults of the other memory limits follow
    /// [default and maximum: the memory of the machine, or what is free in the container]
    #[arg(long, value_name = "SIZE", value_parser = parse_memory_limit, env = "WEIR_MEMORY_LIMIT")]
    memory_limit: Option<u64>,
    /// Memory limit for all sessions together. Under memory pressure, idle live sessions are
    /// evicted to the store, largest first, and restored on demand [default: about 3/8 of
    /// --memory-limit, or a quarter on a validator]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes, env = "WEIR_MAX_MEMORY")]
    max_memory: Option<u64>,
    /// Maximum request body size, both before and after decompression [default: 50MiB, or 1/32 of
    /// --memory-limit if that is less]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes, env = "WEIR_MAX_BODY")]
    max_body: Option<u64>,
    /// Memory limit for all request bodies being read, raised to --max-body if that is larger
    /// [default: 512MiB, or 1/16 of --memory-limit if that is less]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes, env = "WEIR_MAX_BODY_MEMORY")]
    max_body_memory: Option<u64>,
    /// Memory limit for decoded requests, queries, responses and watches [default: 1/4 of
    /// --memory-limit]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes, env = "WEIR_MAX_REQUEST_MEMORY")]
    max_request_memory: Option<u64>,
    /// Size of each session's frame history, from which subscribers resume after reconnecting
    #[arg(long, value_name = "SIZE", default_value = "128KiB", value_parser = parse_bytes, env = "WEIR_HISTORY_SIZE")]
    history_size: u64,
    /// Time after which a subscriber that reads nothing is disconnected
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_interval, env = "WEIR_STALL_TIMEOUT")]
    stall_timeout: Duration,
    /// Idle timeout for HTTP connections, and for WebSockets whose client sends nothing
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_interval, env = "WEIR_KEEP_ALIVE")]
    keep_alive: Duration,
    /// Time within which a client must complete the headers of a request, including any TLS
    /// handshake
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_interval, env = "WEIR_HEADER_TIMEOUT")]
    header_timeout: Duration,
    /// Maximum number of connections from one IPv4 address or IPv6 /64 network. Does not apply to a
    /// --trusted-proxy, nor to localhost if authentication is disabled
    #[arg(long, value_name = "COUNT", default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..), env = "WEIR_MAX_CONNECTIONS_PER_ADDRESS")]
    max_connections_per_address: u32,
    /// Maximum duration of a one-time solve. Live sessions have none
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_limit, env = "WEIR_MAX_SESSION_DURATION")]
    max_session_duration: Duration,
    /// Idle timeout for live sessions. A named or persistent one is evicted to the store instead
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_limit, env = "WEIR_MAX_IDLE")]
    max_idle: Duration,
    /// Idle time after which a session may be evicted to the store
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_interval, env = "WEIR_EVICTABLE_AFTER")]
    evictable_after: Duration,
    /// Time for which the solution of an ended session stays readable
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_limit, env = "WEIR_RETENTION")]
    retention: Duration,
    /// Heartbeat interval on idle streams
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = parse_interval, env = "WEIR_HEARTBEAT")]
    heartbeat: Duration,
    /// Time that subscribers are given at shutdown to read the final frames of their streams. One
    /// that reads nothing for 2 seconds is disconnected earlier
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_limit, env = "WEIR_DRAIN_TIMEOUT")]
    drain_timeout: Duration,
}

impl ServeArguments {
    fn node_config(&self, cores: usize, memory: MemoryLimit) -> NodeConfig {
        let Self { limits, persistence, http_threads, workers, .. } = self;

        // The replicas of a validator get a third of the memory for systems, or all of it if the
        // node owns no sessions.
        let owns_sessions = limits.max_sessions > 0;
        let replica_bytes = if owns_sessions { memory.systems() / 3 } else { memory.systems() };
        let session_bytes = if self.validator.is_validator() && owns_sessions {
            memory.systems() - replica_bytes
        } else {
            memory.systems()
        };

        let defaults = NodeConfig::for_cores(cores);
        NodeConfig {
            workers: workers.unwrap_or(defaults.workers),
            heavy_workers: workers.unwrap_or(defaults.heavy_workers),
            event_loops: http_threads.unwrap_or(defaults.event_loops),
            max_running_sessions: limits.max_sessions,
            max_streams: limits.max_streams.unwrap_or(memory.streams()),
            max_stored_bytes: limits.max_stored,
            max_agents: limits.max_agents.into(),
            session_idle_timeout: limits.max_idle,
            evictable_after: limits.evictable_after,
            max_memory_bytes: limits.max_memory.unwrap_or(session_bytes),
            max_request_memory_bytes: limits.max_request_memory.unwrap_or(memory.requests()),
            max_local_feed_bytes: memory.buffers(),
            max_replica_bytes: self.validator.max_replica_memory.unwrap_or(replica_bytes),
            max_history_bytes: usize::try_from(limits.history_size).unwrap_or(usize::MAX),
            stall_timeout: limits.stall_timeout,
            max_session_duration: limits.max_session_duration,
            ended_session_retention: limits.retention,
            heartbeat_interval: limits.heartbeat,
            drain_timeout: limits.drain_timeout,
            linger: persistence.linger,
            ..defaults
        }
    }

    fn http_config(&self, cores: usize, memory: MemoryLimit) -> HttpConfig {
        let Self { access, limits, cors_origin, allow_host, .. } = self;
        let to_usize = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let max_body_bytes = to_usize(limits.max_body.unwrap_or(memory.body()));
        let max_total_body_bytes = to_usize(limits.max_body_memory.unwrap_or(memory.buffers()));

        let defaults = HttpConfig::new(self.address(), cores);
        HttpConfig {
            extra_routes: weir_mcp::register,
            max_body_bytes,
            max_total_body_bytes: max_total_body_bytes.max(max_body_bytes),
            keep_alive: limits.keep_alive,
            header_timeout: limits.header_timeout,
            max_connections_per_address: limits.max_connections_per_address as usize,
            cors_origins: cors_origin.clone(),
            allowed_hosts: allow_host.clone(),
            anonymous_clients: access.anonymous_clients(),
            proxies: access.trusted_proxy.clone(),
            defaults: self.defaults.request_defaults(),
            aliases: self.monitoring.aliases(),
            ..defaults
        }
    }

    fn address(&self) -> SocketAddr {
        self.port.map_or(self.bind, |port| (Ipv4Addr::LOCALHOST, port).into())
    }

    fn tls(&self) -> Result<Option<Arc<TlsAcceptor>>, ExitCode> {
        let files = self.tls_cert.as_deref().zip(self.tls_key.as_deref());
        let read = files
            .map(|(certificate, key)| TlsAcceptor::from_pem_files(certificate, key).map(Arc::new));
        read.transpose().map_err(|error| {
            errln!("weir: cannot enable TLS: {error}");
            errln!(
                "hint: pass a PEM certificate chain with --tls-cert and its private key with \
                 --tls-key"
            );
            ExitCode::from(2)
        })
    }

    fn recording(&self) -> Result<Option<Recording>, ExitCode> {
        let recording =
            self.record.as_deref().map(|path| Recording::create(path, Clock::system().wall()));
        recording.transpose().map_err(|error| {
            errln!("weir: cannot create the recording: {error}");
            errln!("hint: pass a writable path to --record");
            ExitCode::from(2)
        })
    }
}

/// Returns the parser of this command's flags.
pub(crate) fn command() -> Command {
    ServeArguments::augment_args(Command::new("weir serve"))
}

/// Parses the command line again with the defaults of the workflow, if it names one.
fn apply_workflow(
    arguments: ServeArguments,
) -> Result<(ServeArguments, Option<Assignment>), String> {
    let Some(assignment) = arguments.workflow.read(&command())? else {
        return Ok((arguments, None));
    };
    let matches = assignment.apply(command()).try_get_matches_from(std::env::args_os().skip(1));
    let parsed = matches.and_then(|matches| ServeArguments::from_arg_matches(&matches));
    let mut arguments = parsed.map_err(|error| error.to_string())?;

    if arguments.access.is_undecided() {
        // WEIR_NO_AUTH=false overrides the workflow too.
        let is_overridden = std::env::var_os("WEIR_NO_AUTH").is_some();
        arguments.access.no_auth = assignment.workflow.is_open && !is_overridden;
        if let Some(message) = assignment.workflow.describe_unmet(Requirement::Credentials) {
            return Err(message);
        }
    }
    Ok((arguments, Some(assignment)))
}

/// Serves until a signal stops it. Exits with code 0 after a graceful shutdown, 1 on a runtime
/// failure, and 2 if the configuration is invalid, or the address or the store cannot be used.
pub(crate) fn run(arguments: ServeArguments) -> ExitCode {
    // Only long steps are parallel, so their threads yield like the workers that run them.
    rayon::ThreadPoolBuilder::new()
        .start_handler(|_| weir_node::lower_thread_priority())
        .build_global()
        .expect("nothing has used the thread pool yet");

    let (arguments, assignment) = match apply_workflow(arguments) {
        Ok(applied) => applied,
        Err(error) => return fail(OutputFormat::Text, &error),
    };
    let (telemetry, _log_guard) = match arguments.monitoring.start() {
        Ok(started) => started,
        Err(code) => return code,
    };
    if let Err(error) = variables::check(&command()) {
        return fail(OutputFormat::Text, &error);
    }
    let mut startup = match Startup::new(&arguments, assignment.as_ref()) {
        Ok(startup) => startup,
        Err(code) => return code,
    };

    let system = actix::System::new();
    let result = system.block_on(lifecycle::serve(&mut startup, telemetry));
    // Dropping the system would start actors that have not run yet, at a point where there is no
    // clock.
    std::mem::forget(system);
    startup.default_store.clean_up();

    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(code) => code,
    }
}
