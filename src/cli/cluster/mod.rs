//! `weir cluster`: runs several local servers that share a Redis store, for trying out failover and
//! certificates.

mod child_process;
mod redis;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use clap::Args;
use futures_util::FutureExt;
use futures_util::future::join_all;
use weir_policy::quorum::quorum_size;
use weir_runtime::clock::Clock;
use weir_runtime::tasks::race;
use weir_store::redis::RedisStorage;

use self::child_process::{ChildProcess, POLL_INTERVAL};
use crate::cli::duration::parse_lease;
use crate::cli::keygen::{
    io_error_at, load_or_create_validator, read_validators, write_validators,
};
use crate::cli::secret_url;
use crate::cli::serve::{StopSignals, default_folder};

/// File name of the validator list. The validators' signing keys are in the directory `KEY_DIR`.
const VALIDATORS_FILE: &str = "validators.json";
const KEY_DIR: &str = "validators";

/// Start a local cluster with request relaying and failover
///
/// Starts Redis (which must be installed, unless you pass --store) and three nodes that share it,
/// then prints commands that demonstrate failover. All processes stop when this command exits, and
/// the next run continues with the same sessions. For a cluster of several machines, run
/// `weir serve --store redis://HOST` on each.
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
    /// URL of an existing Redis server, such as redis://HOST. Pass one with a password in
    /// WEIR_STORE
    #[arg(long, value_name = "URL", env = "WEIR_STORE", hide_env_values = true)]
    store: Option<String>,
    /// Folder for the data of the Redis that this command starts, and for the nodes' --recovery-dir
    /// [default: weir/cluster-PORT in $XDG_STATE_HOME or ~/.local/state; a new folder there with
    /// port 0]
    #[arg(long, value_name = "FOLDER", conflicts_with = "store")]
    data_dir: Option<PathBuf>,
    /// Lease duration: a node that does not renew its lease within this time is considered dead
    #[arg(long, value_name = "DURATION", default_value = "500ms", value_parser = parse_lease, env = "WEIR_LEASE")]
    lease: Duration,
}

/// The processes of a running cluster.
struct Cluster {
    // The nodes come first, so that they are dropped before their store.
    nodes: Vec<ChildProcess>,
    /// Absent with `--store`.
    redis: Option<ChildProcess>,
}

/// What the printed instructions say of a running node.
struct StartedNode {
    name: String,
    pid: u32,
    url: String,
}

/// Runs the cluster until it is stopped by a signal. Exits with code 2 if it cannot start.
pub(crate) fn run(arguments: &ClusterArguments) -> ExitCode {
    let result = actix::System::new().block_on(start_and_supervise(arguments));
    result.err().unwrap_or(ExitCode::SUCCESS)
}

async fn start_and_supervise(arguments: &ClusterArguments) -> Result<(), ExitCode> {
    let report = |error: String| {
        errln!("weir: {error}");
        ExitCode::from(2)
    };
    secret_url::check("--store", "WEIR_STORE", arguments.store.as_deref()).map_err(report)?;
    let names = if arguments.validators {
        ensure_validators(arguments.nodes).map_err(report)?
    } else {
        (0..arguments.nodes).map(node_name).collect()
    };
    let (store, redis) = open_store(arguments).await.map_err(report)?;

    let mut cluster = Cluster { nodes: vec![], redis };
    let nodes = cluster.start_nodes(arguments, &store, names).map_err(report)?;
    // Install the handlers before printing the instructions, so that no signal is missed.
    let mut signals = StopSignals::install()?;
    print_nodes(&nodes);
    if arguments.validators {
        print_certificate_example(&nodes)
    } else {
        print_failover_example(&nodes)
    }

    let all_exited = cluster.report_exits().map(|()| Err(ExitCode::FAILURE));
    race(signals.receive().map(Ok), all_exited).await?;
    race(cluster.stop().map(Ok), signals.receive_second().map(|()| Err(ExitCode::FAILURE))).await
}

/// The Redis that the nodes share.
struct SharedStore {
    url: String,
    /// Where the nodes save the sessions that it loses, unless they use their own default.
    recovery_dir: Option<PathBuf>,
}

