//! The stored form of the values that agents have reported, and of the votes on them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_policy::reports::{Decision, StoredValue, Votes};

use super::RecordError;
use super::values::Array;

/// A table of values. Those of one row of `b` are in arrival order.
#[derive(Serialize, Deserialize)]
pub(super) struct ReportedValues {
    rows: Array<'static, u32>,
    /// The `index` of a slot.
    slots: Array<'static, u16>,
    values: Array<'static, f64>,
    confidences: Array<'static, f64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    times: Option<ValueTimes>,
}

/// Further columns of [`ReportedValues`]. A missing time is the least `i64`.
#[derive(Serialize, Deserialize)]
struct ValueTimes {
    sent_at: Array<'static, i64>,
    received_at: Array<'static, i64>,
    is_repeated: Array<'static, u8>,
}

/// A table with the last vote on each row. A missing time is the least `i64`.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct StoredDecisions {
    rows: Array<'static, u32>,
    values: Array<'static, f64>,
    fleets: Array<'static, u16>,
    reduced_since: Array<'static, i64>,
    is_doubtful: Array<'static, u8>,
}

impl ReportedValues {
    pub(super) fn new(rows: &BTreeMap<usize, Votes>) -> Self {
        let values = || rows.values().flat_map(|votes| &votes.values);
        let has_times = values().any(|stored| stored.received_at != StoredValue::NEVER);
        let rows = rows.iter().flat_map(|(&row, votes)| votes.values.iter().map(move |_| row));
        Self {
            rows: rows.map(|row| row as u32).collect(),
            slots: values().map(|stored| stored.slot).collect(),
            values: values().map(|stored| stored.value).collect(),
            confidences: values().map(|stored| stored.confidence).collect(),
            times: has_times.then(|| ValueTimes {
                sent_at: values().map(|stored| stored.sent_at).collect(),
                received_at: values().map(|stored| stored.received_at).collect(),
                is_repeated: values().map(|stored| u8::from(stored.is_repeated)).collect(),
            }),
        }
    }

    pub(super) fn add_to(self, votes: &mut BTreeMap<usize, Votes>) -> Result<(), RecordError> {
        let rows = self.rows.into_vec();
        let count = rows.len();
        let slots = self.slots.into_column(count)?;
        let values = self.values.into_column(count)?;
        let confidences = self.confidences.into_column(count)?;
        let value =
            |place: usize| StoredValue::new(slots[place], values[place], confidences[place]);
        let mut stored = Vec::from_iter((0..count).map(value));

        if let Some(times) = self.times {
            let sent_at = times.sent_at.into_column(count)?;
            let received_at = times.received_at.into_column(count)?;
            let is_repeated = times.is_repeated.into_column(count)?;
            for (place, stored) in stored.iter_mut().enumerate() {
                stored.sent_at = sent_at[place];
                stored.received_at = received_at[place];
                stored.is_repeated = is_repeated[place] != 0;
            }
        }

        let mut stored = stored.into_iter();
        for same_row in rows.chunk_by(PartialEq::eq) {
            let values = stored.by_ref().take(same_row.len()).collect();
            votes.insert(same_row[0] as usize, Votes { values, decision: None });
        }
        Ok(())
    }
}

impl StoredDecisions {
    pub(super) fn new(rows: &BTreeMap<usize, Votes>) -> Self {
        let decided = rows.iter().filter(|(_, votes)| votes.decision.is_some());
        let decisions = || rows.values().filter_map(|votes| votes.decision);
        let reduced_since =
            |decision: Decision| decision.reduced_since.unwrap_or(StoredValue::NEVER);
        Self {
            rows: decided.map(|(&row, _)| row as u32).collect(),
            values: decisions().map(|decision| decision.value).collect(),
            fleets: decisions().map(|decision| decision.fleet).collect(),
            reduced_since: decisions().map(reduced_since).collect(),
            is_doubtful: decisions().map(|decision| u8::from(decision.is_doubtful)).collect(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(super) fn add_to(self, votes: &mut BTreeMap<usize, Votes>) -> Result<(), RecordError> {
        let count = self.rows.len();
        let values = self.values.into_column(count)?;
        let fleets = self.fleets.into_column(count)?;
        let reduced_since = self.reduced_since.into_column(count)?;
        let is_doubtful = self.is_doubtful.into_column(count)?;

        for (place, row) in self.rows.into_vec().into_iter().enumerate() {
            votes.entry(row as usize).or_default().decision = Some(Decision {
                value: values[place],
                fleet: fleets[place],
                reduced_since: Some(reduced_since[place])
                    .filter(|time| *time != StoredValue::NEVER),
                is_doubtful: is_doubtful[place] != 0,
            });
        }
        Ok(())
    }
}
