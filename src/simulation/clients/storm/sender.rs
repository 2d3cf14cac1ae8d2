//! One sender of a storm. It writes each update when it is due, without waiting for earlier ones.
//!
//! After a temporary error it retries with exponential backoff, until the storm's `timeout`. An update
//! whose outcome is unknown is retried for as long as it takes to learn it.

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::{StreamExt, stream};
use weir_policy::durability::Persistence;
use weir_policy::ids::SessionId;
use weir_policy::invariants::Invariant;
use weir_protocol::problem::ProblemKind;
use weir_runtime::moment::Moment;
use weir_runtime::traced_message::Label;

use super::Storm;
use super::connection::{self, Connection};
use super::target::{Status, StormTarget, UpdateIndex};
use crate::clients::acknowledgement::{Acknowledgement, Applied, Reply, ResponseLine};
use crate::clients::pool::MachinePool;
use crate::cluster::machine::Process;
use crate::trace::request_log::RequestId;

const FIRST_RETRY_DELAY: Duration = Duration::from_millis(10);
/// Number of failures after which the delay stops growing.
const MAX_DOUBLINGS: u32 = 5;

/// The window of a stream as the manual states it, in updates and in edits.
const MAX_PENDING_UPDATES: usize = 32_768;
const MAX_PENDING_EDITS: usize = 65_536;

/// An update on its way.
#[derive(Clone)]
pub(super) struct Attempt {
    pub target: Rc<StormTarget>,
    pub update: UpdateIndex,
    pub request: RequestId,
    pub due: Moment,
    pub failures: u32,
}

/// An attempt that awaits its acknowledgement.
struct InFlight {
    attempt: Attempt,
    session: SessionId,
    sent_at: Moment,
    /// What was known of the update before this attempt.
    previous: Status,
}

pub(super) struct Sender<'s> {
    storm: &'s Storm,
    label: String,
    machines: MachinePool,
    /// One-way latency of the link.
    latency: Duration,
    /// The attempts by the time at which they reach a node.
    queue: BTreeMap<(Moment, RequestId), Attempt>,
    /// In the order of their lines, which is that of their acknowledgements.
    in_flight: VecDeque<InFlight>,
    /// Whether the node has asked its clients to use another one.
    is_leaving: bool,
}

impl<'s> Sender<'s> {
    pub(super) fn new(
        storm: &'s Storm,
        label: String,
        machines: MachinePool,
        latency: Duration,
        attempts: impl Iterator<Item = Attempt>,
    ) -> Self {
        let schedule = |attempt: Attempt| ((attempt.due.after(latency), attempt.request), attempt);
        let queue = attempts.map(schedule).collect();
        Self {
            storm,
            label,
            machines,
            latency,
            queue,
            in_flight: VecDeque::new(),
            is_leaving: false,
        }
    }

    /// Delivers all updates, over as many connections as it takes.
    pub(super) async fn run(mut self) {
        while let Some(arrival) = self.next_arrival() {
            self.storm.clock.sleep(arrival.since(self.storm.clock.now())).await;
            let process = self.machines.process().await;
            self.stream_to(&process).await;

            if !self.in_flight.is_empty() {
                let location = self.machines.location_suffix(&process);
                self.log(format!("connection lost{location}, {} in doubt", self.in_flight.len()));
                self.machines.trace_note(|| Label::new("stream broken"));
            }
            for InFlight { attempt, .. } in std::mem::take(&mut self.in_flight) {
                self.retry(attempt);
            }
            if std::mem::take(&mut self.is_leaving) {
                self.machines.rotate();
            }
            if !self.queue.is_empty() {
                self.storm.clock.sleep(FIRST_RETRY_DELAY).await;
            }
        }
    }

    /// Returns when the next attempt reaches its node.
    fn next_arrival(&self) -> Option<Moment> {
        let ((arrival, _), _) = self.queue.first_key_value()?;
        Some(arrival.after(self.machines.message_delay()))
    }

    /// Uses one connection, until it breaks or has no further use.
    async fn stream_to(&mut self, process: &Process) {
        let machines = self.machines.clone();
        let clock = &self.storm.clock;
        let opening = machines.call(process, async { Connection::open(process, clock) });
        let Some(Some((connection, chunks))) = opening.await else { return };

        // As a stream, a read continues where it was when the next update interrupted it.
        let mut chunks = pin!(stream::unfold(chunks, async |mut chunks| {
            let chunk = machines.call(process, chunks.recv()).await??;
            Some((chunk, chunks))
        }));

        loop {
            let arrival = self.next_arrival().filter(|_| !self.is_leaving);
            if arrival.is_none() && self.in_flight.is_empty() {
                break;
            }
            let arrival = match arrival {
                Some(arrival) => Either::Left(clock.sleep(arrival.since(clock.now()))),
                None => Either::Right(pending()),
            };
            match select(chunks.next(), pin!(arrival)).await {
                Either::Left((Some(chunk), _)) => self.read(process, &chunk),
                Either::Left((None, _)) => break,
                Either::Right(_) => self.write_next(process, &connection),
            }
        }
        self.check_window(&connection);
    }

