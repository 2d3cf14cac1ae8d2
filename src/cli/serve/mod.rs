//! `weir serve`: runs a node and its HTTP server until SIGTERM or SIGINT.

mod access;
mod agents;
mod defaults;
mod monitoring;
mod persistence;
mod test_hooks;
mod validator;
mod workflow;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::parent_id;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Command, FromArgMatches};
use futures_util::future::{Either, select};
use tokio::signal::unix::{Signal, SignalKind, signal};
use weir_http::server::{HttpConfig, RunningServer, bind, listen, serve_on_socket};
use weir_http::standby;
use weir_http::transport::tls::TlsAcceptor;
use weir_node::{Node, NodeParts, RestoreSummary};
use weir_policy::ids::NodeId;
use weir_policy::reports::membership::{DEFAULT_MAX_AGENTS, MAX_AGENTS};
use weir_protocol::values::byte_size::parse_bytes;
use weir_runtime::clock::Clock;
use weir_runtime::config::NodeConfig;
use weir_runtime::links::tls::TlsLinks;
use weir_runtime::recording::Recording;
use weir_runtime::tasks::race;
use weir_session::error::NodeError;
use weir_solver::advanced::ByteSize;

use crate::cli::address::{parse_address, parse_host};
use crate::cli::backup::restore_at_startup;
use crate::cli::duration::{parse_interval, parse_limit};
use crate::cli::memory::{MemoryLimit, parse_memory_limit};
use crate::cli::serve::access::AccessArguments;
use crate::cli::serve::persistence::{OpenError, PersistenceArguments, wait_for_redis};
use crate::cli::serve::workflow::Assignment;
use crate::cli::workflow::Requirement;
use crate::cli::{OutputFormat, fail, note_debug_build};

const EXAMPLES: &str = "\
Most flags can also be set through the environment variable shown in their help.

Signals:
  SIGTERM, SIGINT  shut down gracefully: reject new sessions and end every stream
  a second signal  exit immediately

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
    /// Port 0 picks a free port. A non-loopback address requires --access, WEIR_KEY or --no-auth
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
    /// Allowed CORS origin, in addition to localhost; * allows all. Repeat the flag or separate
    /// values with commas
    #[arg(long, value_name = "ORIGIN", env = "WEIR_CORS_ORIGIN", value_delimiter = ',')]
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
    #[arg(long, value_name = "COUNT", default_value_t = 1_000, env = "WEIR_MAX_SESSIONS")]
    max_sessions: usize,
    /// Maximum number of persistent sessions per tenant, in the whole cluster
    #[arg(long, value_name = "COUNT", default_value_t = 100, env = "WEIR_MAX_PERSISTENT_SESSIONS")]
    max_persistent_sessions: usize,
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
    /// Maximum lifetime of a session, unless it is persistent, or live and named
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_limit, env = "WEIR_MAX_SESSION_DURATION")]
    max_session_duration: Duration,
    /// Idle timeout for live sessions. A persistent session is evicted to the store instead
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
    /// Time that subscribers are given at shutdown to read the final frames of their streams
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_limit, env = "WEIR_DRAIN_TIMEOUT")]
    drain_timeout: Duration,
}

