//! The time of a past read and the server's memory, with a history and with one ten times as long.

use std::time::Duration;

use crate::harness::{Contender, interleave, print_comparison, wall_time};
use crate::http::Client;
use crate::inputs::{Bench, input_value};
use crate::process::Process;

const RUNS: usize = 5;
/// The number of reads in a run. A prime, so that their versions fall anywhere in a segment.
const READS: u32 = 23;

pub(crate) fn run(updates: u32, memory_limit: Option<&str>) {
    let stores = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
    let servers = [updates, 10 * updates].map(|length| {
        let store = stores.path().join(length.to_string());
        let store = store.to_str().expect("a UTF-8 path");
        let mut arguments = vec!["--store", store, "--log-level", "error"];
        arguments.extend(memory_limit.into_iter().flat_map(|limit| ["--memory-limit", limit]));
        (length, Process::weir(&arguments))
    });

    let contenders = servers.each_ref().map(|(length, server)| {
        let mut bench = Bench::open(server);
        let options = bench.session.target("PATCH", "/options");
        Client::connect(server.address).request(&options, r#"{"history": "24h"}"#);
        for _ in 0..length / updates {
            bench.stream("/inputs", updates, input_value);
        }
        Contender::new(format!("{length} versions"), move || time_reads(server, &bench, *length))
    });
    print_comparison("time per past read", &interleave(RUNS, contenders.into()));

    for (length, server) in &servers {
        let resident = server.resident_megabytes();
        let peak = server.peak_megabytes();
        println!("{length} versions: {resident:.0} MB resident, {peak:.0} MB at the peak");
    }
}

/// Returns the mean time to read an entry of `x`, at versions that are spread over the whole history.
fn time_reads(server: &Process, bench: &Bench<'_>, length: u32) -> Duration {
    let mut client = Client::connect(server.address);
    let (time, ()) = wall_time(|| {
        for version in (1..=READS).map(|read| length / READS * read) {
            client.request(
                &bench.session.target("GET", &format!("/solution?indices=0&at={version}")),
                "",
            );
        }
    });
    time / READS
}
