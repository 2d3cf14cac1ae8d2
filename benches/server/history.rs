//! The time of a past read and the server's memory, with a history and with one ten times as long.
//!
//! A third server receives as many updates as the second, but retains only as many as the first. It shows how
//! much of the memory is due to the traffic.

use std::ops::Range;
use std::time::Duration;

use crate::harness::{Contender, interleave, print_comparison, wall_time};
use crate::http::Client;
use crate::inputs::{Bench, input_value};
use crate::process::Process;

const RUNS: usize = 5;
/// The number of reads in a run. A prime, so that their versions fall anywhere in a segment.
const READS: u32 = 23;

/// The rounds of updates that a server receives, and how many of the last ones its history has.
#[derive(Clone, Copy)]
struct Rounds {
    sent: u32,
    retained: u32,
}

const VARIANTS: [Rounds; 3] = [
    Rounds { sent: 1, retained: 1 },
    Rounds { sent: 10, retained: 10 },
    Rounds { sent: 10, retained: 1 },
];

impl Rounds {
    /// Returns the versions in the history, if each round has this many `updates`.
    fn versions(self, updates: u32) -> Range<u32> {
        (self.sent - self.retained) * updates..self.sent * updates
    }

    fn title(self, updates: u32) -> String {
        format!("{} of {} versions", self.retained * updates, self.sent * updates)
    }
}

pub(crate) fn run(updates: u32, memory_limit: Option<&str>) {
    let stores = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
    let servers = VARIANTS.map(|rounds| {
        let store = stores.path().join(rounds.title(updates));
        let store = store.to_str().expect("a UTF-8 path");
        let mut arguments = vec!["--store", store, "--log-level", "error"];
        arguments.extend(memory_limit.into_iter().flat_map(|limit| ["--memory-limit", limit]));
        (rounds, Process::weir(&arguments))
    });

    let contenders = servers.each_ref().map(|(rounds, server)| {
        let bench = fill(server, *rounds, updates);
        let versions = rounds.versions(updates);
        Contender::new(rounds.title(updates), move || time_reads(server, &bench, &versions))
    });
    print_comparison("time per past read", &interleave(RUNS, contenders.into()));

    for (rounds, server) in &servers {
        let title = rounds.title(updates);
        let resident = server.resident_megabytes();
        let peak = server.peak_megabytes();
        println!("{title}: {resident:.0} MB resident, {peak:.0} MB at the peak");
    }
}

/// Opens a session and sends it the `rounds`. Its history begins with the first that is retained.
fn fill(server: &Process, rounds: Rounds, updates: u32) -> Bench<'_> {
    let mut bench = Bench::open(server);
    for round in 0..rounds.sent {
        if round == rounds.sent - rounds.retained {
            let options = bench.session.target("PATCH", "/options");
            Client::connect(server.address).request(&options, r#"{"history": "24h"}"#);
        }
        bench.stream("/inputs", updates, input_value);
    }
    bench
}

/// Returns the mean time to read an entry of `x`, at versions that are spread over the whole history.
fn time_reads(server: &Process, bench: &Bench<'_>, versions: &Range<u32>) -> Duration {
    let mut client = Client::connect(server.address);
    let step = (versions.end - versions.start) / READS;
    let (time, ()) = wall_time(|| {
        for version in (1..=READS).map(|read| versions.start + step * read) {
            client.request(
                &bench.session.target("GET", &format!("/solution?indices=0&at={version}")),
                "",
            );
        }
    });
    time / READS
}
