//! Variables with which tests make a real server panic and shorten its alert timers. They are
//! compiled in only in debug builds.

use std::sync::Arc;
use std::time::Duration;

use weir_policy::ids::{SessionId, SystemVersion};
use weir_runtime::environment::FaultInjector;

pub(crate) fn alert_interval() -> Option<Duration> {
    number("WEIR_TEST_ALERT_INTERVAL_MS").map(Duration::from_millis)
}

pub(crate) fn fault_injector() -> Option<Arc<dyn FaultInjector>> {
    number("WEIR_TEST_PANIC_AT_VERSION")
        .map(|version| Arc::new(PanicAt(SystemVersion(version))) as _)
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().filter(|_| cfg!(debug_assertions))?.parse().ok()
}

/// Makes a worker panic when it publishes a state of this version.
#[derive(Debug)]
struct PanicAt(SystemVersion);

impl FaultInjector for PanicAt {
    fn observe_state(&self, _: SessionId, version: SystemVersion, _: &[f64]) {
        assert!(version != self.0, "injected worker failure");
    }
}
