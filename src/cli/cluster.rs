//! `weir cluster`: runs several local servers that share a Redis store, for trying out failover and
//! certificates.

use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{Child, ChildStdout, Command, ExitCode, Stdio};
use std::time::Duration;

use clap::Args;
use futures_util::future::{Either, select};
use tokio::signal::unix::{SignalKind, signal};
use weir_policy::quorum::quorum_size;
use weir_runtime::clock::Clock;
use weir_runtime::storage::redis::RedisStorage;

use crate::cli::duration::parse_lease;
use crate::cli::keygen::{
    io_error_at, load_or_create_validator, read_validators, write_validators,
};
use crate::cli::serve::next_signal;

/// How often the child processes are checked for exit.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// File name of the validator list. The validators' signing keys are in the directory `KEY_DIR`.
const VALIDATORS_FILE: &str = "validators.json";
const KEY_DIR: &str = "validators";

/// Start a local cluster with request relaying and failover
///
/// Starts Redis (which must be installed, unless you pass --store) and three nodes that share it,
/// then prints commands that demonstrate failover. All processes stop when this command exits. For
/// a cluster of several machines, run `weir serve --store redis://HOST` on each.
#[derive(Debug, Args)]
pub(crate) struct ClusterArguments {
    /// Number of server processes in the cluster; the default is 4 with --validators
    #[arg(long, value_name = "COUNT", default_value_t = 3, default_value_if("validators", "true", "4"), value_parser = clap::value_parser!(u16).range(1..=16))]
    nodes: u16,
    /// Make every node a validator, so that solutions can be certified. The validator list is
    /// written to validators.json and the signing keys to validators/; later runs reuse both
    #[arg(long)]
    validators: bool,
    /// Port of the first node; the others use the following ports. 0 picks free ports
    #[arg(short, long, value_name = "PORT", default_value_t = 3000)]
    port: u16,
    /// URL of an existing Redis server, such as redis://HOST
    #[arg(long, value_name = "URL", env = "WEIR_STORE", hide_env_values = true)]
    store: Option<String>,
    /// Lease duration: a node that does not renew its lease within this time is considered dead
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = parse_lease, env = "WEIR_LEASE")]
    lease: Duration,
}

/// A child process that is stopped on drop.
struct ChildProcess {
    name: String,
    child: Child,
    /// The child's standard output, kept open so that its writes do not fail.
    _output: Option<BufReader<ChildStdout>>,
}

/// What the printed instructions say of a running node.
struct StartedNode {
    pid: u32,
    url: String,
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        match self.child.stdin.take() {
            // The shell that wraps Redis stops it when standard input closes.
            Some(input) => drop(input),
            // Fails harmlessly if the child has already exited.
            None => drop(self.child.kill()),
        }
        let _ = self.child.wait();
    }
}

/// Runs the cluster until SIGTERM or SIGINT. Exits with code 2 if it cannot start.
pub(crate) fn run(arguments: &ClusterArguments) -> ExitCode {
    match start(arguments) {
        Ok(children) => supervise(children),
        Err(error) => {
            errln!("weir: {error}");
            ExitCode::from(2)
        }
    }
}

fn start(arguments: &ClusterArguments) -> Result<Vec<ChildProcess>, String> {
    let keys = if arguments.validators { ensure_validators(arguments.nodes)? } else { vec![] };
    let mut children = vec![];
    let store = match &arguments.store {
        Some(store) => {
            // The nodes would wait for it.
            RedisStorage::check_available(store)
                .map_err(|error| format!("cannot open the store in Redis: {error}"))?;
            store.clone()
        }
        None => {
            let (redis, address) = start_redis()?;
            children.push(redis);
            address
        }
    };

    let weir = std::env::current_exe().map_err(|error| error.to_string())?;
    let mut nodes = vec![];
    for number in 0..arguments.nodes {
        let port = match arguments.port {
            0 => 0,
            first => first
                .checked_add(number)
                .ok_or("the node ports would exceed 65535; choose a lower --port")?,
        };
        let (process, url) = start_node(
            &weir,
            number,
            port,
            &store,
            arguments.lease,
            keys.get(usize::from(number)),
        )?;
        nodes.push(StartedNode { pid: process.child.id(), url });
        children.push(process);
    }

    print_nodes(&nodes);
    if arguments.validators {
        print_certificate_example(&nodes)
    } else {
        print_failover_example(&nodes)
    }
    Ok(children)
}

