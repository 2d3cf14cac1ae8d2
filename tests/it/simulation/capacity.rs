//! The CPU of simulated nodes limits their throughput. The expected values follow from the costs by
//! arithmetic.

use std::time::Duration;

use weir_protocol::status::cluster::TimedOperation;
use weir_runtime::client_request::RequestOutcome;
use weir_simulation::runner::RunOutcome;

use super::run;

/// Runs a storm of one second on the sessions `grid-1` to `grid-4`. Only the one `cost` is not zero.
fn run_storm(nodes: u16, cores: u16, cost: &str, storm: &str) -> RunOutcome {
    let steps = [
        "request",
        "streamed_update",
        "update_batch",
        "frame",
        "socket_call",
        "handoff",
        "worker_job",
        "store_write",
        "shared_store_write",
    ];
    let free = steps.into_iter().filter(|step| !cost.starts_with(&format!("{step}:")));
    let free = String::from_iter(free.map(|step| format!(", {step}: 0 s")));

    let text = format!(
        "name: capacity\ntime_limit: 60 s\nnodes: {nodes}\n\
         node: {{ cores: {cores}, picoseconds_per_nonzero: 0, cpu_costs: {{ {cost}{free} }}, \
                  store: {{ durability: sync, latency: 0 s }} }}\n\
         sessions: [{{ name: grid, users: 4, system: {{ kind: resistor_grid, side: 3 }} }}]\n\
         faults: [{{ at: 1 s, kind: cost_storm, duration: 1 s, {storm} }}]"
    );
    let outcome = run(&text, 1);
    assert_eq!(outcome.findings.violations, []);
    outcome
}

fn latencies(outcome: &RunOutcome, operation: TimedOperation) -> Vec<Duration> {
    let requests = outcome.requests.iter().filter(|request| request.operation == operation);
    let completed = requests.filter(|request| request.outcome == RequestOutcome::Completed);
    completed.map(|request| request.latency()).collect()
}

fn slowest_update(outcome: &RunOutcome) -> Duration {
    latencies(outcome, TimedOperation::CostPropagation).into_iter().max().unwrap()
}

#[track_caller]
fn assert_near(found: f64, expected: f64) {
    assert!((found - expected).abs() <= 0.1 * expected, "found {found}, expected {expected}");
}

#[test]
fn backlog_grows_by_the_load_beyond_the_capacity() {
    let storm = "rate: 200, senders: 4";

    // The updates need two seconds of one event loop.
    let overloaded = run_storm(1, 2, "streamed_update: 10 ms", storm);
    let last = overloaded.requests.iter().map(|request| request.ended).max().unwrap();
    assert_near(last.as_secs_f64() - 1.0, 2.0);
    assert_near(overloaded.utilization.unwrap().event_loops.mean, 1.0);
    assert_near(overloaded.utilization.unwrap().cores.mean, 0.5);

    let larger = run_storm(1, 8, "streamed_update: 10 ms", storm);
    assert_near(slowest_update(&larger).as_secs_f64(), 0.0103);
    assert_near(larger.utilization.unwrap().event_loops.mean, 0.5);
}

#[test]
fn each_step_of_an_update_adds_its_cost_to_the_latency() {
    for step in ["streamed_update", "update_batch", "store_write", "shared_store_write"] {
        let outcome = run_storm(2, 2, &format!("{step}: 20 ms"), "rate: 10, node: 0");
        assert_near(slowest_update(&outcome).as_secs_f64(), 0.02);
    }

    // One call reads the update. Its frame and its acknowledgement then share the event loop.
    let outcome = run_storm(2, 2, "socket_call: 10 ms", "rate: 10, node: 0");
    assert!(slowest_update(&outcome) >= Duration::from_millis(30));

    let outcome = run_storm(2, 2, "frame: 20 ms", "rate: 5, node: 0");
    assert!(slowest_update(&outcome) >= Duration::from_millis(20));
}

#[test]
fn only_a_cluster_uses_the_core_of_the_shared_store() {
    let utilization = |nodes| {
        let outcome = run_storm(nodes, 2, "shared_store_write: 5 ms", "rate: 100, node: 0");
        outcome.utilization.unwrap().shared_store
    };
    assert_near(utilization(2).unwrap().mean, 0.5);
    assert_eq!(utilization(1), None);
}

#[test]
fn verification_requests_of_a_storm_are_timed_and_charged() {
    let outcome = run_storm(2, 2, "request: 10 ms", "rate: 1, verifications: 20");
    let latencies = latencies(&outcome, TimedOperation::VerificationProbe);
    assert_eq!(latencies.len(), 20);
    for latency in latencies {
        assert_near(latency.as_secs_f64(), 0.0105);
    }
}

#[test]
fn peak_shows_a_saturation_that_the_mean_hides() {
    let outcome = run_storm(1, 2, "streamed_update: 20 ms", "rate: 20, burst: 10");
    let load = outcome.utilization.unwrap().event_loops;
    assert_near(load.mean, 0.4);
    assert_near(load.peak, 1.0);
}
