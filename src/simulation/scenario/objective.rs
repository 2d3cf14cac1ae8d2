//! The service level objectives of a scenario: an availability, a latency percentile or a time to
//! recover, as its clients see them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_protocol::status::cluster::TimedOperation;
use weir_runtime::client_request::{self, ClientRequest};

use crate::scenario::duration::ScenarioDuration;
use crate::scenario::session_plan::is_user_of;

/// A service level that the clients must see. Set at least one of `availability`, `latency` and
/// `recovery`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Objective {
    /// The session whose requests count. Defaults to all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// Minimum percentage of the requests that must complete within a second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub availability: Option<f64>,
    /// Maximum latency of `operation` at `percentile`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency: Option<ScenarioDuration>,
    /// With `latency`: a percentage from 1 to 100, such as 99.9. Defaults to the SLA of `operation`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub percentile: Option<f64>,
    /// With `latency`: the kind of request. Defaults to `cost_propagation`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<ClientOperation>,
    /// Longest period in which the updates of a session may miss their maximum latency of 10 ms.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<ScenarioDuration>,
}

/// A request that simulated clients time, from when it was due and through all retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ClientOperation {
    /// Until a stream is open, also after a broken connection.
    InitialConnection,
    /// Until an update is acknowledged, and the subscriber has a solution that includes it.
    CostPropagation,
    /// Until the result of one of a storm's `verifications` has arrived.
    VerificationProbe,
    /// Until a fresh certificate has arrived. Requires `validators` and `costs`.
    SwarmConsensus,
}

impl From<ClientOperation> for TimedOperation {
    fn from(operation: ClientOperation) -> Self {
        match operation {
            ClientOperation::InitialConnection => Self::InitialConnection,
            ClientOperation::CostPropagation => Self::CostPropagation,
            ClientOperation::VerificationProbe => Self::VerificationProbe,
            ClientOperation::SwarmConsensus => Self::SwarmConsensus,
        }
    }
}

impl Objective {
    /// Returns what the objective lacks to be valid.
    pub(crate) fn unmet_requirement(&self) -> Option<&'static str> {
        let is_percentage = |value: &f64| (1.0..=100.0).contains(value);
        if self.availability.is_none() && self.latency.is_none() && self.recovery.is_none() {
            Some("`availability`, `latency` or `recovery`; add one")
        } else if self.latency.is_none() && (self.percentile.is_some() || self.operation.is_some())
        {
            Some("a `latency` for its `percentile` and `operation`, such as `latency: 10 ms`")
        } else if !self.availability.iter().chain(&self.percentile).all(is_percentage) {
            Some("an `availability` and a `percentile` in percent, from 1 to 100, such as 99.9")
        } else {
            None
        }
    }

    /// Describes each part of the objective that `requests` miss. A part without requests is missed.
    pub(crate) fn misses(&self, requests: &[ClientRequest]) -> Vec<String> {
        let is_selected = |request: &&ClientRequest| {
            self.session.as_ref().is_none_or(|name| is_user_of(&request.session, name))
        };
        let requests = Vec::from_iter(requests.iter().filter(is_selected));

        let misses = [
            self.availability.and_then(|least| check_availability(&requests, least)),
            self.latency.and_then(|limit| self.check_latency(&requests, limit)),
            self.recovery.and_then(|limit| check_recovery(&requests, limit)),
        ];
        let scope = self.session.as_ref().map_or(String::new(), |name| format!("session {name}: "));
        misses.into_iter().flatten().map(|miss| format!("{scope}{miss}")).collect()
    }

    fn check_latency(
        &self,
        requests: &[&ClientRequest],
        limit: ScenarioDuration,
    ) -> Option<String> {
        let operation = self.operation.map_or(TimedOperation::CostPropagation, Into::into);
        let percentile = self.percentile.unwrap_or(operation.sla_percent());
        let name = operation.title().to_lowercase();

        let selected = requests.iter().filter(|request| request.operation == operation);
        let mut latencies = Vec::from_iter(selected.map(|request| request.latency()));
        latencies.sort_unstable();

        let Some(found) = client_request::percentile(&latencies, percentile) else {
            return Some(format!(
                "no client has measured {name}; add such requests, or remove the objective"
            ));
        };
        (found > limit.0).then(|| {
            let found = ScenarioDuration(found).rounded_up();
            format!("p{percentile} of {name} is {found}, expected at most {limit}")
        })
    }
}

fn check_availability(requests: &[&ClientRequest], least: f64) -> Option<String> {
    let Some(found) = client_request::availability(requests.iter().copied()) else {
        return Some("no client has measured the availability".to_owned());
    };
    // Round down, so that a missed objective never appears to be reached.
    let rounded = (found * 100.0).floor() / 100.0;
    (found < least).then(|| format!("the availability is {rounded} %, expected at least {least} %"))
}

fn check_recovery(requests: &[&ClientRequest], limit: ScenarioDuration) -> Option<String> {
    if !requests.iter().any(|request| request.is_update()) {
        return Some("no client has sent an update, so no recovery was measured".to_owned());
    }

    let degradations = client_request::degradations(requests.iter().copied());
    let longest = client_request::longest(&degradations)?;
    let session = &longest.session;
    if longest.has_recovered {
        let found = longest.duration();
        (found > limit.0).then(|| {
            let found = ScenarioDuration(found).rounded_up();
            format!("the recovery of {session} took {found}, expected at most {limit}")
        })
    } else {
        Some(format!("{session} did not recover: its last update failed"))
    }
}
