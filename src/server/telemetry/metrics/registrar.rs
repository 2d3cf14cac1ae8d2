//! Creates and registers metrics, and collects their descriptions for the manual.

use prometheus::core::Collector;
use prometheus::{
    Counter, Gauge, GaugeVec, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec,
    Opts, Registry,
};

use super::process::ProcessCollector;
use crate::latency::BUCKETS;

/// The description of one metric.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetricInfo {
    pub name: String,
    /// `counter`, `gauge` or `histogram`.
    pub kind: &'static str,
    pub labels: Vec<String>,
    pub help: String,
}

#[derive(Default)]
pub(crate) struct Registrar {
    pub registry: Registry,
    pub reference: Vec<MetricInfo>,
}

impl Registrar {
    pub(crate) fn counter(&mut self, name: &str, help: &str) -> IntCounter {
        self.add("counter", IntCounter::new(name, help))
    }

    pub(crate) fn seconds_counter(&mut self, name: &str, help: &str) -> Counter {
        self.add("counter", Counter::new(name, help))
    }

    /// Creates a counter with one label. The series for `values` exist from the start, because
    /// `rate` and `increase` miss the first increment of a series that appears later.
    pub(crate) fn counter_by<'v>(
        &mut self,
        (name, label): (&str, &str),
        values: impl IntoIterator<Item = &'v str>,
        help: &str,
    ) -> IntCounterVec {
        let counters = self.counters(name, &[label], help);
        for value in values {
            drop(counters.with_label_values(&[value]));
        }
        counters
    }

    pub(crate) fn counters(&mut self, name: &str, labels: &[&str], help: &str) -> IntCounterVec {
        self.add("counter", IntCounterVec::new(Opts::new(name, help), labels))
    }

    pub(crate) fn gauge(&mut self, name: &str, help: &str) -> Gauge {
        self.add("gauge", Gauge::new(name, help))
    }

    pub(crate) fn gauges(&mut self, name: &str, labels: &[&str], help: &str) -> GaugeVec {
        self.add("gauge", GaugeVec::new(Opts::new(name, help), labels))
    }

    pub(crate) fn histogram(&mut self, name: &str, help: &str) -> Histogram {
        self.add("histogram", Histogram::with_opts(histogram_options(name, help)))
    }

    pub(crate) fn histogram_by(&mut self, (name, label): (&str, &str), help: &str) -> HistogramVec {
        self.add("histogram", HistogramVec::new(histogram_options(name, help), &[label]))
    }

    /// Adds the `weir_process_*` metrics.
    pub(crate) fn add_process_metrics(&mut self) {
        self.registry.register(Box::new(ProcessCollector)).expect("metric names are unique");
    }

    fn add<M: Collector + Clone + 'static>(
        &mut self,
        kind: &'static str,
        metric: prometheus::Result<M>,
    ) -> M {
        let metric = metric.expect("metric and label names are valid");
        self.reference.extend(metric.desc().into_iter().map(|desc| MetricInfo {
            name: desc.fq_name.clone(),
            kind,
            labels: desc.variable_labels.clone(),
            help: desc.help.clone(),
        }));
        self.registry.register(Box::new(metric.clone())).expect("metric names are unique");
        metric
    }
}

fn histogram_options(name: &str, help: &str) -> HistogramOpts {
    HistogramOpts::new(name, help).buckets(BUCKETS.to_vec())
}
