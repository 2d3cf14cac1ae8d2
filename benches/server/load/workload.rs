//! The requests of the steady state, with their throughput and CPU time.

use std::time::{Duration, Instant};

use serde_json::json;
use weir_protocol::status::cluster::TimedOperation;

use super::cluster::{Cluster, STREAM, User};
use super::output::{print_outcomes, print_row};
use super::updates::{UpdateOutcomes, update_all};
use crate::client_recording::ClientRecording;
use crate::endpoint::Endpoint;
use crate::http::slow_solve;
use crate::open_loop::{Failure, Outcome, Period, Response, fetch, offer, sleep_until, subscribe};

/// Targets, per second.
const MATRIX_UPDATES: f64 = 50_000.0;
const PROBES: f64 = 1_000.0;
const ITERATIONS: f64 = 10_000.0;

const ITERATIONS_PER_SOLVE: usize = 500;
/// Time for which each kind of request is offered alone, to measure its CPU time.
const ALONE_SECONDS: u64 = 2;
/// Requests per second during that time, so that the background work adds little to each.
const ALONE_RATE: usize = 200;
const PROBES_PER_REQUEST: usize = 10;
const SUBSCRIPTIONS_PER_SECOND: usize = 10;

/// The requests of the steady state. Rates are in requests per second.
pub(super) struct Workload<'a> {
    cluster: &'a Cluster,
    users: &'a [User],
    /// Entries of `A` per update.
    entries: usize,
    update_rate: usize,
    verify_rate: usize,
    solve_rate: usize,
    solve_request: Vec<u8>,
}

/// The outcomes of all requests of the steady state.
pub(super) struct WorkloadOutcomes {
    pub updates: UpdateOutcomes,
    verifications: Vec<Outcome>,
    subscriptions: Vec<Outcome>,
    solves: Vec<Outcome>,
}

impl<'a> Workload<'a> {
    /// Creates a workload of `scale` times the target rates.
    pub(super) fn new(cluster: &'a Cluster, users: &'a [User], scale: f64, entries: usize) -> Self {
        let rate = |target: f64, per_request: usize| {
            ((scale * target / per_request as f64).round() as usize).max(1)
        };
        Self {
            cluster,
            users,
            entries,
            update_rate: rate(MATRIX_UPDATES, entries),
            verify_rate: rate(PROBES, PROBES_PER_REQUEST),
            solve_rate: rate(ITERATIONS, ITERATIONS_PER_SOLVE),
            solve_request: slow_solve(ITERATIONS_PER_SOLVE as u32),
        }
    }

    /// Returns the user who sends verification or subscription number `index`.
    fn user(&self, index: usize) -> &User {
        &self.users[index % self.users.len()]
    }

    /// Offers all kinds of requests at once, each from a thread of its own.
    pub(super) fn offer_all(&self, streams: Vec<Response>, period: Period) -> WorkloadOutcomes {
        std::thread::scope(|scope| {
            let verifications =
                scope.spawn(move || self.offer_verifications(period, self.verify_rate));
            let subscriptions =
                scope.spawn(move || self.offer_subscriptions(period, SUBSCRIPTIONS_PER_SECOND));
            let solves = scope.spawn(move || self.offer_solves(period, self.solve_rate));
            let updates = update_all(
                &self.cluster.runtime,
                self.users,
                streams,
                period,
                self.update_rate,
                self.entries,
            );

            WorkloadOutcomes {
                updates,
                verifications: verifications.join().expect("no sender panics"),
                subscriptions: subscriptions.join().expect("no sender panics"),
                solves: solves.join().expect("no sender panics"),
            }
        })
    }

    fn offer_verifications(&self, period: Period, rate: usize) -> Vec<Outcome> {
        let verify = |index: usize| {
            let User { node, session, .. } = self.user(index);
            let node = node.clone();
            let body = json!({"session_id": session.id, "probe_count": PROBES_PER_REQUEST});
            let body = body.to_string().into_bytes();
            async move { fetch(&node, "POST /api/v1/verify", "", &body).await.map(drop) }
        };
        offer(&self.cluster.runtime, period, request_count(period, rate), verify)
    }

    fn offer_subscriptions(&self, period: Period, rate: usize) -> Vec<Outcome> {
        let connect = |index: usize| {
            let User { node, session, .. } = self.user(index);
            let node = node.clone();
            let target = session.target("GET", STREAM);
            async move { subscribe(&node, target).await.map(drop) }
        };
        offer(&self.cluster.runtime, period, request_count(period, rate), connect)
    }

    fn offer_solves(&self, period: Period, rate: usize) -> Vec<Outcome> {
        let solve = |index: usize| {
            let (_, node) = self.cluster.node(index);
            stream_solve(node, self.solve_request.clone())
        };
        offer(&self.cluster.runtime, period, request_count(period, rate), solve)
    }

