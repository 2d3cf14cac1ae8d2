//! The watches and queries that a network's client runs while it sends updates.

use std::cell::RefCell;
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use weir_policy::invariants::Invariant;
use weir_protocol::queries::system::SystemSnapshot;
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::{Frame, FrameBody};
use weir_protocol::stream::watch::Watch;
use weir_session::query::GetSystem;
use weir_solver::{CancelToken, Options, OutputSelection, OutputValue, Report, Update, WhatIf};
use weir_stream::frame_channel::ClientSocket;
use weir_swarm::labels;

use super::checks::{Expectation, check_case, check_nodes, check_outputs, check_sensitivities};
use super::{NetworkSession, Observation};
use crate::checks::checker::SequenceChecker;
use crate::checks::edge_table::EdgeTable;
use crate::checks::subscriber_copy::LabeledCopy;

/// Longest pause between two queries, or after a batch of frames.
const MAX_PAUSE: Duration = Duration::from_millis(80);
/// Probability that a watch's connection drops after a batch of frames.
const DROP_PROBABILITY: f64 = 0.03;
/// Probability that a query reads the outputs, rather than evaluating what-if cases.
const READ_PROBABILITY: f64 = 0.7;

/// The outputs of all frames of a watch's current subscription, in order. `None` before the first.
pub(crate) type Reported = RefCell<Option<Vec<OutputValue>>>;