impl ServeArguments {
    /// Builds the node and HTTP configurations for a machine with `cores` cores.
    fn configs(&self, cores: usize, memory: MemoryLimit) -> (NodeConfig, HttpConfig) {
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

        let replica_bytes = match limits.max_sessions {
            0 => memory.systems(),
            _ => memory.systems() / 3,
        };
        let session_bytes = if self.validator.is_validator() && limits.max_sessions > 0 {
            memory.systems() - replica_bytes
        } else {
            memory.systems()
        };

        let defaults = NodeConfig::for_cores(cores);
        let node = NodeConfig {
            workers: workers.unwrap_or(defaults.workers),
            heavy_workers: workers.unwrap_or(defaults.heavy_workers),
            event_loops: http_threads.unwrap_or(defaults.event_loops),
            max_running_sessions: limits.max_sessions,
            max_streams: limits.max_streams.unwrap_or(memory.streams()),
            max_persistent_sessions: limits.max_persistent_sessions,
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
            durability: persistence.durability(),
            linger: persistence.linger,
            ..defaults
        };

        let defaults = HttpConfig::new(self.address(), cores);
        let max_body_bytes =
            usize::try_from(limits.max_body.unwrap_or(memory.body())).unwrap_or(usize::MAX);
        let max_total_body_bytes =
            usize::try_from(limits.max_body_memory.unwrap_or(memory.buffers()))
                .unwrap_or(usize::MAX);
        let http = HttpConfig {
            extra_routes: weir_mcp::register,
            max_body_bytes,
            max_total_body_bytes: max_total_body_bytes.max(max_body_bytes),
            keep_alive: limits.keep_alive,
            header_timeout: limits.header_timeout,
            max_connections_per_address: limits.max_connections_per_address as usize,
            cors_origins: cors_origin.clone(),
            allowed_hosts: allow_host.clone(),
            proxies: access.trusted_proxy.clone(),
            defaults: self.defaults.request_defaults(),
            aliases: self.monitoring.aliases(),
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
        assignment.workflow.describe_unmet(Requirement::Credentials).map_or(Ok(()), Err)?;
    }
    Ok((arguments, Some(assignment)))
}

/// Serves until SIGTERM or SIGINT. Exits with code 0 after a graceful shutdown, 1 on a runtime
/// failure, and 2 if the configuration is invalid or the address cannot be bound.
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
    let (mut telemetry, _log_guard) = match arguments.monitoring.start() {
        Ok(started) => started,
        Err(code) => return code,
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let memory = MemoryLimit::detect(arguments.limits.memory_limit);
    let (mut node, mut http) = arguments.configs(cores, memory);
    memory.tune_allocator(cores.max(node.workers.into()));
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
        errln!("hint: choose another address with --bind; --bind 127.0.0.1:0 picks a free port");
        ExitCode::from(2)
    };
    let socket = match bind(http.bind) {
        Ok(socket) => socket,
        Err(error) => return cannot_listen(error),
    };
    let system = actix::System::new();
    let code = system.block_on(async {
        // Install the handlers before printing the startup line, so that no signal is missed.
        let signals = (signal(SignalKind::terminate()), signal(SignalKind::interrupt()));
        let (Ok(mut terminate), Ok(mut interrupt)) = signals else {
            errln!(
                "weir: cannot install the SIGTERM and SIGINT handlers; check that the sandbox \
                 allows signal handling"
            );
            return ExitCode::FAILURE;
        };
        // With SIGXFSZ handled, exceeding the file size limit fails the write instead of killing
        // the process.
        let _ = signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()));
        let bound = socket.local_addr().ok().and_then(|bound| bound.as_socket());
        let port = http.bind.port();
        let bound = bound.unwrap_or(http.bind);
        let links = Arc::new(TlsLinks::generate());
        let signer = keys.as_ref().and_then(|keys| keys.signer.as_ref());
        let validator_name = signer.map(|signer| signer.name.clone());
        let node_name = validator_name.or_else(|| arguments.persistence.node_name.clone());
        let mut storage = loop {
            let opened = arguments.persistence.open_storage(
                node_name.as_deref(),
                port,
                bound,
                http.tls.is_some(),
                links.key(),
                node.max_session_duration,
            );
            let waiting = match opened {
                Ok(storage) => break storage,
                Err(OpenError::Fatal) => return ExitCode::from(2),
                Err(OpenError::Unavailable { url, reason }) => wait_for_redis(url, reason),
            };

            let standby = pin!(standby::respond_during(&socket, http.tls.clone(), waiting));
            let signal = next_signal(&mut terminate, &mut interrupt);
            match select(standby, pin!(race(signal, wait_for_parent_exit(arguments.parent)))).await
            {
                Either::Left((Ok(()), _)) => {}
                Either::Left((Err(error), _)) => return cannot_listen(error),
                Either::Right(_) => return ExitCode::SUCCESS,
            }
        };
        if storage.as_ref().is_some_and(|storage| storage.lease().is_some()) {
            // Listen now: other nodes consider a node dead if it holds a lease but refuses
            // connections.
            if let Err(error) = listen(&socket) {
                return cannot_listen(error);
            }
            http.links = Some(links);
        } else if keys.is_some() {
            errln!("weir: --validators requires a shared Redis store; pass --store redis://HOST");
            return ExitCode::from(2);
        }
        let authenticator = arguments.access.authenticator(bound, storage.as_deref_mut());
        match authenticator {
            Ok(authenticator) => http.authenticator = authenticator,
            Err(code) => return code,
        }
        if let Some(authenticator) = &http.authenticator {
            node.quotas = authenticator.quotas();
        }
        match arguments.recording() {
            Ok(recording) => telemetry.recording = recording,
            Err(code) => return code,
        }
        let advertised = storage.as_ref().and_then(|storage| storage.advertised_address());
        telemetry.instance =
            node_name.unwrap_or_else(|| monitoring::instance_name(advertised, bound));
        telemetry.alert_interval = test_hooks::alert_interval().unwrap_or(telemetry.alert_interval);
        let links = http.links.clone().map(|links| links as _);
        let is_met = |requirement| match requirement {
            Requirement::Redis => http.links.is_some(),
            Requirement::Validators => keys.is_some(),
            // Without them the server does not start, unless --no-auth overrides the workflow.
            Requirement::Credentials => true,
            Requirement::AccessFile => arguments.access.access.is_some(),
            Requirement::IdentityProvider => {
                !arguments.access.accept_tokens
                    || http
                        .authenticator
                        .as_ref()
                        .is_none_or(|authenticator| authenticator.has_identity_provider())
            }
            Requirement::TraceCollector => {
                !arguments.monitoring.wants_traces() || telemetry.traces.is_some()
            }
        };
        if let Some(assignment) = &assignment {
            assignment.warn_of_unmet(is_met);
        }
        tracing::info!(
            event = "limits",
            "workers: {}, memory: {}, of which for sessions: {}, largest request body: {}",
            node.workers,
            ByteSize(memory.0),
            ByteSize(node.max_memory_bytes),
            ByteSize(http.max_body_bytes as u64)
        );

