//! Code shared by all benchmarks: command-line parsing, timing and comparison tables.
//!
//! `http.rs` and `process.rs` in this directory are included only by the targets that run a server.
#![allow(dead_code, reason = "each benchmark target uses only some of these items")]

pub(crate) mod systems;

use std::time::{Duration, Instant};

use clap::{CommandFactory, Parser, Subcommand};
use cpu_time::ProcessTime;

/// The same allocator as in the `weir` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
#[command(name = env!("CARGO_CRATE_NAME"))]
struct Arguments<B: Subcommand> {
    #[command(subcommand)]
    benchmark: Option<B>,
    /// Passed by `cargo bench`.
    #[arg(long, global = true, hide = true)]
    bench: bool,
}

/// Returns the benchmark named on the command line. Without a name, lists the benchmarks and exits.
pub(crate) fn selected_benchmark<B: Subcommand>() -> B {
    Arguments::parse().benchmark.unwrap_or_else(|| {
        Arguments::<B>::command().print_help().expect("standard output is open");
        std::process::exit(0)
    })
}

/// Returns the elapsed time of `work`, and its result.
pub(crate) fn wall_time<T>(work: impl FnOnce() -> T) -> (Duration, T) {
    let start = Instant::now();
    let result = work();
    (start.elapsed(), result)
}

/// Returns the CPU time that this process uses during `work`, and the result of `work`. CPU time is
/// insensitive to load from other processes.
pub(crate) fn cpu_time<T>(work: impl FnOnce() -> T) -> (Duration, T) {
    let start = ProcessTime::now();
    let result = work();
    (start.elapsed(), result)
}

/// Runs `work` on a rayon pool of one thread.
pub(crate) fn single_threaded(work: impl FnOnce() + Send) {
    let pool = rayon::ThreadPoolBuilder::new().num_threads(1).build();
    pool.expect("a thread can be started").install(work);
}

pub(crate) fn median(times: &[Duration]) -> Duration {
    quantile(times, 0.5)
}

/// Returns the quantile at `fraction`, from 0 to 1.
pub(crate) fn quantile(times: &[Duration], fraction: f64) -> Duration {
    let mut sorted = times.to_vec();
    sorted.sort_unstable();
    sorted[((sorted.len() - 1) as f64 * fraction) as usize]
}

/// Formats the median, the 99th percentile and the maximum.
pub(crate) fn percentiles(times: &[Duration]) -> String {
    let [median, p99, max] = [0.5, 0.99, 1.0].map(|fraction| quantile(times, fraction));
    format!("median {median:.2?}, p99 {p99:.2?}, max {max:.2?}")
}

/// One side of a comparison: its name, and a function that runs it once and returns the time.
pub(crate) struct Contender<'a>(String, Box<dyn FnMut() -> Duration + 'a>);

impl<'a> Contender<'a> {
    pub(crate) fn new(name: impl Into<String>, run: impl FnMut() -> Duration + 'a) -> Self {
        Self(name.into(), Box::new(run))
    }

    /// Creates a contender that measures the CPU time of `work`.
    pub(crate) fn cpu<T>(name: &str, mut work: impl FnMut() -> T + 'a) -> Self {
        Self::new(name, move || cpu_time(|| std::hint::black_box(work())).0)
    }
}

/// Runs the contenders interleaved, so that background load affects them equally. Returns their
/// names and median times.
pub(crate) fn interleave(
    runs: usize,
    mut contenders: Vec<Contender<'_>>,
) -> Vec<(String, Duration)> {
    let mut times = vec![vec![]; contenders.len()];
    for _ in 0..runs {
        for (Contender(_, run), times) in contenders.iter_mut().zip(&mut times) {
            times.push(run());
        }
    }
    contenders
        .into_iter()
        .zip(times)
        .map(|(contender, times)| (contender.0, median(&times)))
        .collect()
}

/// Prints each time with its ratio to the first.
pub(crate) fn print_comparison(title: &str, times: &[(String, Duration)]) {
    println!("\n{title}");
    for (name, time) in times {
        println!("  {name:<56} {time:>10.2?} {:>9.3}x", time.div_duration_f64(times[0].1));
    }
}
