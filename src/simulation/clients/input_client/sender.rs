//! One agent or bridge, and the unreliable queue between it and the server.

use std::time::Duration;

use rand::RngExt;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;
use weir_policy::reports::{Action, CostReport};
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::moment::Moment;
use weir_session::solve::SourcedUpdate;
use weir_solver::Update;

use crate::checks::input_model::{
    Channel, DeclaredInput, INPUTS, InputKind, InputValues, Origin, Readings,
};
use crate::scenario::agents_plan::agent_name;
use crate::scenario::inputs_plan::InputsPlan;

/// Largest error of a load that an honest agent reports.
const NOISE: f64 = 0.01;
/// Probability that the bridges get readings in a round. In the others, no fresh value hides the effect
/// of a late one.
const BRIDGED_PROBABILITY: f64 = 0.6;
const SPLIT_PROBABILITY: f64 = 0.7;
const REPEAT_PROBABILITY: f64 = 0.3;
/// Largest number of rounds by which a message is late.
const MAX_DELAY: u8 = 3;

/// The state of the world in one round.
pub(super) struct Measurement {
    time: i64,
    true_values: InputValues,
    /// The values on which the Byzantine agents collude. A load is outside the range of the true ones,
    /// and a breaker has the opposite state.
    false_values: InputValues,
    reaches_bridges: bool,
}

impl Measurement {
    pub(super) fn draw(time: Timestamp, rng: &mut ChaCha8Rng) -> Self {
        let mut true_values = InputValues::new();
        let mut false_values = InputValues::new();
        for input in &INPUTS {
            let (true_value, false_value) = match input.kind {
                InputKind::Load(_) => {
                    let outlier = rng.random_range(2.0..20.0);
                    (rng.random_range(-1.0..1.0), if rng.random() { outlier } else { -outlier })
                }
                InputKind::Breaker(_) => {
                    let is_closed: bool = rng.random();
                    (f64::from(is_closed), f64::from(!is_closed))
                }
            };
            true_values.insert(input.name, true_value);
            false_values.insert(input.name, false_value);
        }
        let reaches_bridges = rng.random_bool(BRIDGED_PROBABILITY);
        Self { time: time.unix_microseconds, true_values, false_values, reaches_bridges }
    }

    fn value(&self, input: &DeclaredInput, origin: Origin, rng: &mut ChaCha8Rng) -> f64 {
        match (origin, input.kind) {
            (Origin::Byzantine(_), _) => self.false_values[input.name],
            (Origin::Honest(_), InputKind::Load(_)) => {
                self.true_values[input.name] + rng.random_range(-NOISE..NOISE)
            }
            (Origin::Honest(_), InputKind::Breaker(_)) | (Origin::Bridge, _) => {
                self.true_values[input.name]
            }
        }
    }
}

/// Whether the first copy of a reading can be late.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Punctuality {
    OnTime,
    Late,
}

/// A moment, and the downtime of the server before it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Uptime {
    pub at: Moment,
    pub downtime: Duration,
}

impl Uptime {
    /// Returns an upper bound on the time for which the server was up since `earlier`.
    pub(super) fn since(self, earlier: Self) -> Duration {
        self.at.since(earlier.at).saturating_sub(self.downtime.saturating_sub(earlier.downtime))
    }
}

struct Queued {
    readings: Readings,
    /// Number of rounds until the message is due.
    delay: u8,
}

pub(super) struct Sender {
    pub name: String,
    pub origin: Origin,
    pub is_running: bool,
    /// When the latest delivery began. The session has heard the sender since then.
    pub heard_after: Option<Uptime>,
    /// An upper bound on the time between two deliveries.
    pub longest_pause: Duration,
    /// Whether the latest status has listed the agent as silent or expired.
    pub has_lapsed: bool,
    queue: Vec<Queued>,
}

impl Sender {
    /// Returns the honest agents, the Byzantine ones and the bridges of `plan`, in this order.
    pub(super) fn all(plan: &InputsPlan) -> Vec<Self> {
        let agents = (0..plan.agents()).map(|index| {
            let origin = if index < plan.honest { Origin::Honest } else { Origin::Byzantine };
            Self::new(agent_name(index), origin(index))
        });
        let bridges =
            (0..plan.bridges).map(|index| Self::new(format!("bridge-{index}"), Origin::Bridge));
        agents.chain(bridges).collect()
    }

    fn new(name: String, origin: Origin) -> Self {
        Self {
            name,
            origin,
            is_running: true,
            heard_after: None,
            longest_pause: Duration::ZERO,
            has_lapsed: false,
            queue: vec![],
        }
    }

    /// Queues the sender's readings of a `measurement`. One message is always due at once, so that the
    /// session hears an agent in every round.
    pub(super) fn measure(
        &mut self,
        measurement: &Measurement,
        punctuality: Punctuality,
        rng: &mut ChaCha8Rng,
    ) {
        if self.origin == Origin::Bridge && !measurement.reaches_bridges {
            return;
        }

        let read = |input: &DeclaredInput| (input.name, measurement.value(input, self.origin, rng));
        let mut values = Vec::from_iter(self.origin.channel().inputs().map(read));
        values.shuffle(rng);
        let part_length = if rng.random_bool(SPLIT_PROBABILITY) { 1 } else { values.len() };

        for (index, part) in values.chunks(part_length).enumerate() {
            let readings =
                Readings { time: measurement.time, values: part.iter().copied().collect() };
            if rng.random_bool(REPEAT_PROBABILITY) {
                let delay = rng.random_range(0..=MAX_DELAY);
                self.queue.push(Queued { readings: readings.clone(), delay });
            }

            let may_be_late = index > 0 && punctuality == Punctuality::Late;
            let delay = if may_be_late { rng.random_range(0..=MAX_DELAY) } else { 0 };
            self.queue.push(Queued { readings, delay });
        }
    }

    pub(super) fn stop_delaying(&mut self) {
        for queued in &mut self.queue {
            queued.delay = 0;
        }
    }

    /// Removes the messages that are due in this round, and returns them in random order.
    pub(super) fn take_due(&mut self, rng: &mut ChaCha8Rng) -> Vec<Readings> {
        let due = self.queue.extract_if(.., |queued| queued.delay == 0);
        let mut due = Vec::from_iter(due.map(|queued| queued.readings));
        due.shuffle(rng);
        for queued in &mut self.queue {
            queued.delay -= 1;
        }
        due
    }

    /// Returns the report or the update for `readings`. Values are absolute, so neither needs a key.
    pub(super) fn encode(&self, readings: &Readings) -> SourcedUpdate {
        let values = readings.values.iter().map(|(name, value)| ((*name).to_owned(), *value));
        match self.origin.channel() {
            Channel::Agents => SourcedUpdate::from_report(CostReport {
                sent_at: Some(readings.time),
                inputs: values.collect(),
                ..CostReport::for_action(self.name.clone(), Action::Report)
            }),
            Channel::Bridges => {
                let mut update = Update::default();
                let edits = update.input_edits_mut();
                edits.set.extend(values);
                edits.time = Some(readings.time);
                SourcedUpdate::new(update, None)
            }
        }
    }

    pub(super) fn record_delivery(&mut self, started: Uptime, ended: Moment) {
        if let Some(previous) = self.heard_after.replace(started) {
            self.longest_pause = self.longest_pause.max(ended.since(previous.at));
        }
    }
}
