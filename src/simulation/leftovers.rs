//! Deletes all sessions at the end of a world, and looks for what nodes and store hold all the same.

use std::time::Duration;

use crate::policy::invariants::Invariant;
use crate::runtime::clock::Clock;
use crate::simulation::findings::Fault;
use crate::simulation::machine::Machine;

/// How long a node may need to let go of sessions that are gone.
const LETTING_GO: Duration = Duration::from_secs(60);

const BETWEEN_LOOKS: Duration = Duration::from_millis(5);

/// Deletes what there is, and tells what is held all the same.
pub async fn let_go(machines: &[Machine], clock: &Clock) -> Option<Fault> {
    let started = clock.now();
    let mut left = String::new();
    while clock.now().since(started) < LETTING_GO {
        let mut holds = None;
        for machine in machines {
            holds = holds.or(held_by(machine).await);
        }
        let kept = machines.first().map_or(0, Machine::sessions_kept);
        left = match holds {
            None if kept == 0 => return None,
            None => format!("{kept} sessions are kept"),
            Some(held) => held,
        };
        clock.sleep(BETWEEN_LOOKS).await;
    }
    Some((Invariant::NothingIsLeftBehind, left))
}

/// What a node holds when it has deleted its sessions.
async fn held_by(machine: &Machine) -> Option<String> {
    let process = machine.process().await;
    let deleting = async {
        let listing = process.node.list(usize::MAX).await;
        for status in listing.map_or(vec![], |listing| listing.sessions) {
            // It may have gone by itself.
            let _ = process.node.delete(status.session_id).await;
        }
        process.node.health().await
    };
    let Some(Ok(status)) = machine.ask(&process, deleting).await else {
        return Some(format!("{} does not answer", machine.name()));
    };
    let (running, held) = (status.running_sessions, status.memory_usage_mb);
    let holds = running > 0 || held > 0.0;
    holds.then(|| format!("{} has {running} sessions and holds {held} MB", machine.name()))
}
