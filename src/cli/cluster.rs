//! `weir cluster`: several servers on this machine that share a Redis, to see one of them die.

use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{Child, ChildStdout, Command, ExitCode, Stdio, id};
use std::time::Duration;

use clap::Args;
use futures_util::future::{Either, select};
use tokio::signal::unix::{SignalKind, signal};

use crate::cli::duration::parse_lease;
use crate::cli::keygen::{load_or_create_validator, read_validators, with_path, write_validators};
use crate::cli::serve::next_signal;
use crate::policy::quorum::quorum_size;
use crate::runtime::clock::Clock;

/// How often it is looked whether all are there.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Where validators are listed, and the folder of their keys.
const VALIDATORS_FILE: &str = "validators.json";
const KEY_DIR: &str = "validators";

/// Start several servers that answer for and take over each other's sessions
///
/// Starts a Redis, if one is installed, and three servers that share it, and says how to see one of them die. All end
/// with this command. On several machines, run `weir serve --store redis://HOST` on each.
#[derive(Debug, Args)]
pub struct ClusterArguments {
    /// How many servers; 4 with --validators
    #[arg(long, value_name = "COUNT", default_value_t = 3, default_value_if("validators", "true", "4"), value_parser = clap::value_parser!(u16).range(1..=16))]
    nodes: u16,
    /// Make each server a validator, so that solutions can be certified. Their list is written to validators.json, their
    /// keys to validators/; both are used again the next time
    #[arg(long)]
    validators: bool,
    /// Of the first server; the others have the next ones. 0 takes free ones
    #[arg(short, long, value_name = "PORT", default_value_t = 3000)]
    port: u16,
    /// A Redis that runs already, such as redis://HOST
    #[arg(long, value_name = "REDIS", env = "WEIR_STORE", hide_env_values = true)]
    store: Option<String>,
    /// A server that has not been heard of for this long is taken for gone
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = parse_lease, env = "WEIR_LEASE")]
    lease: Duration,
}

/// A program that ends with this one.
struct ChildProcess {
    name: String,
    child: Child,
    /// Held, so that it can go on writing.
    _output: Option<BufReader<ChildStdout>>,
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        match self.child.stdin.take() {
            // It waits for that.
            Some(input) => drop(input),
            // It may have ended by itself.
            None => drop(self.child.kill()),
        }
        let _ = self.child.wait();
    }
}

/// Runs until a signal; exit code 2 where it cannot begin.
pub fn run(arguments: &ClusterArguments) -> ExitCode {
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
        Some(store) => store.clone(),
        None => {
            let (redis, address) = start_redis()?;
            children.push(redis);
            address
        }
    };
    let weir = std::env::current_exe().map_err(|error| error.to_string())?;
    let mut addresses = vec![];
    for number in 0..arguments.nodes {
        let port = match arguments.port {
            0 => 0,
            first => first.checked_add(number).ok_or("there are no ports above 65535")?,
        };
        let (node, address) =
            start_node(&weir, port, &store, arguments.lease, keys.get(usize::from(number)))?;
        addresses.push((node.child.id(), address));
        children.push(node);
    }
    outln!("{} servers share a Redis:\n", addresses.len());
    for (pid, address) in &addresses {
        outln!("  {address}   process {pid}");
    }
    if arguments.validators {
        print_certificate_example(&addresses)
    } else {
        print_failover_example(&addresses)
    }
    Ok(children)
}

/// Gives the files of the keys. A list that is there already is never replaced: certificates may depend on it.
fn ensure_validators(nodes: u16) -> Result<Vec<PathBuf>, String> {
    let (list, dir) = (Path::new(VALIDATORS_FILE), Path::new(KEY_DIR));
    let keys: Vec<_> = (1..=nodes).map(|number| dir.join(format!("node-{number}.key"))).collect();
    let validators =
        || keys.iter().map(|key| load_or_create_validator(key)).collect::<Result<Vec<_>, _>>();
    if !list.exists() {
        std::fs::create_dir_all(dir).map_err(with_path(dir))?;
        write_validators(list, validators()?)?;
    }
    let listed = read_validators(list)?;
    if !keys.iter().all(|key| key.exists()) || listed.all() != validators()? {
        return Err(format!(
            "{VALIDATORS_FILE} lists {} validators, which are not {nodes} with keys in {KEY_DIR}/: move it away, or start in another folder",
            listed.all().len()
        ));
    }
    Ok(keys)
}