        let id = NodeId(bound.port());
        let fault_injector = test_hooks::fault_injector();
        let parts = NodeParts { id, storage, links, keys, telemetry, fault_injector };
        let node = Node::launch_with(&node, parts);
        // The server starts first, so that it can respond to probes in the meantime.
        let backup = arguments.persistence.restore.as_deref();
        let restoring = pin!(node.while_restoring(load_sessions(&node, backup)));
        let server = match serve_on_socket(socket, &http, node.clone()) {
            Ok(server) => server,
            Err(error) => return cannot_listen(error),
        };
        let restored =
            match select(restoring, pin!(next_signal(&mut terminate, &mut interrupt))).await {
                Either::Left((restored, _)) => Some(restored),
                Either::Right(_) => None,
            };
        if let Some(restored) = restored {
            if let Err(code) = restored {
                return code;
            }
            print_banner(&server, &http);
            for warning in node.store_warnings() {
                tracing::warn!(event = "configuration", "{warning}");
            }
            let signal = pin!(next_signal(&mut terminate, &mut interrupt));
            if let Either::Right(_) =
                select(signal, pin!(wait_for_parent_exit(arguments.parent))).await
            {
                // The parent was the only client, so there are no streams to drain.
                return ExitCode::SUCCESS;
            }
        }
        shut_down(server, terminate, interrupt).await
    });
    // Dropping the system would start actors that have not run yet, at a point where there is no
    // clock.
    std::mem::forget(system);
    code
}

