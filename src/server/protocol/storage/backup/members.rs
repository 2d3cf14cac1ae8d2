//! The membership of a session in a backup.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_policy::reports::membership::{AgentState, Member, Membership};
use weir_policy::reports::rhythm::Rhythm;

use crate::status::whole_milliseconds;
use crate::values::timestamp::Timestamp;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BackupMember {
    name: String,
    state: AgentState,
    since: i64,
    last_heard: i64,
    reports: u64,
    confidence: f64,
    network_latency: Option<f64>,
    time_to_live_ms: Option<u64>,
    /// The interval in microseconds, and the number of pauses.
    #[serde(skip_serializing_if = "Option::is_none")]
    rhythm: Option<(u64, u8)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    silent_since: Option<i64>,
}

pub(crate) fn encode_members(membership: &Membership) -> Vec<BackupMember> {
    let members = membership.iter().map(|(name, member)| BackupMember {
        name: name.clone(),
        state: member.state,
        since: member.since,
        last_heard: member.last_heard,
        reports: member.reports,
        confidence: member.confidence,
        network_latency: member.network_latency,
        time_to_live_ms: member.time_to_live.map(whole_milliseconds),
        rhythm: (member.rhythm != Rhythm::default())
            .then_some((member.rhythm.interval.as_micros() as u64, member.rhythm.pauses)),
        silent_since: member.silent_since,
    });
    members.collect()
}

/// Returns the membership. An agent `with_values` that is not among `members` becomes
/// an active member, last heard at `last_activity`.
pub(crate) fn decode_members<'a>(
    members: Vec<BackupMember>,
    with_values: impl Iterator<Item = &'a String>,
    last_activity: Timestamp,
) -> Membership {
    let unlisted = Member::new(AgentState::Active, last_activity.unix_microseconds);
    let with_values = with_values.map(|name| (name.clone(), unlisted));

    let listed = members.into_iter().map(|listed| {
        let member = Member {
            state: listed.state,
            since: listed.since,
            last_heard: listed.last_heard,
            reports: listed.reports,
            confidence: listed.confidence,
            network_latency: listed.network_latency,
            time_to_live: listed.time_to_live_ms.map(Duration::from_millis),
            rhythm: listed.rhythm.map_or_else(Rhythm::default, |(interval, pauses)| Rhythm {
                interval: Duration::from_micros(interval),
                pauses,
            }),
            silent_since: listed.silent_since,
        };
        (listed.name, member)
    });
    with_values.chain(listed).collect()
}
