//! The latencies of a run as its clients and its servers have measured them, and their log format.
//!
//! The format is that of the reference implementation's `HistogramLogWriter`
//! (<https://github.com/HdrHistogram/HdrHistogram>). A tag such as `client.cost_propagation` names the
//! side and the operation, and a comment says whether the times are simulated.

use std::collections::BTreeSet;
use std::time::Duration;

use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{
    IntervalLogIterator, IntervalLogWriterBuilder, LogEntry, Tag,
};
use weir_protocol::status::cluster::TimedOperation;

use crate::histograms::{HistogramError, LatencyHistograms};

/// The latencies of any number of runs.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LatencyLog {
    /// From the time at which each request was due. These decide whether an objective is met.
    pub client: LatencyHistograms,
    /// Inside the servers. These omit whatever happens before a request reaches its session.
    pub server: LatencyHistograms,
    /// The clocks from which the samples come, as far as they are known.
    pub clocks: BTreeSet<LatencyClock>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LatencyClock {
    Simulated,
    Real,
}

impl LatencyClock {
    fn comment(self) -> &'static str {
        match self {
            Self::Simulated => "[Clock: simulated]",
            Self::Real => "[Clock: real]",
        }
    }
}

impl LatencyLog {
    pub fn merge(&mut self, other: &Self) {
        self.client.merge(&other.client);
        self.server.merge(&other.server);
        self.clocks.extend(&other.clocks);
    }

    /// Returns an interval log with one interval of `duration` per side and operation.
    pub fn to_bytes(&self, duration: Duration) -> Vec<u8> {
        let mut builder = IntervalLogWriterBuilder::new();
        builder.add_comment("[Latencies of weir in nanoseconds; Interval_Max is in milliseconds]");
        for clock in &self.clocks {
            builder.add_comment(clock.comment());
        }

        let mut log = vec![];
        let mut serializer = V2DeflateSerializer::new();
        let writer = builder.with_max_value_divisor(1e6).begin_log_with(&mut log, &mut serializer);
        let mut writer = writer.expect("writing to memory cannot fail");
        for (side, histograms) in [("client", &self.client), ("server", &self.server)] {
            for (operation, histogram) in histograms.nonempty() {
                let tag = format!("{side}.{}", operation.as_str());
                let written =
                    writer.write_histogram(histogram, Duration::ZERO, duration, Tag::new(&tag));
                written.expect("writing to memory cannot fail");
            }
        }
        log
    }

    /// Adds the samples of an interval log, and returns the time at which its last interval ends.
    ///
    /// # Errors
    /// Fails at the first line that is invalid or belongs to no operation.
    pub fn merge_bytes(&mut self, log: &[u8]) -> Result<Duration, HistogramError> {
        let mut end = Duration::ZERO;
        for entry in IntervalLogIterator::new(log) {
            let LogEntry::Interval(interval) = entry.map_err(|_| HistogramError::Syntax)? else {
                continue;
            };
            let tag = interval.tag().map_or("", |tag| tag.as_str());
            let (histograms, operation) = self.find(tag).ok_or(HistogramError::UnknownTag)?;
            histograms.merge_encoded(operation, interval.encoded_histogram())?;
            end = end.max(interval.start_timestamp().saturating_add(interval.duration()));
        }

        // The library skips comments.
        let lines = log.split(|byte| *byte == b'\n');
        for comment in lines.filter_map(|line| line.trim_ascii_end().strip_prefix(b"#")) {
            let clocks = [LatencyClock::Simulated, LatencyClock::Real].into_iter();
            self.clocks.extend(clocks.filter(|clock| clock.comment().as_bytes() == comment));
        }
        Ok(end.min(Duration::from_secs(u32::MAX.into())))
    }

    fn find(&mut self, tag: &str) -> Option<(&mut LatencyHistograms, TimedOperation)> {
        // Earlier versions measured only inside the server, and named no side.
        let (side, name) = tag.split_once('.').unwrap_or(("server", tag));
        let operation = serde_json::from_value(name.into()).ok()?;
        match side {
            "client" => Some((&mut self.client, operation)),
            "server" => Some((&mut self.server, operation)),
            _ => None,
        }
    }
}