/// Checks the Redis of `--store`, or else starts one and says where its data is. Also returns the process
/// that it has started.
async fn open_store(
    arguments: &ClusterArguments,
) -> Result<(SharedStore, Option<ChildProcess>), String> {
    if let Some(url) = &arguments.store {
        // The nodes would wait for it.
        RedisStorage::check_available(url)
            .map_err(|error| format!("cannot open the store in Redis: {error}"))?;
        return Ok((SharedStore { url: url.clone(), recovery_dir: None }, None));
    }

    let folder = match &arguments.data_dir {
        Some(folder) => folder.clone(),
        None => default_folder("cluster-", arguments.port).map_err(|error| {
            format!("no folder for the cluster's data: {error}\nhint: choose one with --data-dir")
        })?,
    };
    let (redis, url) = redis::start(&folder).await?;
    outln!("The cluster's data is in {}, and stays there when it stops.", folder.display());
    Ok((SharedStore { url, recovery_dir: Some(folder.join("recovery")) }, Some(redis)))
}

impl Cluster {
    /// Starts the nodes one after another.
    fn start_nodes(
        &mut self,
        arguments: &ClusterArguments,
        store: &SharedStore,
        names: Vec<String>,
    ) -> Result<Vec<StartedNode>, String> {
        let weir = std::env::current_exe().map_err(|error| error.to_string())?;
        let mut started = vec![];
        for (number, name) in (0..).zip(names) {
            let port = match arguments.port {
                0 => 0,
                first => first
                    .checked_add(number)
                    .ok_or("the node ports would exceed 65535; choose a lower --port")?,
            };
            let key = arguments.validators.then(|| key_path(&name));
            let (process, url) = start_node(&weir, &name, port, store, arguments.lease, key)?;
            started.push(StartedNode { name, pid: process.id(), url });
            self.nodes.push(process);
        }
        Ok(started)
    }

    /// Reports each process that exits, and returns once all have.
    async fn report_exits(&mut self) {
        let has_exited = |process: &mut ChildProcess| process.exit_status().is_some();
        while !self.nodes.is_empty() || self.redis.is_some() {
            let nodes = self.nodes.extract_if(.., has_exited);
            for process in nodes.chain(self.redis.take_if(has_exited)) {
                outln!("{} has exited", process.name);
            }
            Clock::system().sleep(POLL_INTERVAL).await;
        }
    }

    /// Drains the nodes, and then stops Redis.
    async fn stop(&mut self) {
        join_all(self.nodes.iter_mut().map(ChildProcess::stop)).await;
        if let Some(redis) = &mut self.redis {
            redis.stop().await;
        }
    }
}

/// Returns the name of a node. They count from 0, as in the simulator.
fn node_name(number: u16) -> String {
    format!("node-{number}")
}

fn key_path(validator: &str) -> PathBuf {
    Path::new(KEY_DIR).join(format!("{validator}.key"))
}

/// Creates the validator list and signing keys if there is no list yet, and returns the listed names.
///
/// An existing list is never replaced, because certificates may depend on it.
fn ensure_validators(nodes: u16) -> Result<Vec<String>, String> {
    let list_path = Path::new(VALIDATORS_FILE);
    let load = |names: &[String]| -> Result<Vec<_>, String> {
        names.iter().map(|name| load_or_create_validator(&key_path(name))).collect()
    };

    if !list_path.exists() {
        std::fs::create_dir_all(KEY_DIR).map_err(io_error_at(Path::new(KEY_DIR)))?;
        write_validators(list_path, load(&Vec::from_iter((0..nodes).map(node_name)))?)?;
    }

    let listed = read_validators(list_path)?;
    let names = Vec::from_iter(listed.all().iter().map(|validator| validator.name.clone()));
    let has_keys =
        names.len() == usize::from(nodes) && names.iter().all(|name| key_path(name).exists());
    if !has_keys || listed.all() != load(&names)? {
        return Err(format!(
            "{VALIDATORS_FILE} does not match this cluster (validators listed: {}; --nodes: \
             {nodes}): it must list exactly one validator per node, each matching its key in \
             {KEY_DIR}/; move the file away, or run in another directory",
            names.len()
        ));
    }
    Ok(names)
}

