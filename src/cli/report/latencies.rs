//! The latencies of a report, as data for its page and as tables for a terminal.

use std::time::Duration;

use serde::Serialize;
use weir_telemetry::{LatencyClock, LatencyLog, LatencySummary, Verdict};

use crate::cli::text::{format_count, format_duration, table};

#[derive(Debug, Serialize)]
pub(crate) struct Latencies {
    /// What the objectives are compared with: the clients' times, or else those inside the servers.
    judged: Vec<LatencySummary>,
    /// The times inside the servers, unless those are `judged`.
    breakdown: Vec<LatencySummary>,
    is_server_only: bool,
    /// Where and by which clock the times in `judged` were taken.
    source: String,
}

impl Latencies {
    pub(crate) fn new(log: &LatencyLog) -> Self {
        let is_server_only = log.client.is_empty();
        let clock = match Vec::from_iter(&log.clocks)[..] {
            [] => "",
            [LatencyClock::Simulated] => ", in simulated time",
            [LatencyClock::Real] => ", in real time",
            _ => ", in a mix of simulated and real time",
        };

        let mut breakdown = Vec::from(log.server.summarize());
        let (judged, source) = if is_server_only {
            let source = format!(
                "Latency inside the servers only{clock}. It omits outages, retries and queues before \
                 a session, so clients may miss an objective that is met here."
            );
            (std::mem::take(&mut breakdown), source)
        } else {
            let source = format!(
                "Latency as the clients see it, from when each request was due{clock}. A failed or \
                 unfinished request counts as 10 s or more."
            );
            (log.client.summarize().into(), source)
        };
        breakdown.retain(|summary| summary.measured.is_some());
        Self { judged, breakdown, is_server_only, source }
    }

    /// Formats a table that compares the five operations with their objectives, and the breakdown.
    pub(crate) fn to_text(&self) -> String {
        let header =
            ["", "count", "median", "p99", "slowest", "target", "maximum", "within maximum", "SLA"];
        let mut judged = table(header);
        for summary in &self.judged {
            judged.add_row(times(summary).into_iter().chain(verdicts(summary)));
        }
        let text = format!("{}\n{}\n", self.source, judged.trim_fmt());
        if self.breakdown.is_empty() {
            return text;
        }

        let mut breakdown = table(header.into_iter().take(5));
        breakdown.add_rows(self.breakdown.iter().map(times));
        format!("{text}\nInside the servers:\n{}\n", breakdown.trim_fmt())
    }
}

fn times(summary: &LatencySummary) -> Vec<String> {
    let title = summary.title.to_owned();
    let Some(measured) = &summary.measured else { return vec![title, "none".to_owned()] };

    let time = |microseconds: f64| format_duration(Duration::from_secs_f64(microseconds / 1e6));
    let count = format_count(measured.count as usize);
    vec![title, count, time(measured.median), time(measured.p99), time(measured.slowest)]
}

fn verdicts(summary: &LatencySummary) -> Vec<String> {
    let Some(measured) = &summary.measured else { return vec![] };
    let word = |verdict| match verdict {
        Verdict::Met => "met",
        Verdict::Missed => "MISSED",
        Verdict::NotEnoughSamples => "not enough samples",
    };

    // Round down, so that a missed objective never appears to be reached.
    let within = (measured.percent_within_maximum * 100.0).floor() / 100.0;
    vec![
        format!("{} ms {}", summary.target / 1e3, word(measured.target)),
        format!("{} ms {}", summary.maximum / 1e3, word(measured.maximum)),
        format!("{within} %"),
        format!("{} % {}", summary.sla_percent, word(measured.sla)),
    ]
}
