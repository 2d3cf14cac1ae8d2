//! What stops the server: a signal, or the exit of its parent process.

use std::os::unix::process::parent_id;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::select;
use tokio::signal::unix::{Signal, SignalKind, signal};
use weir_runtime::clock::Clock;

/// How often `--parent` is checked, which bounds how long the server outlives its parent.
const PARENT_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Completes once `parent` is no longer the parent of this process. Never completes for `None`.
pub(super) async fn wait_for_parent_exit(parent: Option<u32>) {
    let Some(parent) = parent else { return std::future::pending().await };
    let clock = Clock::system();
    while parent_id() == parent {
        clock.sleep(PARENT_CHECK_INTERVAL).await;
    }
}

/// The signals that stop the server.
pub(super) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    /// Installs the process's signal handlers.
    pub(super) fn install() -> Result<Self, ExitCode> {
        let terminate = signal(SignalKind::terminate());
        let interrupt = signal(SignalKind::interrupt());
        let (Ok(terminate), Ok(interrupt)) = (terminate, interrupt) else {
            errln!(
                "weir: cannot install the SIGTERM and SIGINT handlers; check that the sandbox \
                 allows signal handling"
            );
            return Err(ExitCode::FAILURE);
        };

        // With SIGXFSZ handled, exceeding the file size limit fails the write instead of killing
        // the process.
        let _ = signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()));
        Ok(Self { terminate, interrupt })
    }

    pub(super) async fn receive(&mut self) {
        next_signal(&mut self.terminate, &mut self.interrupt).await;
    }
}

/// Waits for the next SIGTERM or SIGINT.
pub(crate) async fn next_signal(terminate: &mut Signal, interrupt: &mut Signal) {
    let terminate = pin!(terminate.recv());
    let interrupt = pin!(interrupt.recv());
    select(terminate, interrupt).await;
}
