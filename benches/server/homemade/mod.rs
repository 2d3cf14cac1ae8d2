//! weir beside `peers/homemade.py`, the service that a team would write instead.
//!
//! Both sync each update before they acknowledge it. Each run has a new server, and no warm-up. weir has its
//! default limits, unless the system is too large to upload with them.

mod traffic;
mod workload;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use clap::ValueEnum;
use serde_json::json;
use tokio::runtime::Handle;
use weir_solver::advanced::LinearSystem;

use self::traffic::{Clients, Transport};
use self::workload::{Workload, updates};
use crate::harness::{median, quantile};
use crate::http::Client;
use crate::open_loop::start_runtime;
use crate::process::{Process, print_sync_time};

/// The SLA of an update: 99% are solved within this time.
const MAX_LATENCY: Duration = Duration::from_millis(10);

/// The search for the largest rate within the SLA starts here, and doubles the rate in two steps.
const FIRST_RATE: u64 = 250;
/// It ends after this many rates in a row have missed the SLA.
const MAX_MISSES: usize = 2;

#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[arg(default_values = ["grid", "million", "small"])]
    workloads: Vec<Workload>,
    #[arg(long = "transport", default_values = ["requests", "stream"])]
    transports: Vec<Transport>,
    /// Subscribers of the first session. Every other session has one
    #[arg(long, default_values = ["1", "100"], value_parser = clap::value_parser!(u16).range(1..))]
    subscribers: Vec<u16>,
    /// Updates per second [default: 500, 2,000 and 5,000 for the grid, and otherwise 1,000]
    #[arg(long = "rate", value_parser = clap::value_parser!(u64).range(1..))]
    rates: Vec<u64>,
    #[arg(long = "server", default_values = ["weir", "script"])]
    servers: Vec<Server>,
    /// Alternating runs of each server. A figure is their median
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    runs: u8,
    /// Duration of a run
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Searches for the largest rate within the SLA instead, with one run for each rate
    #[arg(long, conflicts_with_all = ["rates", "runs"])]
    largest_rate: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Server {
    Weir,
    Script,
}

/// What both servers are given, apart from the rate.
struct Setting<'a> {
    runtime: &'a Handle,
    workload: Workload,
    system: &'a LinearSystem,
    transport: Transport,
    subscribers: u16,
    seconds: u64,
}

/// The results of one run.
struct Figures {
    cpu_per_update: Duration,
    median_solved: Duration,
    p99_solved: Duration,
    median_acknowledged: Duration,
    p99_acknowledged: Duration,
}