/// Restores the sessions of the store, and then those of the `backup` file.
async fn load_sessions(node: &Node, backup: Option<&Path>) -> Result<(), ExitCode> {
    report_restore(node.restore_stored().await)?;

    let Some(path) = backup else { return Ok(()) };
    restore_at_startup(node, path).await.map_err(|error| {
        errln!("weir: cannot restore {}: {error}", path.display());
        ExitCode::from(2)
    })
}

/// Logs the result of restoring the persisted sessions.
fn report_restore(result: Result<RestoreSummary, NodeError>) -> Result<(), ExitCode> {
    let RestoreSummary { restored, evicted, expired, failed, truncated } =
        result.map_err(|error| {
            errln!("weir: {error}");
            ExitCode::FAILURE
        })?;

    let failed = failed.len();
    if restored + evicted + expired + failed > 0 {
        // The log has the reason for each failure.
        tracing::info!(
            event = "store_loaded",
            "sessions restored: {restored}, expired: {expired}, unreadable (left in the \
             store): {failed}"
        );
    }
    for session in truncated {
        tracing::warn!(event = "write_discarded", %session, "the last write of the session was incomplete and has been discarded"
        );
    }
    if evicted > 0 {
        tracing::info!(
            event = "store_loaded",
            "sessions left in the store, to be restored on demand: {evicted}"
        );
    }
    Ok(())
}

fn print_banner(server: &RunningServer, http: &HttpConfig) {
    let address = server.address;
    let scheme = if http.tls.is_some() { "https" } else { "http" };
    outln!("weir is listening on {scheme}://{address}");
    outln!("open that URL in a browser for the start page, or /status for the server's status");
    if http.authenticator.is_none() {
        outln!(
            "try: curl -N {scheme}://{address}/api/v1/solve-stream -H 'content-type: application/json' \
             -d '{{\"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2]}}'"
        );
    }
    note_debug_build();
    let is_plaintext = http.tls.is_none() && http.proxies.is_empty();
    if http.authenticator.is_some() && is_plaintext && !address.ip().is_loopback() {
        tracing::warn!(
            event = "configuration",
            "API keys and data are sent unencrypted; enable TLS with --tls-cert \
             and --tls-key"
        );
    }
}

/// Shuts the server down gracefully. Another signal ends the shutdown immediately with a failure
/// exit code.
async fn shut_down(
    server: RunningServer,
    mut terminate: Signal,
    mut interrupt: Signal,
) -> ExitCode {
    tracing::info!(event = "signal", "draining; send a second signal to exit immediately");
    let drained = pin!(server.drain());
    let second_signal = pin!(next_signal(&mut terminate, &mut interrupt));
    match select(drained, second_signal).await {
        Either::Left((Ok(0), _)) => ExitCode::SUCCESS,
        Either::Left((Ok(not_durable), _)) => {
            tracing::error!(
                event = "shutdown_failed",
                "the store failed during shutdown (sessions that lost their latest updates: \
                 {not_durable}); repair the store, then resend those updates"
            );
            ExitCode::FAILURE
        }
        Either::Left((Err(error), _)) => {
            tracing::error!(event = "shutdown_failed", "the server failed: {error}");
            ExitCode::FAILURE
        }
        Either::Right(_) => ExitCode::FAILURE,
    }
}

/// Completes once `parent` is no longer the parent of this process. Never completes for `None`.
async fn wait_for_parent_exit(parent: Option<u32>) {
    let Some(parent) = parent else { return std::future::pending().await };
    let clock = Clock::system();
    while parent_id() == parent {
        clock.sleep(PARENT_CHECK_INTERVAL).await;
    }
}

/// How often `--parent` is checked, which bounds how long the server outlives its parent.
const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Waits for the next SIGTERM or SIGINT.
pub(crate) async fn next_signal(terminate: &mut Signal, interrupt: &mut Signal) {
    let terminate = pin!(terminate.recv());
    let interrupt = pin!(interrupt.recv());
    select(terminate, interrupt).await;
}
