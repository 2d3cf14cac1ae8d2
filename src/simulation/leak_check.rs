//! Deletes all sessions at the end of a world, and looks for what nodes and store hold all the same.

use std::time::Duration;

use crate::policy::invariants::Invariant;
use crate::runtime::clock::Clock;
use crate::simulation::findings::CheckFailure;
use crate::simulation::machine::Machine;

/// How long a node may need to let go of sessions that are gone.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Deletes what there is, and tells what is held all the same.
pub async fn check_for_leaks(machines: &[Machine], clock: &Clock) -> Option<CheckFailure> {
    let started = clock.now();
    let mut detail = String::new();
    while clock.now().since(started) < RELEASE_TIMEOUT {
        let mut node_leak = None;
        for machine in machines {
            node_leak = node_leak.or(delete_all_and_find_leak(machine).await);
        }
        let stored = machines.first().map_or(0, Machine::stored_session_count);
        detail = match node_leak {
            None if stored == 0 => return None,
            None => format!("{stored} sessions are kept"),
            Some(leak) => leak,
        };
        clock.sleep(POLL_INTERVAL).await;
    }
    Some((Invariant::NoLeaks, detail))
}

/// What a node holds when it has deleted its sessions.
async fn delete_all_and_find_leak(machine: &Machine) -> Option<String> {
    let process = machine.process().await;
    let delete_all = async {
        let listing = process.node.list(usize::MAX).await;
        for status in listing.map_or(vec![], |listing| listing.sessions) {
            // It may have gone by itself.
            let _ = process.node.delete(status.session_id).await;
        }
        process.node.health().await
    };
    let Some(Ok(status)) = machine.call(&process, delete_all).await else {
        return Some(format!("{} does not answer", machine.name()));
    };
    let (running, used_mb) = (status.running_sessions, status.memory_usage_mb);
    let has_leak = running > 0 || used_mb > 0.0;
    has_leak.then(|| format!("{} has {running} sessions and holds {used_mb} MB", machine.name()))
}