/// The title of a column, and the function that selects its figure.
type Column = (&'static str, fn(&Figures) -> Duration);

const COLUMNS: [Column; 5] = [
    ("CPU per update", |figures| figures.cpu_per_update),
    ("solved, median", |figures| figures.median_solved),
    ("solved, p99", |figures| figures.p99_solved),
    ("acknowledged, median", |figures| figures.median_acknowledged),
    ("acknowledged, p99", |figures| figures.p99_acknowledged),
];

pub(crate) fn run(arguments: &Arguments) {
    print_sync_time();
    print_header(arguments);

    let runtime = &start_runtime();
    for &workload in &arguments.workloads {
        let system = &workload.system();
        for &transport in &arguments.transports {
            for &subscribers in &arguments.subscribers {
                let seconds = arguments.seconds;
                let setting =
                    Setting { runtime, workload, system, transport, subscribers, seconds };
                print_rows(&setting, arguments);
            }
        }
    }
}

fn print_header(arguments: &Arguments) {
    let mut titles = vec!["system", "updates as", "subscribers"];
    if arguments.largest_rate {
        titles.push("updates/s within the SLA");
    } else {
        titles.push("updates/s");
        titles.extend(COLUMNS.map(|(title, _)| title));
    }
    println!("A cell has one figure for each server, by default weir / script. Times are in µs.\n");
    println!("| {} |\n|{}", titles.join(" | "), " --- |".repeat(titles.len()));
}

fn print_rows(setting: &Setting<'_>, arguments: &Arguments) {
    let Setting { workload, transport, subscribers, .. } = setting;
    let title = format!("{} | {} | {subscribers}", workload.title(), transport.title());
    if arguments.largest_rate {
        let rates = arguments.servers.iter().map(|server| setting.largest_rate(*server));
        return println!("| {title} | {} |", cell(rates));
    }

    let rates = if arguments.rates.is_empty() { workload.rates() } else { &arguments.rates };
    for &rate in rates {
        let mut runs = Vec::from_iter(arguments.servers.iter().map(|_| vec![]));
        for _ in 0..arguments.runs {
            for (server, runs) in arguments.servers.iter().zip(&mut runs) {
                runs.push(setting.measure(*server, rate));
            }
        }

        let cells = COLUMNS.map(|(_, figure)| {
            let median_of = |runs: &Vec<_>| median(&Vec::from_iter(runs.iter().map(figure)));
            cell(runs.iter().map(|runs| median_of(runs).as_micros() as u64))
        });
        println!("| {title} | {rate} | {} |", cells.join(" | "));
    }
}

fn cell(figures: impl Iterator<Item = u64>) -> String {
    Vec::from_iter(figures.map(|figure| figure.to_string())).join(" / ")
}

impl Server {
    fn start(self, folder: &Path, workload: Workload) -> Process {
        let folder = folder.to_str().expect("a UTF-8 path");
        match self {
            Self::Weir => {
                let mut arguments = vec!["--store", folder, "--log-level", "error"];
                if workload == Workload::Million {
                    arguments.extend(["--max-body", "1GiB", "--max-body-memory", "2GiB"]);
                }
                Process::weir(&arguments)
            }
            Self::Script => {
                let script = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/peers/homemade.py");
                let mut command = Command::new("python3");
                // Idle threads of the BLAS would spin, and count as the script's CPU time.
                command.args(["-B", script, folder]).env("OPENBLAS_NUM_THREADS", "1");
                Process::start(command)
            }
        }
    }
}

impl Setting<'_> {
    /// Returns 0 if no rate is within the SLA.
    fn largest_rate(&self, server: Server) -> u64 {
        let mut largest = 0;
        let mut misses = 0;
        let mut rate = FIRST_RATE as f64;
        while misses < MAX_MISSES {
            let rounded = rate.round() as u64;
            if self.measure(server, rounded).p99_solved <= MAX_LATENCY {
                largest = rounded;
                misses = 0;
            } else {
                misses += 1;
            }
            rate *= std::f64::consts::SQRT_2;
        }
        largest
    }

    fn measure(&self, server: Server, rate: u64) -> Figures {
        let folder =
            tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
        let server = server.start(folder.path(), self.workload);
        let address = server.address;

        let open = |_| Client::connect(address).open_session(self.system, json!({}));
        let sessions = Vec::from_iter((0..self.workload.session_count()).map(open));
        let updates = updates(self.system, sessions.len()).take((rate * self.seconds) as usize);
        let encode = |(number, update)| (number, self.transport.encode(&sessions[number], update));
        let updates = Vec::from_iter(updates.map(encode));

        let mut clients = Clients::connect(self.runtime, address, self.transport);
        for (number, session) in sessions.iter().enumerate() {
            let count = if number == 0 { self.subscribers.into() } else { 1 };
            clients.subscribe(self.runtime, address, session, self.system.order(), count);
        }

        let (cpu_time, latencies) = server.cpu_time_during(|| clients.run(&updates, rate));
        Figures {
            cpu_per_update: cpu_time / updates.len() as u32,
            median_solved: median(&latencies.solved),
            p99_solved: quantile(&latencies.solved, 0.99),
            median_acknowledged: median(&latencies.acknowledged),
            p99_acknowledged: quantile(&latencies.acknowledged, 0.99),
        }
    }
}
