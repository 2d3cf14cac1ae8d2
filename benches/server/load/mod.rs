//! The load profile: heavy, light and idle users arrive at a cluster during a ramp-up. The steady
//! state then offers the target throughput open-loop, and `weir report` compares the latencies with
//! their targets.

mod cluster;
mod output;
mod overhead;
mod updates;
mod workload;

use std::path::Path;
use std::time::Instant;

use self::cluster::{Cluster, Population, User};
use self::output::print_row;
pub(crate) use self::overhead::overhead;
use self::workload::Workload;
use crate::endpoint::Endpoint;
use crate::open_loop::{Failure, Period, Response, TIMEOUT, fetch, start_runtime, with_timeout};
use crate::process::{Process, print_sync_time, weir};

/// The number of cores for which the targets are specified.
const TARGET_CORES: f64 = 8.0;
/// The targets for the concurrent sessions and the bandwidth. The other targets are in `workload`.
const SESSIONS: f64 = 1_000.0;
const MEGABITS_PER_SECOND: f64 = 1_000.0;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Time in seconds during which the users arrive
    #[arg(long, default_value_t = 60)]
    ramp_up: u64,
    /// Duration of the steady state in seconds
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Fraction of the target rates of iterations, matrix updates and probes to offer [default: the
    /// cores divided by 8, up to 1; with --url, 1]
    #[arg(long)]
    scale: Option<f64>,
    /// Number of validator nodes to start [default: half of the cores, and at least 4]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=64))]
    nodes: Option<u32>,
    /// Starts one node with the default store, a folder, instead of a cluster with Redis
    #[arg(long, conflicts_with_all = ["nodes", "endpoints"])]
    standalone: bool,
    /// A node or the load balancer of a running cluster, which is used instead. Repeat it for each
    /// node. WEIR_KEY is the API key, and SSL_CERT_FILE names private certificate authorities
    #[arg(long = "url", value_name = "URL", value_parser = Endpoint::from_url, conflicts_with = "nodes")]
    endpoints: Vec<Endpoint>,
    /// Fraction of the 1,000 sessions to open
    #[arg(long, default_value_t = 1.0)]
    users: f64,
    /// Heavy users among every 60 active ones
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u8).range(0..=60))]
    heavy: u8,
    /// Entries of A per update
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    entries: u64,
}

impl Arguments {
    fn session_count(&self) -> usize {
        (SESSIONS * self.users) as usize
    }
}

pub(crate) fn run(arguments: &Arguments) {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("load");
    let _ = std::fs::remove_dir_all(&dir);
    std::fs::create_dir_all(&dir).expect("the directory can be created");
    std::env::set_current_dir(&dir).expect("the directory exists");
    match arguments.endpoints.as_slice() {
        [] => run_local(arguments),
        endpoints => run_deployed(arguments, endpoints),
    }
    println!("\nLatencies measured by the client, from the due time");
    report("client.ndjson -o client.html --histograms client.hlog");
    println!("\nfiles: {}", dir.display());
}

fn run_local(arguments: &Arguments) {
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
    let default_count = if arguments.standalone { 1 } else { (cores / 2).clamp(4, 64) };
    let count = arguments.nodes.unwrap_or(default_count);
    let scale = arguments.scale.unwrap_or((f64::from(cores) / TARGET_CORES).min(1.0));
    println!("{count} nodes on {cores} cores, at {scale} times the target rates");
    print_sync_time();

    let redis = (!arguments.standalone).then(Process::redis);
    let origin = Instant::now();
    let limits = "--max-sessions 4000 --max-streams 4000 --drain-timeout 5s --log-level error";
    let flags = |node| format!("{limits} --record node-{node}.ndjson");
    let mut processes = match &redis {
        Some(redis) => Process::validators(count, redis, flags),
        None => {
            let line = format!("--store store {}", flags(1));
            vec![Process::weir(&Vec::from_iter(line.split_whitespace()))]
        }
    };

    let endpoints = processes.iter().map(|node| Endpoint::local(node.address)).collect();
    processes.extend(redis);
    let mut cluster = Cluster { runtime: start_runtime(), endpoints, processes };
    let Population { active, streams, .. } = cluster.ramp_up(arguments);
    let Period { start, end } = steady_state(&cluster, arguments, scale, &active, streams);

    let nodes = Vec::from_iter(cluster.processes.drain(..count as usize));
    for node in &nodes {
        node.terminate();
    }
    let deadline = Instant::now() + 3 * TIMEOUT;
    for node in nodes {
        node.wait_until(deadline);
    }

    let [from, to] = [start, end].map(|time| (time - origin).as_millis());
    let recordings = String::from_iter((1..=count).map(|node| format!("node-{node}.ndjson ")));
    println!("\nLatencies measured by the servers");
    report(&format!(
        "{recordings}--from {from}ms --to {to}ms -o server.html --histograms server.hlog"
    ));
}

fn run_deployed(arguments: &Arguments, endpoints: &[Endpoint]) {
    let cluster =
        Cluster { runtime: start_runtime(), endpoints: endpoints.to_vec(), processes: vec![] };
    if let Err(failure) = cluster.sessions() {
        let hint = match failure {
            Failure::Rejected => "the server refused; check WEIR_KEY and its permissions",
            Failure::Unfinished => {
                "no valid response; check the scheme, and set SSL_CERT_FILE for a private \
                 certificate authority"
            }
        };
        let message = format!("cannot list the sessions at the first --url: {hint}\n");
        clap::Error::raw(clap::error::ErrorKind::InvalidValue, message).exit();
    }

    let Population { active, streams, idle } = cluster.ramp_up(arguments);
    steady_state(&cluster, arguments, arguments.scale.unwrap_or(1.0), &active, streams);

    let delete = |User { node, session, .. }: &User| {
        let target = session.target("DELETE", "");
        cluster.runtime.block_on(with_timeout(fetch(node, &target, "", b"")))
    };
    let left = active.iter().chain(&idle).filter(|user| delete(user).is_err()).count();
    println!("\nsessions that could not be deleted: {left}");
}

/// Offers the load, prints the throughput and writes `client.ndjson`. Returns when the steady
/// state started and ended.
fn steady_state(
    cluster: &Cluster,
    arguments: &Arguments,
    scale: f64,
    users: &[User],
    streams: Vec<Response>,
) -> Period {
    let workload = Workload::new(cluster, users, scale, arguments.entries as usize);

    let sessions_before = cluster.sessions().ok();
    let period = Period::from_now(arguments.seconds);
    let (cpu, outcomes) = cluster.cpu_time_during(|| workload.offer_all(streams, period));
    let sessions_after = cluster.sessions().ok();
    let sessions = sessions_before.zip(sessions_after).map(|(before, after)| before.min(after));

    outcomes.print_counts();
    workload.write_recording(&outcomes, period.start);
    outcomes.updates.print_latencies();

    println!("\n| throughput | target | offered | achieved | met |\n|---|---|---|---|---|");
    print_row("concurrent sessions", SESSIONS, Some(arguments.session_count()), sessions);
    workload.print_throughput(&outcomes, period);
    print_row("bandwidth in Mbit/s", MEGABITS_PER_SECOND, None, Some(cluster.bandwidth(users)));

    if !cluster.processes.is_empty() {
        workload.print_cpu_times(cpu / arguments.seconds as u32);
    }
    period
}

fn report(arguments: &str) {
    let status = weir().arg("report").args(arguments.split(' ')).status();
    assert!(status.is_ok_and(|status| status.success()), "weir report {arguments} failed");
}
