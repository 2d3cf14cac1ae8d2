//! Checks that a node stays within its memory limit, and that the nodes and the store retain nothing
//! once all sessions are deleted.

use std::time::Duration;

use weir_policy::invariants::Invariant;
use weir_runtime::clock::Clock;

use crate::checks::findings::CheckFailure;
use crate::clients::pool::MachinePool;
use crate::cluster::machine::{Machine, Process};

/// Time that a node has to get back under its memory limit.
const MEMORY_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// Maximum time for a node to release the resources of deleted sessions.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Checks that a node's memory usage is within its limit, or returns there within the grace period.
/// Returns `None` if the node does not respond.
pub(crate) async fn check_memory(
    machines: &MachinePool,
    clock: &Clock,
    process: &Process,
) -> Option<Option<CheckFailure>> {
    let find_excess = async || {
        let status = machines.call(process, process.node.health()).await?.ok()?;
        let used = status.memory_usage_mb;
        let limit = status.memory_limit_mb;
        Some((used > limit).then(|| {
            let detail = format!("memory usage of {used} MB exceeds the limit of {limit} MB");
            (Invariant::MemoryIsBounded, detail)
        }))
    };

    if find_excess().await?.is_none() {
        return Some(None);
    }
    clock.sleep(MEMORY_GRACE_PERIOD).await;
    find_excess().await
}

/// Deletes all sessions, and returns a failure if any session or memory remains after the timeout.
pub(crate) async fn check_for_leaks(machines: &[Machine], clock: &Clock) -> Option<CheckFailure> {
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
            None => format!("{stored} sessions remain in the store"),
            Some(leak) => leak,
        };
        clock.sleep(POLL_INTERVAL).await;
    }
    Some((Invariant::NoLeaks, detail))
}

/// Deletes a node's sessions and describes what the node still holds, if anything.
async fn delete_all_and_find_leak(machine: &Machine) -> Option<String> {
    let process = machine.process().await;
    let delete_all = async {
        let listing = process.node.list(usize::MAX).await;
        for status in listing.map_or(vec![], |listing| listing.sessions) {
            // The session may have been removed in the meantime.
            let _ = process.node.delete(status.internal_id).await;
        }
        process.node.health().await
    };
    let Some(Ok(status)) = machine.call(&process, delete_all).await else {
        return Some(format!("{} does not respond", machine.name()));
    };
    let running = status.running_sessions;
    let used_mb = status.memory_usage_mb;
    let has_leak = running > 0 || used_mb > 0.0;
    has_leak
        .then(|| format!("{} still has {running} sessions and uses {used_mb} MB", machine.name()))
}
