//! The cost of a report as a session stores more values, and that of an input beside an edit of `b`.
//!
//! The server has its default settings. The matrix is diagonal, so the solver hides no overhead.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::harness::{Contender, interleave, print_comparison};
use crate::http::{Client, Session, number_after};
use crate::process::Process;

const ORDER: usize = 4_000;
const AGENTS: usize = 5;
const RUNS: usize = 7;

/// Returns the line of a stream that has this number.
type Line = fn(usize) -> Value;

/// How a line refers to the entry of `b` that it changes.
#[derive(Clone, Copy)]
enum Target {
    Index,
    Input,
}

/// A session with one input for each entry of `b`.
pub(crate) struct Bench<'a> {
    server: &'a Process,
    pub session: Session,
    /// The number of lines sent so far. It makes each value differ from the previous one.
    sent: usize,
}

pub(crate) fn run(lines: u32) {
    let store = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
    let store_path = store.path().to_str().expect("a UTF-8 path");
    let server = Process::weir(&["--store", store_path, "--log-level", "error"]);

    for (title, target) in [("an entry of b", Target::Index), ("an input", Target::Input)] {
        let contenders = [200, 20_000].map(|stored: usize| {
            let mut bench = Bench::open(&server);
            let line = move |number: usize| report(target, number % stored, number);
            bench.stream("/costs", stored as u32, line);
            Contender::new(format!("{stored} stored values"), move || {
                bench.stream("/costs", lines, line)
            })
        });
        let title = format!("server CPU time per report of {title}");
        print_comparison(&title, &interleave(RUNS, contenders.into()));
    }

    let forms: [(_, _, Line); 3] = [
        ("edit of b", "/costs", edit_of_b),
        ("input", "/inputs", input_value),
        ("input with a timestamp", "/costs", timed_input_value),
    ];
    let contenders = forms.map(|(name, path, line)| {
        let mut bench = Bench::open(&server);
        Contender::new(name, move || bench.stream(path, lines, line))
    });
    print_comparison("server CPU time per streamed value", &interleave(RUNS, contenders.into()));
}

fn input_name(row: usize) -> String {
    format!("load {row}")
}

/// Returns a report that replaces the stored value number `place`. Each entry has all agents.
fn report(target: Target, place: usize, value: usize) -> Value {
    let agent = format!("meter-{}", place % AGENTS);
    let row = place / AGENTS;
    let mut report = json!({"type": "cost_report", "node_id": agent});
    match target {
        Target::Index => report["local_costs"] = json!({"indices": [row], "values": [value]}),
        Target::Input => report["inputs"] = json!({input_name(row): value}),
    }
    report
}

fn edit_of_b(number: usize) -> Value {
    json!({"set_costs": {"indices": [number % ORDER], "values": [number]}})
}

pub(crate) fn input_value(number: usize) -> Value {
    json!({input_name(number % ORDER): number})
}

fn timed_input_value(number: usize) -> Value {
    json!({"timestamp": number, "inputs": input_value(number)})
}

impl<'a> Bench<'a> {
    pub(crate) fn open(server: &'a Process) -> Self {
        let rows = Vec::from_iter(0..ORDER);
        let ones = vec![1; ORDER];
        let data = json!({"values": ones, "row_indices": rows, "col_indices": rows});
        let input = |row| json!({"name": input_name(row), "b": {row.to_string(): 1}});
        let system = json!({
            "matrix": {"rows": ORDER, "cols": ORDER, "data": data},
            "vector": ones,
            "inputs": Vec::from_iter((0..ORDER).map(input)),
        });

        let mut client = Client::connect(server.address);
        let opened = client.request("POST /api/v1/sessions?live=true", system.to_string());
        let opened: Value = serde_json::from_str(&opened).expect("the response is JSON");
        let id = opened["session_id"].as_str().expect("the response has a session ID").to_owned();
        Self { server, session: Session { id }, sent: 0 }
    }

    /// Streams `count` lines, waits for their solution, and returns the server's CPU time per line.
    pub(crate) fn stream(
        &mut self,
        path: &str,
        count: u32,
        line: impl Fn(usize) -> Value,
    ) -> Duration {
        let numbers = self.sent..self.sent + count as usize;
        self.sent = numbers.end;
        let mut lines = Vec::from_iter(numbers.map(|number| format!("{}\n", line(number))));

        let (cpu_time, ()) = self.server.cpu_time_during(|| {
            let mut client = Client::connect(self.server.address);
            let target = self.session.target("POST", &format!("{path}?acknowledge=rejected"));
            let mut response = client.start_upload(&target);
            let unpaced = (Instant::now(), None);
            client.upload(unpaced, lines.len(), |index| std::mem::take(&mut lines[index]));

            let end = response.frames().next().expect("the response has a final line");
            assert_eq!(number_after(&end, r#""accepted":"#), Some(count.into()), "{end}");
            let solution = self.session.target("GET", "/solution?indices=0");
            Client::connect(self.server.address).request(&solution, "");
        });
        cpu_time / count
    }
}