/// Returns the name of a node. They count from 0, as in the simulator.
fn node_name(number: u16) -> String {
    format!("node-{number}")
}

/// Creates the validator list and signing keys if there is no list yet, and returns the key paths.
///
/// An existing list is never replaced, because certificates may depend on it.
fn ensure_validators(nodes: u16) -> Result<Vec<PathBuf>, String> {
    let list_path = Path::new(VALIDATORS_FILE);
    let dir = Path::new(KEY_DIR);
    let keys: Vec<_> =
        (0..nodes).map(|number| dir.join(format!("{}.key", node_name(number)))).collect();
    let validators =
        || keys.iter().map(|key| load_or_create_validator(key)).collect::<Result<Vec<_>, _>>();

    if !list_path.exists() {
        std::fs::create_dir_all(dir).map_err(io_error_at(dir))?;
        write_validators(list_path, validators()?)?;
    }

    let listed = read_validators(list_path)?;
    if !keys.iter().all(|key| key.exists()) || listed.all() != validators()? {
        return Err(format!(
            "{VALIDATORS_FILE} does not match this cluster (validators listed: {}; --nodes: \
             {nodes}): it must list exactly one validator per node, each matching its key in \
             {KEY_DIR}/; move the file away, or run in another directory",
            listed.all().len()
        ));
    }
    Ok(keys)
}