/// A Redis in memory, on a free port of this machine.
fn start_redis() -> Result<(ChildProcess, String), String> {
    let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|it| it.local_addr());
    let port = free.map_err(|error| error.to_string())?.port();
    // Its shell waits for the end of this program, however that ends.
    let script = "redis-server \"$@\" & exec >/dev/null; cat; kill $!";
    let mut command = Command::new("sh");
    command.args(["-c", script, "sh", "--bind", "127.0.0.1", "--save", "", "--appendonly", "no"]);
    command.args(["--port", &port.to_string()]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().map_err(|error| format!("no Redis starts: {error}"))?;
    let mut output = child.stdout.take().map(BufReader::new);
    let lines = output.as_mut().map(|output| output.lines()).into_iter().flatten();
    let is_ready = lines.map_while(Result::ok).any(|line| line.contains("Ready to accept"));
    let redis = ChildProcess { name: "the Redis".to_owned(), child, _output: output };
    match is_ready {
        true => Ok((redis, format!("redis://127.0.0.1:{port}"))),
        false => Err("redis-server does not start\n      install it (apt-get install redis-server), or name a \
                      Redis that runs with --store redis://HOST"
            .to_owned()),
    }
}

fn start_node(
    weir: &PathBuf,
    port: u16,
    store: &str,
    lease: Duration,
    key: Option<&PathBuf>,
) -> Result<(ChildProcess, String), String> {
    let mut command = Command::new(weir);
    command.args(["serve", "--port", &port.to_string(), "--parent", &id().to_string()]);
    command.args([
        "--durability",
        "sync",
        "--store",
        store,
        "--lease",
        &format!("{}ms", lease.as_millis()),
    ]);
    if let Some(key) = key {
        command.args(["--validators", VALIDATORS_FILE, "--key"]).arg(key);
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    let mut child = command.spawn().map_err(|error| format!("no server starts: {error}"))?;
    let mut output = child.stdout.take().map(BufReader::new);
    let mut line = String::new();
    // Where it ends before, it has said why.
    let read = output.as_mut().map(|output| output.read_line(&mut line));
    let address = line.trim().strip_prefix("weir listens on ").map(str::to_owned);
    let name = address.clone().unwrap_or_default();
    let node = ChildProcess { name, child, _output: output };
    match address.filter(|_| read.is_some_and(|read| read.is_ok())) {
        Some(address) => Ok((node, address)),
        None => {
            Err("a server could not start; choose other ports with --port, such as --port 0"
                .to_owned())
        }
    }
}

fn print_certificate_example(nodes: &[(u32, String)]) {
    let [(_, first), ..] = nodes else { return };
    outln!(
        "\nThey are the validators of {VALIDATORS_FILE}. Solve a system, fetch its certificate, and check that:\n\n  \
         SESSION=$(curl -s '{first}/api/v1/sessions?swarm_enabled=true' -H 'accept: text/plain' \\\n       \
         -H 'content-type: application/json' -d '{{\"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2]}}')\n  \
         curl -s \"$SESSION/certificate?include_solution=1\" -o certificate.json\n  \
         weir verify-certificate certificate.json --validators {VALIDATORS_FILE}\n\n\
         A certificate takes {} of them, and the check none. Ctrl-C ends them.",
        quorum_size(nodes.len())
    );
}

fn print_failover_example(nodes: &[(u32, String)]) {
    let [(pid, first), others @ ..] = nodes else { return };
    outln!(
        "\nOpen a session that stays solved at the first, kill that, and ask the others:\n\n  \
         SESSION=$(curl -s '{first}/api/v1/sessions?live=true' -H 'accept: text/plain' \\\n       \
         -H 'content-type: application/json' -d '{{\"matrix\": [[4, 1], [1, 3]], \"vector\": [1, 2]}}')\n  \
         kill -9 {pid}"
    );
    for (_, other) in others {
        outln!("  curl \"{other}/api/v1/sessions/${{SESSION##*/}}/solution?settled=1\"");
    }
    let (_, last) = others.last().unwrap_or(&nodes[0]);
    outln!(
        "\nOne of them goes on with the session, and every server answers for it. {last}/api/v1/swarm lists \
         all servers. Ctrl-C ends them."
    );
}

/// Tells which of them have ended, until a signal comes.
fn supervise(mut children: Vec<ChildProcess>) -> ExitCode {
    let system = actix::System::new();
    system.block_on(async {
        let signals = (signal(SignalKind::terminate()), signal(SignalKind::interrupt()));
        let (Ok(mut terminate), Ok(mut interrupt)) = signals else {
            errln!("weir: signals cannot be received here");
            return ExitCode::FAILURE;
        };
        let clock = Clock::system();
        let all_exited = async {
            while !children.is_empty() {
                children.retain_mut(|it| match it.child.try_wait() {
                    Ok(None) => true,
                    Ok(Some(_)) | Err(_) => {
                        outln!("{} has ended", it.name);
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
