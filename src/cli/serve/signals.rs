//! What stops a server or a cluster: a signal, or the exit of its parent process.

use std::io;
use std::mem::MaybeUninit;
use std::os::unix::process::parent_id;
use std::process::ExitCode;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use weir_runtime::clock::Clock;
use weir_runtime::tasks::race;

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

/// The signals that start a graceful shutdown.
pub(crate) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
    /// `None` if the process was started with SIGHUP ignored, as by `nohup`.
    hangup: Option<Signal>,
    /// How often SIGTERM or SIGINT has been received.
    requests: u32,
}

impl StopSignals {
    /// Installs the process's signal handlers.
    pub(crate) fn install() -> Result<Self, ExitCode> {
        Self::try_install().map_err(|error| {
            errln!(
                "weir: cannot install the signal handlers: {error}; check that the sandbox allows \
                 signal handling"
            );
            ExitCode::FAILURE
        })
    }

    fn try_install() -> io::Result<Self> {
        // With SIGXFSZ handled, exceeding the file size limit fails the write instead of killing
        // the process.
        let _ = signal(SignalKind::from_raw(libc::SIGXFSZ));

        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: (!is_hangup_ignored()).then(|| signal(SignalKind::hangup())).transpose()?,
            requests: 0,
        })
    }

    /// Waits for the next SIGTERM, SIGINT or SIGHUP.
    pub(crate) async fn receive(&mut self) {
        let Self { terminate, interrupt, hangup, requests } = self;
        let request = async {
            race(terminate.recv(), interrupt.recv()).await;
            *requests += 1;
        };
        match hangup {
            Some(hangup) => race(request, async { _ = hangup.recv().await }).await,
            None => request.await,
        }
    }

    /// Waits for the second SIGTERM or SIGINT, with which the user cuts a shutdown short.
    ///
    /// SIGHUP does not count. A closed terminal sends it twice, through the shell and the kernel, and
    /// systemd sends it together with SIGTERM at a logout.
    pub(crate) async fn receive_second(&mut self) {
        while self.requests < 2 {
            self.receive().await;
        }
    }
}

fn is_hangup_ignored() -> bool {
    let mut action = MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: Without a new action, `sigaction` only writes the current one to `action`. If it fails,
    // the zeros remain, which are a valid value too.
    let action = unsafe {
        libc::sigaction(libc::SIGHUP, std::ptr::null(), action.as_mut_ptr());
        action.assume_init()
    };
    action.sa_sigaction == libc::SIG_IGN
}
