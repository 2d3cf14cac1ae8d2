//! Lists and streams of a session's alarms. A stream repeats a query that waits for the next alarm, so it
//! follows the session through evictions and failovers, and a slow subscriber only falls behind in the log.

use std::future::pending;
use std::time::Duration;

use weir_policy::formats::Feature;
use weir_policy::ids::{FrameSequence, SessionId};
use weir_protocol::alarms::AlarmList;
use weir_protocol::problem::Problem;
use weir_protocol::stream::frame::{FrameBody, StreamError};
use weir_session::error::NodeError;
use weir_session::query::{AlarmWait, AlarmsQuery};
use weir_stream::frame_channel::{ClientSocket, FrameReceiver};

use crate::Node;
use crate::api::forwarder::Forwarder;

/// Maximum number of alarms in one frame.
const ALARMS_PER_FRAME: usize = 100;

/// Time after which a stream repeats its query, in case that waits at a node that has lost the session.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay before a stream repeats a query that has failed.
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl Node {
    /// Returns a session's alarms. After `timeout`, it returns those that there are. The caller must
    /// already be authorized to read the session.
    ///
    /// # Errors
    /// [`NodeError::NotLive`], [`NodeError::UnknownAlarm`], [`NodeError::UpgradeIncomplete`], or any
    /// error of [`query`](Self::query).
    pub async fn alarms(
        &self,
        session: SessionId,
        query: AlarmsQuery,
        timeout: Duration,
    ) -> Result<AlarmList, NodeError> {
        // From now on a client relies on the IDs, so no node that would drop the log may own the session.
        self.use_feature(Feature::Alarms).await.map_err(|error| self.redact(error))?;
        let read = async {
            if query.wait == AlarmWait::Check {
                // The updates of its feeds are earlier updates too.
                Box::pin(self.catch_up(session)).await?;
            }
            self.query(session, query).await
        };
        match self.inner.environment.clock.timeout(timeout, read).await {
            Some(list) => list,
            None => self.query(session, AlarmsQuery { wait: AlarmWait::Nothing, ..query }).await,
        }
    }

    /// Adds `alarms` frames to the `frames` of a subscription, if the subscriber has asked for those
    /// `after` an ID. `from` is the first frame that it has requested.
    ///
    /// # Errors
    /// Any error of [`alarms`](Self::alarms).
    pub async fn add_alarms(
        &self,
        frames: FrameReceiver,
        session: SessionId,
        after: Option<u64>,
        from: Option<FrameSequence>,
        socket: &ClientSocket,
    ) -> Result<FrameReceiver, NodeError> {
        let Some(after) = after else { return Ok(frames) };
        let trial = AlarmsQuery { after, limit: 0, wait: AlarmWait::Nothing };
        Box::pin(self.alarms(session, trial, QUERY_TIMEOUT)).await?;

        let (forwarder, with_alarms) = self.forwarder(session, from, socket).await?;
        // Within a stream, the `restored` frame reports lost updates.
        let node = self.at_least(None);
        let insert = async move |stream: &Forwarder| node.send_alarms(stream, session, after).await;
        actix_rt::spawn(forwarder.run(frames, |_| {}, insert));
        Ok(with_alarms)
    }

    /// Sends the alarms `after` an ID, as fast as the socket takes them. Never returns.
    async fn send_alarms(&self, stream: &Forwarder, session: SessionId, mut after: u64) {
        let clock = &self.inner.environment.clock;
        let mut version = Default::default();
        loop {
            stream.drained().await;
            let query = AlarmsQuery { after, limit: ALARMS_PER_FRAME, wait: AlarmWait::Alarm };
            match clock.timeout(QUERY_TIMEOUT, self.query(session, query)).await {
                Some(Ok(list)) => {
                    after += list.missed + list.alarms.len() as u64;
                    version = list.alarms.last().map_or(version, |last| last.system_version);
                    stream.send(version, FrameBody::Alarms(list));
                }
                // The store has lost alarms that it had acknowledged.
                Some(Err(error @ NodeError::UnknownAlarm { .. })) => {
                    let Problem { kind, detail, hint, .. } = error.into();
                    stream.send(
                        version,
                        FrameBody::Error { problem: StreamError { kind, detail, hint } },
                    );
                    return pending().await;
                }
                // The session is moving or busy. If it is gone, the stream ends.
                Some(Err(_)) => clock.sleep(RETRY_DELAY).await,
                None => {}
            }
        }
    }
}