/// Starts Redis on a free local port with a temporary folder, and returns the process and its URL.
fn start_redis() -> Result<(ChildProcess, String), String> {
    let free =
        TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
    let port = free.map_err(|error| error.to_string())?.port();

    // The shell kills Redis when its standard input closes, which happens however this process
    // exits.
    let script = r#"
        folder=$(mktemp -d) || exit
        trap '' INT
        redis-server "$@" --dir "$folder" &
        exec >/dev/null
        cat
        kill $!
        wait
        rm -r "$folder"
    "#;
    let mut command = Command::new("sh");
    command.args(["-c", script, "sh", "--bind", "127.0.0.1", "--save", ""]);
    command.args(["--appendonly", "yes", "--appendfsync", "always"]);
    command.args(["--port", &port.to_string()]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().map_err(|error| {
        format!(
            "cannot start Redis: {error}; pass a running Redis server with --store redis://HOST"
        )
    })?;

    let mut output = child.stdout.take().map(BufReader::new);
    let lines = output.as_mut().map(|output| output.lines()).into_iter().flatten();
    let is_ready = lines.map_while(Result::ok).any(|line| line.contains("Ready to accept"));
    let redis = ChildProcess { name: "Redis".to_owned(), child, _output: output };
    if is_ready {
        Ok((redis, format!("redis://127.0.0.1:{port}")))
    } else {
        Err("cannot start redis-server\nhint: install it (apt-get install redis-server), or pass \
             a running Redis server with --store redis://HOST"
            .to_owned())
    }
}

/// Starts one node, and returns its process and its URL once it is listening.
fn start_node(
    weir: &PathBuf,
    number: u16,
    port: u16,
    store: &str,
    lease: Duration,
    key: Option<&PathBuf>,
) -> Result<(ChildProcess, String), String> {
    let mut command = Command::new(weir);
    command.args([
        "serve",
        "--port",
        &port.to_string(),
        "--parent",
        &std::process::id().to_string(),
    ]);
    command.args([
        "--durability",
        "sync",
        "--store",
        store,
        "--lease",
        &format!("{}ms", lease.as_millis()),
    ]);
    let name = node_name(number);
    match key {
        Some(key) => command.args(["--validators", VALIDATORS_FILE, "--key"]).arg(key),
        None => command.args(["--node-name", &name]),
    };
    // The nodes share this terminal with the instructions.
    if std::env::var_os("WEIR_LOG_LEVEL").is_none() {
        command.args(["--log-level", "warn"]);
    }

    command.stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child = command.spawn().map_err(|error| {
        format!("cannot start a node: {error}; check that the weir executable can be run")
    })?;

    let mut output = child.stdout.take().map(BufReader::new);
    let mut line = String::new();
    // A node that exits before printing its startup line has already reported the reason.
    let read = output.as_mut().map(|output| output.read_line(&mut line));
    let address = line.trim().strip_prefix("weir is listening on ").map(str::to_owned);
    let node = ChildProcess { name, child, _output: output };
    match address.filter(|_| read.is_some_and(|read| read.is_ok())) {
        Some(address) => Ok((node, address)),
        None => {
            Err("a node failed to start; see its error above, and if its port is in use, choose \
                 another --port (0 picks free ports)"
                .to_owned())
        }
    }
}

fn print_nodes(nodes: &[StartedNode]) {
    outln!("Started a cluster on a shared Redis store (nodes: {}):\n", nodes.len());
    for (number, StartedNode { pid, url }) in (0..).zip(nodes) {
        outln!("  {}   {url}   process {pid}", node_name(number));
    }
    if let Some(StartedNode { url, .. }) = nodes.last() {
        outln!("\nOpen {url}/status in a browser to watch the nodes and their sessions.");
    }
}

fn print_certificate_example(nodes: &[StartedNode]) {
    let [StartedNode { url: first, .. }, ..] = nodes else { return };
    outln!(
        "\nThe nodes are the validators in {VALIDATORS_FILE}. To solve a system, fetch its certificate and verify it:\n\n  \
         SESSION=$(curl -s '{first}/api/v1/sessions?swarm_enabled=true' -H 'accept: text/plain' \\\n       \
         -H 'content-type: application/json' -d '{{\"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2]}}')\n  \
         curl -s \"$SESSION/certificate?include_solution=1\" -o certificate.json\n  \
         weir verify-certificate certificate.json --validators {VALIDATORS_FILE}\n\n\
         A certificate needs a quorum of {}; verification works offline. Press Ctrl-C to stop the cluster.",
        quorum_size(nodes.len())
    );
}

fn print_failover_example(nodes: &[StartedNode]) {
    let [StartedNode { pid, url: first }, others @ ..] = nodes else { return };
    outln!(
        "\nTo try failover, open a live session on the first node, kill that node, and query the others:\n\n  \
         SESSION=$(curl -s '{first}/api/v1/sessions?live=true' -H 'accept: text/plain' \\\n       \
         -H 'content-type: application/json' -d '{{\"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2]}}')\n  \
         kill -9 {pid}"
    );
    for StartedNode { url: other, .. } in others {
        outln!("  curl \"{other}/api/v1/sessions/${{SESSION##*/}}/solution?settled=1\"");
    }
    let last = &others.last().unwrap_or(&nodes[0]).url;
    outln!(
        "\nAnother node takes over the session, and any node can serve requests for it. \
         {last}/api/v1/swarm lists the nodes. Press Ctrl-C to stop the cluster."
    );
}

/// Reports each child that exits. Returns success on SIGTERM or SIGINT, and failure once all
/// children have exited.
fn supervise(mut children: Vec<ChildProcess>) -> ExitCode {
    let system = actix::System::new();
    system.block_on(async {
        let signals = (signal(SignalKind::terminate()), signal(SignalKind::interrupt()));
        let (Ok(mut terminate), Ok(mut interrupt)) = signals else {
            errln!(
                "weir: cannot install the SIGTERM and SIGINT handlers; check that the sandbox \
                 allows signal handling"
            );
            return ExitCode::FAILURE;
        };
        let clock = Clock::system();
        let all_exited = async {
            while !children.is_empty() {
                children.retain_mut(|process| match process.child.try_wait() {
                    Ok(None) => true,
                    Ok(Some(_)) | Err(_) => {
                        outln!("{} has exited", process.name);
                        false
                    }
                });
                clock.sleep(POLL_INTERVAL).await;
            }
        };
        let signaled = next_signal(&mut terminate, &mut interrupt);
        match select(pin!(all_exited), pin!(signaled)).await {
            Either::Left(_) => ExitCode::FAILURE,
            Either::Right(_) => ExitCode::SUCCESS,
        }
    })
}
