//! The reader of a network's alarms, and their comparison with the client's own edge tables.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use weir_policy::ids::SystemVersion;
use weir_policy::invariants::Invariant::AlarmsAreExact;
use weir_protocol::alarms::{Alarm, AlarmList, MAX_LISTED_ALARMS};
use weir_session::error::NodeError;
use weir_session::query::{AlarmWait, AlarmsQuery};
use weir_solver::LimitState;

use super::checks::{Comparison, Expectation, check_outputs, check_states};
use super::{NetworkSession, Observation, POLL_INTERVAL, WATCH_TIMEOUT};

/// How long one request waits for an alarm or a check.
const WAIT: Duration = Duration::from_millis(50);
/// The most alarms that a request reads again.
const MAX_REPEATED: usize = 8;

impl NetworkSession<'_> {
    /// Reads new alarms, and some that it already has, until this future is dropped.
    pub(super) async fn follow_alarms(&self, mut rng: ChaCha8Rng) {
        loop {
            self.pause(&mut rng).await;
            let known = self.alarms.borrow().len();
            let repeated =
                if rng.random_bool(0.5) { rng.random_range(1..=MAX_REPEATED) } else { 0 };
            let _ = self.read_alarms(known.saturating_sub(repeated), AlarmWait::Alarm).await;
        }
    }

    /// Reads the alarms after the first `known` through a random node, and adds them to the client's copy.
    async fn read_alarms(&self, known: usize, wait: AlarmWait) -> Result<AlarmList, NodeError> {
        let machines = &self.client.machines;
        let process = machines.process().await;
        let query = AlarmsQuery { after: known as u64, limit: MAX_LISTED_ALARMS, wait };
        let request = Box::pin(process.node.alarms(self.session, query, WAIT));
        let response = machines.call(&process, request).await.unwrap_or(Err(NodeError::Stopped));

        match &response {
            _ if !self.is_intact() => {}
            Ok(list) => self.record(AlarmsAreExact, self.merge_alarms(known, &list.alarms)),
            Err(error @ NodeError::UnknownAlarm { .. }) => {
                self.record(AlarmsAreExact, Err(error.to_string()));
            }
            Err(_) => {}
        }
        response
    }

    /// Checks that `listed` continue after the first `known` alarms, and agree with any that were read before.
    fn merge_alarms(&self, known: usize, listed: &[Arc<Alarm>]) -> Comparison {
        let mut alarms = self.alarms.borrow_mut();
        for (index, alarm) in (known..).zip(listed) {
            // Only the owner has the frame's number.
            let alarm = Alarm { sequence: None, ..Alarm::clone(alarm) };
            if alarm.id != index as u64 + 1 {
                return Err(format!("alarm {} follows alarm {index}", alarm.id));
            }
            match alarms.get(index) {
                Some(earlier) if *earlier != alarm => {
                    return Err(format!("{earlier:?} has become {alarm:?}"));
                }
                Some(_) => {}
                None => alarms.push(alarm),
            }
        }
        Ok(())
    }

    /// Reads the remaining alarms, and compares all with the networks of the durable updates.
    pub(super) async fn check_alarms(&self) {
        let last = self.durable.borrow().last().map(|sent| sent.acknowledgement.version);
        if !self.await_check(last.unwrap_or_default()).await {
            return;
        }

        let alarms = self.alarms.borrow();
        self.record(AlarmsAreExact, check_transitions(&alarms));
        for alarm in alarms.iter() {
            let Some(output) = alarm.output_value() else { continue };
            let expected = Expectation { is_solved: false, dead_band: 0.0 };
            self.check(&Observation {
                invariant: AlarmsAreExact,
                version: alarm.system_version,
                min_updates: 0,
                compare: Box::new(move |table| {
                    check_outputs(table, std::slice::from_ref(&output), expected)
                }),
            });
        }

        let durable = self.durable.borrow();
        let versions = durable.iter().map(|sent| sent.acknowledgement.version);
        for (table, version) in self.tables.borrow().iter().skip(1).zip(versions) {
            let earlier = alarms.iter().filter(|alarm| alarm.system_version <= version);
            let outputs = Vec::from_iter(earlier.filter_map(Alarm::output_value));
            let at_version =
                |detail| format!("by the alarms up to version {}, {detail}", version.0);
            self.record(AlarmsAreExact, check_states(table, &outputs, 0.0).map_err(at_version));
        }
    }

    /// Reads alarms until the client has all up to `version`. Returns `false` if it cannot get them.
    async fn await_check(&self, version: SystemVersion) -> bool {
        let machines = &self.client.machines;
        let started = self.client.clock.now();
        while self.is_intact() && machines.loss_cause(self.session).is_none() {
            let known = self.alarms.borrow().len();
            match self.read_alarms(known, AlarmWait::Check).await {
                Ok(list) if list.checked_version >= Some(version) && list.alarms.is_empty() => {
                    return self.is_intact();
                }
                Err(NodeError::UpgradeIncomplete { .. } | NodeError::UnknownAlarm { .. }) => break,
                _ if machines.healthy_time_since(started) > WATCH_TIMEOUT => {
                    self.record(
                        AlarmsAreExact,
                        Err(format!("version {} stays unchecked", version.0)),
                    );
                    break;
                }
                _ => self.client.clock.sleep(POLL_INTERVAL).await,
            }
        }
        false
    }
}

/// Checks that no alarm repeats the state that its output already has.
fn check_transitions(alarms: &[Alarm]) -> Comparison {
    let mut states = BTreeMap::new();
    for alarm in alarms {
        let Some((output, state)) = alarm.new_state() else { continue };
        if states.insert(output, state).unwrap_or(LimitState::Within) == state {
            return Err(format!("alarm {} repeats that `{output}` is {state:?}", alarm.id));
        }
    }
    Ok(())
}