    fn write_next(&mut self, process: &Process, connection: &Connection) {
        let Some((_, attempt)) = self.queue.pop_first() else { return };
        let Attempt { target, update, .. } = &attempt;
        let previous = target.status(*update);
        let now = self.storm.clock.now();

        // No node could be reached in time. The first attempt is always due by its deadline.
        let deadline = attempt.due.after(self.storm.plan.timeout);
        let transit = self.latency + self.machines.message_delay();
        if previous == Status::NotApplied && now > deadline.after(transit) {
            return self.storm.requests.reject(attempt.request, deadline);
        }

        let Some((session, line)) = target.send(*update, now) else {
            // The session is not open yet.
            return self.retry(attempt);
        };
        self.machines
            .trace_sent(process, Some(session), || Label::new("Update").detail(update.to_string()));
        connection.write(session, line);
        self.in_flight.push_back(InFlight { attempt, session, sent_at: now, previous });
    }

    fn read(&mut self, process: &Process, chunk: &[u8]) {
        for line in connection::parse(chunk) {
            // The connection closes after the last line.
            let ResponseLine::CostAcknowledgement(reply) = line else { continue };
            let sent = self.in_flight.pop_front().expect("each line is acknowledged once");
            self.machines.trace_received(process, Some(sent.session), || label(&sent, &reply));

            match reply {
                Reply::Accepted(applied) => self.accept(&sent, &applied, sent.sent_at),
                Reply::Duplicate(applied) => {
                    let first_sent_at = sent.attempt.target.first_sent_at(sent.attempt.update);
                    self.accept(&sent, &applied, first_sent_at);
                }
                Reply::Rejected { problem } => self.handle_error(sent, problem),
            }
        }
    }

    fn accept(&self, sent: &InFlight, applied: &Applied, sent_at: Moment) {
        let Attempt { target, update, request, .. } = &sent.attempt;
        let version = applied.system_version;
        self.machines.record_update(sent.session, version, applied.promise());

        let is_durable = applied.promise() == Some(Persistence::Durable);
        target.set_status(
            *update,
            Status::Accepted(Acknowledgement { version, sent_at, is_durable }),
        );
        self.storm.requests.accept(*request, sent.session, version, self.response_time());
    }

    fn handle_error(&mut self, sent: InFlight, problem: ProblemKind) {
        let InFlight { attempt, previous, .. } = sent;
        if problem != ProblemKind::OutcomeUnknown {
            // This attempt had no effect, but an earlier one may have.
            attempt.target.set_status(attempt.update, previous);
        }

        self.is_leaving |= matches!(problem, ProblemKind::Draining | ProblemKind::LeaseExpired);
        // Too Many Requests, Service Unavailable and Insufficient SessionLog. Damage needs an operator.
        let is_temporary =
            matches!(problem.status(), 429 | 503 | 507) && problem != ProblemKind::SessionDamaged;
        if is_temporary {
            self.retry(attempt);
        } else {
            self.storm.requests.reject(attempt.request, self.response_time());
        }
    }

    /// Schedules another attempt, or gives up an update that is not applied and has no time left.
    fn retry(&mut self, mut attempt: Attempt) {
        let delay = FIRST_RETRY_DELAY * (1 << attempt.failures.min(MAX_DOUBLINGS));
        let retry_at = self.response_time().after(delay);
        let is_too_late = retry_at > attempt.due.after(self.storm.plan.timeout);
        if is_too_late && attempt.target.status(attempt.update) == Status::NotApplied {
            return self.storm.requests.reject(attempt.request, self.response_time());
        }

        attempt.failures += 1;
        self.queue.insert((retry_at.after(self.latency), attempt.request), attempt);
    }

    /// Returns when the sender receives what its node sends now.
    fn response_time(&self) -> Moment {
        self.storm.clock.now().after(self.latency + self.machines.message_delay())
    }

    fn check_window(&self, connection: &Connection) {
        let edits =
            self.storm.targets.iter().map(|target| target.edits_per_update(&self.storm.plan));
        let edits = edits.min().expect("a storm has a target");
        let limit = MAX_PENDING_UPDATES.min(MAX_PENDING_EDITS.div_ceil(edits));

        let peak = connection.peak_pending();
        let failure = (peak > limit).then(|| {
            let detail =
                format!("a stream held {peak} unacknowledged updates, but its window is {limit}");
            (Invariant::QueuesAreBounded, detail)
        });
        self.storm.findings.record(&[Invariant::QueuesAreBounded], &self.label, failure);
    }

    fn log(&self, message: String) {
        self.storm.trace.log(self.storm.clock.now(), &self.label, message);
    }
}

/// Describes an acknowledgement in the protocol trace.
fn label(sent: &InFlight, reply: &Reply) -> Label {
    let outcome = match reply {
        Reply::Accepted(Applied { system_version, .. }) => {
            format!("applied at version {}", system_version.0)
        }
        Reply::Duplicate(Applied { system_version, .. }) => {
            format!("duplicate of version {}", system_version.0)
        }
        Reply::Rejected { problem } => problem.code().to_owned(),
    };
    Label::new("Acknowledgement").detail(format!("{}, {outcome}", sent.attempt.update))
}
