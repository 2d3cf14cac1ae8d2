//! Reads of a session's alarms. None waits for a worker.

use std::mem::take;

use tokio::sync::oneshot;
use weir_policy::ids::SystemVersion;
use weir_protocol::alarms::{Alarm, AlarmList, MAX_LISTED_ALARMS};

use super::{Progress, SessionAlarms};
use crate::effect::Effect;
use crate::error::NodeError;
use crate::query::{
    AlarmWait, AlarmsQuery, QueryReply, QueryResult, Since, StateChanges, StateChangesQuery,
};
use crate::state::State;

/// Maximum number of readers that wait for the alarms of one session. Each stream of alarms has one.
pub const MAX_ALARM_READERS: usize = 4_096;

/// A watch reserves memory for a whole page, so a small one lets it catch up while memory is short.
const CHANGES_PER_PAGE: usize = 100;

pub(super) struct AlarmReader {
    query: AlarmsQuery,
    /// The session's version when the query arrived.
    version: SystemVersion,
    reply_to: oneshot::Sender<QueryReply>,
}

impl AlarmReader {
    fn is_ready(&self, Progress { last_id, checked_version }: Progress) -> bool {
        let AlarmsQuery { after, limit, wait } = self.query;
        // An ID that the session has never issued is an error, which must not wait.
        let Some(available) = last_id.checked_sub(after) else { return true };
        match wait {
            AlarmWait::Nothing => true,
            AlarmWait::Check => checked_version >= Some(self.version) || available > limit as u64,
            AlarmWait::Alarm => available > 0,
        }
    }
}

impl SessionAlarms {
    pub(crate) fn has_readers(&self) -> bool {
        self.readers.iter().any(|reader| !reader.reply_to.is_closed())
    }

    fn list(&self, AlarmsQuery { after, limit, .. }: AlarmsQuery) -> QueryReply {
        let Progress { last_id, checked_version } = self.confirmed;
        if after > last_id {
            return Err(NodeError::UnknownAlarm { after, last_id });
        }
        let confirmed = self.log.after(after).take_while(|alarm| alarm.id <= last_id);
        Ok(QueryResult::Alarms(Box::new(AlarmList {
            alarms: confirmed.take(limit.min(MAX_LISTED_ALARMS)).cloned().collect(),
            missed: self.log.dropped().min(last_id).saturating_sub(after),
            last_id,
            checked_version,
        })))
    }

    /// Returns one page of the changes of state that a watch has yet to report. O(alarms).
    pub(crate) fn state_changes(&self, query: StateChangesQuery) -> StateChanges {
        let is_new = |alarm: &Alarm| match (alarm.sequence, query.since) {
            (None, _) => false,
            (Some(_), Since::Version(version)) => alarm.system_version > version,
            (Some(sequence), Since::Frame(from)) => sequence.next() >= from,
        };
        let is_wanted = |alarm: &Alarm| {
            alarm.new_state().is_some() && is_new(alarm) && alarm.system_version < query.before
        };

        let wanted = self.log.after(query.page).filter(|alarm| is_wanted(alarm));
        let alarms = Vec::from_iter(wanted.take(CHANGES_PER_PAGE).cloned());
        let is_oldest_new = self.log.recent().front().is_some_and(|oldest| is_new(oldest));
        StateChanges {
            is_incomplete: self.log.dropped() > query.page && is_oldest_new,
            next_page: alarms.get(CHANGES_PER_PAGE - 1).map(|last| last.id),
            alarms,
        }
    }
}

impl State {
    /// Serves a read of alarms now if possible, and otherwise queues it.
    pub(in crate::state) fn on_alarm_read(
        &mut self,
        query: AlarmsQuery,
        reply_to: oneshot::Sender<QueryReply>,
    ) {
        self.record_activity();
        let reader = AlarmReader { query, version: self.published.system_version, reply_to };
        if let Some(reply) = self.alarm_reply(&reader) {
            return self.effects.push(Effect::ReplyToQuery(reader.reply_to, reply));
        }

        let readers = &mut self.alarms.readers;
        if readers.len() >= MAX_ALARM_READERS {
            readers.retain(|reader| !reader.reply_to.is_closed());
        }
        if readers.len() >= MAX_ALARM_READERS {
            let error = NodeError::TooManyReaders { waiting: readers.len() };
            return self.effects.push(Effect::ReplyToQuery(reader.reply_to, Err(error)));
        }
        readers.push(reader);
    }

    /// Returns the reply to `reader`, or `None` if it must wait.
    fn alarm_reply(&self, reader: &AlarmReader) -> Option<QueryReply> {
        if !self.stream.live {
            Some(Err(NodeError::NotLive))
        } else if self.is_evicted() {
            Some(Err(NodeError::Evicted))
        } else if reader.is_ready(self.alarms.confirmed) {
            Some(self.alarms.list(reader.query))
        } else if !self.has_ended() {
            None
        } else if reader.query.wait == AlarmWait::Check {
            Some(self.alarms.list(reader.query))
        } else {
            self.update_rejection().map(Err)
        }
    }

    /// Replies to every waiting reader that can now be served, which is all of them after the end.
    pub(in crate::state) fn serve_alarm_readers(&mut self) {
        for reader in take(&mut self.alarms.readers) {
            match self.alarm_reply(&reader) {
                Some(reply) => self.effects.push(Effect::ReplyToQuery(reader.reply_to, reply)),
                None if reader.reply_to.is_closed() => {}
                None => self.alarms.readers.push(reader),
            }
        }
    }
}