impl NetworkSession<'_> {
    /// Watches outputs, with pauses and dropped connections, until this future is dropped.
    pub(super) async fn watch(&self, watch: Watch, reported: &Reported, mut rng: ChaCha8Rng) {
        let machines = &self.client.machines;
        let session = self.session;
        let mut checker = SequenceChecker::default();
        let mut from = None;
        let mut copy = LabeledCopy::default();
        let mut listed = None;

        loop {
            self.pause(&mut rng).await;
            let process = machines.process().await;
            let socket = ClientSocket::default();
            if from.is_none() && watch.outputs != OutputSelection::Limited {
                let table = self.latest_table();
                let buses = (0..table.injection.len()).step_by(2);
                listed = Some(Vec::from_iter(buses.map(|bus| table.label(bus))));
            }
            let ids = listed.clone().map(|labels| labels.into_iter().map(Into::into).collect());
            let follow = ids.map_or(Follow::All, Follow::listed);
            let requested = Some(watch.clone());

            let request =
                process.node.subscribe_with_watch(session, follow, requested, from, &socket);
            let request = Box::pin(request);
            let request =
                machines.request(&process, Some(session), || labels::subscribe(from), request);
            let Some(Ok(mut frames)) = request.await else { continue };
            reported.take();

            while let Some(Some(batch)) =
                machines.call(&process, process.next_frames(&mut frames)).await
            {
                for frame in batch.frames() {
                    machines.trace_frame(&process, frame);
                    if machines.is_rolled_back(session) {
                        checker.allow_restart(frame);
                    }
                    let numbering = match checker.check_frame(frame) {
                        Some((_, detail)) => Err(detail),
                        None => Ok(()),
                    };
                    self.record(Invariant::FramesAreNumbered, numbering);
                    from = Some(frame.sequence.next());

                    self.observe_nodes(frame, &mut copy, listed.as_deref());
                    self.observe_outputs(frame, &watch, reported);
                }

                if rng.random_bool(DROP_PROBABILITY) {
                    break;
                }
                self.pause(&mut rng).await;
            }
        }
    }

    /// Applies `frame` to the subscriber's `copy` of `x`, and has the copy checked if it is solved.
    fn observe_nodes(&self, frame: &Frame, copy: &mut LabeledCopy, listed: Option<&[String]>) {
        let Some(nodes) = copy.apply(frame) else { return };
        let listed = listed.map(<[String]>::to_vec);
        self.observe(Observation {
            invariant: Invariant::SubscribersAreExact,
            version: frame.system_version,
            min_updates: 0,
            compare: Box::new(move |table| check_nodes(table, listed.as_deref(), &nodes)),
        });
    }

    /// Adds the outputs in `frame`, if any, to the `reported` ones, and has them checked.
    fn observe_outputs(&self, frame: &Frame, watch: &Watch, reported: &Reported) {
        let FrameBody::Outputs(watched) = &frame.body else { return };
        let outputs = watched.outputs.clone();
        reported.borrow_mut().get_or_insert_default().extend(outputs.clone());

        let expected = Expectation { is_solved: false, dead_band: watch.dead_band };
        self.observe(Observation {
            invariant: Invariant::WatchesAreCurrent,
            version: frame.system_version,
            min_updates: 0,
            compare: Box::new(move |table| check_outputs(table, &outputs, expected)),
        });
    }

    /// Reads the outputs, and runs what-if and sensitivity queries, until this future is dropped.
    pub(super) async fn query(&self, mut rng: ChaCha8Rng) {
        let machines = &self.client.machines;
        let session = self.session;
        loop {
            self.pause(&mut rng).await;
            let process = machines.process().await;
            let min_updates = self.durable.borrow().len();
            if rng.random_bool(READ_PROBABILITY) {
                let request = process.node.query(session, OutputSelection::All);
                let Some(Ok(result)) = machines.call(&process, request).await else { continue };
                let outputs = result.values;
                let expected = Expectation { is_solved: result.converged, dead_band: 0.0 };
                self.observe(Observation {
                    invariant: Invariant::OutputsAreCorrect,
                    version: result.system_version,
                    min_updates,
                    compare: Box::new(move |table| check_outputs(table, &outputs, expected)),
                });
            } else if let Some(Ok(snapshot)) =
                machines.call(&process, process.node.query(session, GetSystem)).await
            {
                self.query_snapshot(snapshot, min_updates, &mut rng);
            }
        }
    }

    /// Evaluates single and double outages and the sensitivities of one output, as the endpoints do.
    fn query_snapshot(&self, snapshot: SystemSnapshot, min_updates: usize, rng: &mut ChaCha8Rng) {
        let SystemSnapshot { system_version: version, matrix, b, network, .. } = snapshot;
        let invariant = Invariant::WhatIfsAreCorrect;
        let cancel = CancelToken::default();
        let what_if = match WhatIf::new(matrix, b, network, &Options::default(), &cancel) {
            Ok(what_if) => what_if,
            Err(error) => return self.record(invariant, Err(error.to_string())),
        };

        let edge_count = self.client.table.ends.len();
        let name = |edge| self.client.table.output_name(edge);
        let mut random_edge = || rng.random_range(1..edge_count);
        let outages =
            [vec![random_edge()], vec![random_edge()], vec![random_edge(), random_edge()]];
        let output = random_edge();

        let cases = outages.each_ref().map(|edges| {
            let mut update = Update::default();
            for edge in edges {
                update.set_edge(name(*edge), 0.0);
            }
            update
        });
        let cases = what_if.evaluate(&cases, &Report::Outputs(OutputSelection::All), &cancel);
        let sensitivities = what_if.sensitivities(&name(output).into(), usize::MAX, &cancel);

        let compare = move |table: &EdgeTable| {
            let cases = cases.as_ref().map_err(ToString::to_string)?;
            for (outages, case) in outages.iter().zip(cases) {
                check_case(table, outages, case.as_ref().map_err(ToString::to_string)?)?;
            }
            match &sensitivities {
                Ok(sensitivities) => check_sensitivities(table, output, sensitivities),
                Err(_) if table.solve().values[output].is_none() => Ok(()),
                Err(error) => Err(error.to_string()),
            }
        };
        self.observe(Observation { invariant, version, min_updates, compare: Box::new(compare) });
    }

    /// Sleeps for a random time. Short pauses are the most frequent.
    pub(super) async fn pause(&self, rng: &mut ChaCha8Rng) {
        self.client.clock.sleep(MAX_PAUSE.mul_f64(rng.random::<f64>().powi(3))).await;
    }
}