    pub(super) fn write_recording(&self, outcomes: &WorkloadOutcomes, start: Instant) {
        let WorkloadOutcomes { updates, verifications, subscriptions, .. } = outcomes;
        let mut recording = ClientRecording::new(start);

        for (operation, outcomes) in [
            (TimedOperation::InitialConnection, subscriptions),
            (TimedOperation::VerificationProbe, verifications),
        ] {
            for (index, outcome) in outcomes.iter().enumerate() {
                recording.add(operation, &self.user(index).session.id, outcome, None);
            }
        }

        let update_outcomes = updates.acknowledged.iter().zip(&updates.solved);
        for (session, (acknowledged, solved)) in updates.sessions.iter().zip(update_outcomes) {
            let accepted = acknowledged.result.is_ok().then_some(acknowledged.ended);
            recording.add(TimedOperation::CostPropagation, session, solved, accepted);
        }
        recording.write("client.ndjson");
    }

    /// Prints the rows of the throughput table for iterations, matrix updates and probes.
    pub(super) fn print_throughput(&self, outcomes: &WorkloadOutcomes, period: Period) {
        let seconds = period.duration().as_secs_f64();
        let print = |name: &str, target: f64, rate: usize, each: usize, outcomes: &[Outcome]| {
            // Work that completes after the steady state does not count toward its throughput.
            let completed = outcomes
                .iter()
                .filter(|outcome| outcome.result.is_ok() && outcome.ended <= period.end);
            let achieved = (completed.count() * each) as f64 / seconds;
            print_row(name, target, Some(rate * each), Some(achieved));
        };

        let WorkloadOutcomes { updates, verifications, solves, .. } = outcomes;
        print("iterations per second", ITERATIONS, self.solve_rate, ITERATIONS_PER_SOLVE, solves);
        print(
            "matrix updates per second",
            MATRIX_UPDATES,
            self.update_rate,
            self.entries,
            &updates.solved,
        );
        print(
            "verification probes per second",
            PROBES,
            self.verify_rate,
            PROBES_PER_REQUEST,
            verifications,
        );
    }

    /// Divides `total`, the CPU time per second of the steady state, among the kinds of requests,
    /// and prints the CPU time of each.
    pub(super) fn print_cpu_times(&self, total: Duration) {
        let verifications = self.cpu_time_alone(self.verify_rate, Self::offer_verifications);
        let subscriptions =
            self.cpu_time_alone(SUBSCRIPTIONS_PER_SECOND, Self::offer_subscriptions);
        let solves = self.cpu_time_alone(self.solve_rate, Self::offer_solves);
        // Updates are charged the rest, which includes certificates and background work.
        let updates = total.saturating_sub(verifications + subscriptions + solves);

        println!("\nCPU time of the nodes and Redis: {:.2} cores", total.as_secs_f64());
        for (name, per_second, rate) in [
            ("Verification probe", verifications, self.verify_rate),
            ("Initial connection", subscriptions, SUBSCRIPTIONS_PER_SECOND),
            ("Iteration update", solves, self.solve_rate * ITERATIONS_PER_SOLVE),
            ("Cost propagation", updates, self.update_rate),
        ] {
            println!("  {name}: {} µs each", (per_second / rate as u32).as_micros());
        }
    }

    /// Offers one kind of request alone, and returns the CPU time per second that it takes at `rate`.
    fn cpu_time_alone(
        &self,
        rate: usize,
        offer_requests: impl Fn(&Self, Period, usize) -> Vec<Outcome>,
    ) -> Duration {
        let period = Period::from_now(ALONE_SECONDS);
        let (cpu, ()) = self.cluster.cpu_time_during(|| {
            offer_requests(self, period, ALONE_RATE);
            sleep_until(period.end);
        });

        let per_second = cpu / ALONE_SECONDS as u32;
        per_second * rate as u32 / ALONE_RATE as u32
    }
}

fn request_count(period: Period, rate: usize) -> usize {
    rate * period.duration().as_secs() as usize
}

impl WorkloadOutcomes {
    pub(super) fn print_counts(&self) {
        print_outcomes("solves", &self.solves);
        print_outcomes("subscriptions", &self.subscriptions);
        print_outcomes("updates", &self.updates.solved);
        print_outcomes("verifications", &self.verifications);
    }
}

/// Streams a [`slow_solve`] to its end.
async fn stream_solve(node: Endpoint, request: Vec<u8>) -> Result<(), Failure> {
    let body = fetch(&node, "POST /api/v1/solve-stream", "", &request).await?;
    let end = String::from_utf8_lossy(&body[body.len().saturating_sub(1_000)..]);
    end.contains(r#""reason":"max_iterations""#).then_some(()).ok_or(Failure::Unfinished)
}
