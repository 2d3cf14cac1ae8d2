//! The standard Prometheus metrics of a process, with the prefix `weir_`.
//!
//! The `prometheus` crate has a collector for them, but it needs a second library that reads
//! `/proc`, which is slow to compile.

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Counter, Gauge};
use sysinfo::{Process, ProcessRefreshKind, ProcessesToUpdate, System, get_current_pid};

/// Reads the metrics from the operating system at each scrape, and omits those that it lacks.
pub(crate) struct ProcessCollector;

/// A gauge's name, its help text, and the function that reads its value.
type ProcessGauge = (&'static str, &'static str, fn(&Process) -> Option<u64>);

const GAUGES: [ProcessGauge; 6] = [
    ("weir_process_resident_memory_bytes", "Resident memory size in bytes.", |process| {
        Some(process.memory())
    }),
    ("weir_process_virtual_memory_bytes", "Virtual memory size in bytes.", |process| {
        Some(process.virtual_memory())
    }),
    ("weir_process_open_fds", "Number of open file descriptors.", |process| {
        process.open_files().map(|count| count as u64)
    }),
    ("weir_process_max_fds", "Maximum number of open file descriptors.", |process| {
        process.open_files_limit().map(|limit| limit as u64)
    }),
    ("weir_process_threads", "Number of threads.", |process| {
        // The tasks exclude the main thread.
        process.tasks().map(|tasks| tasks.len() as u64 + 1)
    }),
    ("weir_process_start_time_seconds", "Start time since the Unix epoch in seconds.", |process| {
        Some(process.start_time())
    }),
];

impl Collector for ProcessCollector {
    fn desc(&self) -> Vec<&Desc> {
        Vec::new()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        read_metrics().unwrap_or_default()
    }
}

fn read_metrics() -> Option<Vec<MetricFamily>> {
    let pid = get_current_pid().ok()?;
    let mut system = System::new().ok()?;
    let fields = ProcessRefreshKind::nothing().with_cpu().with_memory().with_tasks();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, fields);
    let process = system.process(pid)?;

    let help = "Total user and system CPU time in seconds.";
    let cpu_time = Counter::new("weir_process_cpu_seconds_total", help).expect("the name is valid");
    cpu_time.inc_by(process.accumulated_cpu_time() as f64 / 1e3);
    let mut families = cpu_time.collect();

    for (name, help, read) in GAUGES {
        if let Some(value) = read(process) {
            let gauge = Gauge::new(name, help).expect("the name is valid");
            gauge.set(value as f64);
            families.extend(gauge.collect());
        }
    }
    Some(families)
}
