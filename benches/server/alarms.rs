//! The cost of checking every version against the limits, on the European grid.
//!
//! The server has its default settings. Each update changes one load, and they arrive as one stream.

use std::path::Path;
use std::time::{Duration, Instant};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;
use serde_json::{Value, json};
use weir_solver::advanced::random::{uniform_index, uniform_signed};

use crate::harness::{Contender, interleave, print_comparison};
use crate::http::{Client, Session, number_after};
use crate::process::Process;

const RUNS: usize = 5;
/// The largest change of a load, in MW.
const MAX_CHANGE: f64 = 10.0;

pub(crate) fn run(updates: u32) {
    let store = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
    let store_path = store.path().to_str().expect("a UTF-8 path");
    let server = &Process::weir(&["--store", store_path, "--log-level", "error"]);

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/systems/case9241pegase.json");
    let grid = std::fs::read_to_string(path).expect("the grid is in the repository");
    let system: Value = serde_json::from_str(&grid).expect("the grid is JSON");
    let order = system["vector"].as_array().expect("the grid has a vector").len();

    let contenders = ["all", "latest"].map(|versions| {
        let target = format!(
            "POST /api/v1/sessions?session_id={versions}&alarm_versions={versions}&live=true"
        );
        Client::connect(server.address).request(&target, &grid);
        let session = Session { id: versions.to_owned() };
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        Contender::new(format!("alarm_versions={versions}"), move || {
            let lines = Vec::from_iter((0..updates).map(|_| change_of_load(&mut rng, order)));
            time_checks(server, &session, lines) / updates
        })
    });
    print_comparison("server CPU time per update", &interleave(RUNS, contenders.into()));
}

fn change_of_load(rng: &mut ChaCha8Rng, order: usize) -> String {
    let bus = uniform_index(rng, order);
    let change = MAX_CHANGE * uniform_signed(rng);
    format!("{}\n", json!({"delta_costs": {"indices": [bus], "values": [change]}}))
}

/// Streams `lines`, waits for the check of the last version, and returns the server's CPU time.
fn time_checks(server: &Process, session: &Session, mut lines: Vec<String>) -> Duration {
    let count = lines.len();
    let (cpu_time, ()) = server.cpu_time_during(|| {
        let mut client = Client::connect(server.address);
        let mut response =
            client.start_upload(&session.target("POST", "/costs?acknowledge=rejected"));
        client.upload((Instant::now(), None), count, |index| std::mem::take(&mut lines[index]));

        let end = response.frames().next().expect("the response has a final line");
        assert_eq!(number_after(&end, r#""accepted":"#), Some(count as u64), "{end}");
        Client::connect(server.address).request(&session.target("GET", "/alarms?limit=0"), "");
    });
    cpu_time
}
