//! The requirements on a session that has a script.

use serde_json::Value;
use weir_policy::ids::{FeedName, SessionName};

use super::{ClientPlan, SessionPlan};
use crate::scenario::duration::ScenarioDuration;
use crate::scenario::error::ScenarioError;
use crate::scenario::script_plan::{Action, ScriptStep};

const MAX_STEPS: usize = 1_000;
const MAX_MESSAGE_BYTES: usize = 4_096;

impl SessionPlan {
    pub(crate) fn validate_script(
        &self,
        time_limit: ScenarioDuration,
    ) -> Result<(), ScenarioError> {
        match self.unmet_script_requirement(time_limit) {
            Some(requirement) => {
                Err(ScenarioError::Script { session: self.name.clone(), requirement })
            }
            None => Ok(()),
        }
    }

    fn unmet_script_requirement(&self, time_limit: ScenarioDuration) -> Option<&'static str> {
        let Some((first, rest)) = self.script.split_first() else {
            return self.unmet_requirement_without_script();
        };

        let creates = |step: &ScriptStep| matches!(step.action, Action::Solve | Action::Open);
        let has_client =
            self.costs.is_some() || self.agents.is_some() || self.client != ClientPlan::default();
        let name = SessionName::new(&self.name).filter(|name| name.as_internal_id().is_none());

        if has_client || self.users > 1 {
            Some("`script` replaces `client`, `costs`, `agents` and `users`; remove them")
        } else if name.is_none() {
            Some("the `name` of a session with a `script` must be a session ID")
        } else if self.feed.as_deref().is_some_and(|feed| FeedName::new(feed).is_none()) {
            Some("`feed` must consist of letters, digits, `_`, `-` and `.`")
        } else if self.script.len() > MAX_STEPS {
            Some("`script` may have at most 1,000 steps")
        } else if !creates(first) || rest.iter().any(creates) {
            Some("the first step of `script`, and no other, must be `open` or `solve`")
        } else if !self.script.is_sorted_by_key(|step| step.at) {
            Some("the steps of `script` must be ordered by `at`")
        } else if self.script.iter().any(|step| step.at >= time_limit) {
            Some("every step of `script` must come before the `time_limit`")
        } else {
            self.script.iter().find_map(|step| step.unmet_requirement(self))
        }
    }

    fn unmet_requirement_without_script(&self) -> Option<&'static str> {
        let is_sender = (self.costs.is_some() && !self.is_network()) || self.reuse.is_some();
        if self.feed.is_some() {
            Some("`feed` requires a `script`")
        } else if (self.named || self.persistent) && !is_sender {
            Some(
                "`named` and `persistent` require a `script`, `reuse`, or `costs` without a network",
            )
        } else if self.named && SessionName::new(&self.name).is_none() {
            Some("`named` requires a `name` that is a valid session name")
        } else {
            None
        }
    }
}

impl ScriptStep {
    fn unmet_requirement(&self, session: &SessionPlan) -> Option<&'static str> {
        let text = self.message.clone().map(|message| Value::Object(message).to_string());
        match (self.action, text) {
            (Action::Send, Some(text))
                if text.len() > MAX_MESSAGE_BYTES || text.contains("solve_request") =>
            {
                Some("a `message` may have at most 4,096 bytes, and cannot be a `solve_request`")
            }
            (Action::Send, Some(_)) => None,
            (Action::Send, None) | (_, Some(_)) => {
                Some("the action `send`, and no other, requires a `message`")
            }
            (Action::Publish, None) if session.feed.is_none() => {
                Some("the action `publish` requires the session's `feed`")
            }
            (_, None) => None,
        }
    }
}
