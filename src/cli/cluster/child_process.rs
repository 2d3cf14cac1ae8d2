//! A node or the Redis of `weir cluster`.

use std::io::{self, BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use weir_runtime::clock::Clock;

/// How often a child process is checked.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A child process that is killed on drop.
pub(super) struct ChildProcess {
    pub name: String,
    child: Child,
}

impl ChildProcess {
    /// Starts `command` in a process group of its own. Otherwise Ctrl-C or a closed terminal would
    /// stop Redis at the same time as the nodes, which still write to it.
    pub(super) fn spawn(name: &str, command: &mut Command) -> io::Result<Self> {
        Ok(Self { name: name.to_owned(), child: command.process_group(0).spawn()? })
    }

    pub(super) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Waits for the first line of a piped standard output. Returns `None` if there is none.
    pub(super) fn first_line(&mut self) -> Option<String> {
        BufReader::new(self.child.stdout.as_mut()?).lines().next()?.ok()
    }

    /// Returns `None` while the process is running.
    pub(super) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Asks the process to shut down, and waits until it has.
    pub(super) async fn stop(&mut self) {
        if self.exit_status().is_none() {
            // The user may have suspended a node to try a failover.
            for signal in [Signal::TERM, Signal::CONT] {
                let _ = kill_process(Pid::from_child(&self.child), signal);
            }
        }
        while self.exit_status().is_none() {
            Clock::system().sleep(POLL_INTERVAL).await;
        }
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // Both fail harmlessly if the child has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