/// Starts one node, and returns its process and its URL once it is listening.
fn start_node(
    weir: &PathBuf,
    name: &str,
    port: u16,
    store: &SharedStore,
    lease: Duration,
    key: Option<PathBuf>,
) -> Result<(ChildProcess, String), String> {
    let mut command = Command::new(weir);
    command.args([
        "serve",
        "--port",
        &port.to_string(),
        "--parent",
        &std::process::id().to_string(),
    ]);
    command.args(["--durability", "sync", "--lease", &format!("{}ms", lease.as_millis())]);
    // The URL can contain a password, and every account can read the arguments of a process.
    command.env("WEIR_STORE", &store.url);
    if let Some(folder) = &store.recovery_dir
        && std::env::var_os("WEIR_RECOVERY_DIR").is_none()
    {
        command.arg("--recovery-dir").arg(folder);
    }
    command.env_remove("WEIR_DURABILITY_INTERVAL");
    match key {
        Some(key) => command.args(["--validators", VALIDATORS_FILE, "--key"]).arg(key),
        None => command.args(["--node-name", name]),
    };
    // The nodes share this terminal with the instructions.
    if std::env::var_os("WEIR_LOG_LEVEL").is_none() {
        command.args(["--log-level", "warn"]);
    }

    command.stdin(Stdio::null()).stdout(Stdio::piped());
    let mut node = ChildProcess::spawn(name, &mut command).map_err(|error| {
        format!("cannot start a node: {error}; check that the weir executable can be run")
    })?;

    // A node that exits before printing its startup line has already reported the reason.
    let line = node.first_line().unwrap_or_default();
    match line.strip_prefix("weir is listening on ") {
        Some(address) => Ok((node, address.to_owned())),
        None => {
            Err("a node failed to start; see its error above, and if its port is in use, choose \
                 another --port (0 picks free ports)"
                .to_owned())
        }
    }
}

fn print_nodes(nodes: &[StartedNode]) {
    outln!("Started a cluster on a shared Redis store (nodes: {}):\n", nodes.len());
    for StartedNode { name, pid, url } in nodes {
        outln!("  {name}   {url}   process {pid}");
    }
    if let Some(StartedNode { url, .. }) = nodes.last() {
        outln!("\nOpen {url}/status in a browser to watch the nodes and their sessions.");
    }
}

fn print_certificate_example(nodes: &[StartedNode]) {
    let [StartedNode { url: first, .. }, ..] = nodes else { return };
    outln!(
        "\nThe nodes are the validators in {VALIDATORS_FILE}. To solve a system, fetch its certificate and verify it:\n\n  \
         echo '{{\"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2]}}' > system.json\n  \
         SESSION=$(curl -s '{first}/api/v1/sessions?swarm_enabled=true' -H 'accept: text/plain' \\\n       \
         -H 'content-type: application/json' -d @system.json)\n  \
         curl -s \"$SESSION/certificate?include_solution=1\" -o certificate.json\n  \
         weir verify-certificate certificate.json --validators {VALIDATORS_FILE} --matrix system.json --vector system.json\n\n\
         A certificate needs a quorum of {}; verification works offline. Press Ctrl-C to stop the cluster.",
        quorum_size(nodes.len())
    );
}

fn print_failover_example(nodes: &[StartedNode]) {
    let [StartedNode { pid, url: first, .. }, others @ ..] = nodes else { return };
    outln!(
        "\nTo try failover, open a live session on the first node, kill that node, and query the others:\n\n  \
         SESSION=$(curl -s '{first}/api/v1/sessions?live=true' -H 'accept: text/plain' \\\n       \
         -H 'content-type: application/json' -d '{{\"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2]}}')\n  \
         kill -9 {pid}"
    );
    for StartedNode { url: other, .. } in others {
        outln!("  curl \"{other}/api/v1/sessions/${{SESSION##*/}}/solution\"");
    }
    let last = &others.last().unwrap_or(&nodes[0]).url;
    outln!(
        "\nAnother node takes over the session, and any node can serve requests for it. \
         {last}/api/v1/swarm lists the nodes. Press Ctrl-C to stop the cluster."
    );
}
