//! The stored form of the values that agents have reported, and of the votes on them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use weir_policy::reports::{Decision, InputId, Reports, StoredValue, Votes};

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

/// A table with the last vote on each row. A missing time is the least `i64`, and a missing value NaN.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct StoredDecisions {
    rows: Array<'static, u32>,
    values: Array<'static, f64>,
    fleets: Array<'static, u16>,
    reduced_since: Array<'static, i64>,
    is_doubtful: Array<'static, u8>,
    /// Empty in format 17.
    #[serde(default)]
    times: Array<'static, i64>,
}

/// The votes on declared inputs. The rows of its tables are places in `names`.
#[derive(Serialize, Deserialize)]
pub(super) struct NamedVotes<'a> {
    #[serde(borrow)]
    names: Vec<&'a str>,
    values: ReportedValues,
    decisions: StoredDecisions,
}

impl<'a> NamedVotes<'a> {
    /// Returns `None` if there are none.
    pub(super) fn new(reports: &'a Reports) -> Option<Self> {
        let mut names = vec![];
        let mut rows = vec![];
        for (id, votes) in reports.votes() {
            if let InputId::Named(name) = id {
                rows.push((names.len() as u32, votes));
                names.push(&**name);
            }
        }
        let values = ReportedValues::new(&rows);
        (!rows.is_empty()).then(|| Self { names, values, decisions: StoredDecisions::new(&rows) })
    }

    pub(super) fn decode(self) -> Result<BTreeMap<InputId, Votes>, RecordError> {
        let mut rows = BTreeMap::new();
        self.values.add_to(&mut rows)?;
        self.decisions.add_to(&mut rows)?;
        let named = rows.into_iter().map(|(row, votes)| {
            let name =
                self.names.get(row).ok_or_else(|| RecordError::malformed("an input has no name"));
            Ok((InputId::named(name?), votes))
        });
        named.collect()
    }
}

impl ReportedValues {
    pub(super) fn new(rows: &[(u32, &Votes)]) -> Self {
        let values = || rows.iter().flat_map(|(_, votes)| &votes.values);
        let has_times = values().any(|stored| stored.received_at != StoredValue::NEVER);
        let rows = rows.iter().flat_map(|&(row, votes)| votes.values.iter().map(move |_| row));
        Self {
            rows: rows.collect(),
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
    pub(super) fn new(rows: &[(u32, &Votes)]) -> Self {
        let decided = rows.iter().filter(|(_, votes)| votes.decision.is_some());
        let decisions = || rows.iter().filter_map(|(_, votes)| votes.decision);
        let reduced_since =
            |decision: Decision| decision.reduced_since.unwrap_or(StoredValue::NEVER);
        Self {
            rows: decided.map(|&(row, _)| row).collect(),
            values: decisions().map(|decision| decision.value.unwrap_or(f64::NAN)).collect(),
            fleets: decisions().map(|decision| decision.fleet).collect(),
            reduced_since: decisions().map(reduced_since).collect(),
            is_doubtful: decisions().map(|decision| u8::from(decision.is_doubtful)).collect(),
            times: decisions()
                .map(|decision| decision.time.unwrap_or(StoredValue::NEVER))
                .collect(),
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
        let times = self.times.into_vec();

        for (place, row) in self.rows.into_vec().into_iter().enumerate() {
            votes.entry(row as usize).or_default().decision = Some(Decision {
                value: Some(values[place]).filter(|value| !value.is_nan()),
                time: times.get(place).copied().filter(|time| *time != StoredValue::NEVER),
                fleet: fleets[place],
                reduced_since: Some(reduced_since[place])
                    .filter(|time| *time != StoredValue::NEVER),
                is_doubtful: is_doubtful[place] != 0,
            });
        }
        Ok(())
    }
}
