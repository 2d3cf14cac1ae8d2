//! What each kind of fault does to a machine, and how its node comes back.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Inner, Machine, Strikes};
use crate::ids::NodeId;
use crate::simulation::duration::ScenarioDuration;
use crate::simulation::faults::{CLOCK_ERROR, FaultKind, NodeFault, SLOW_COMMIT};
use crate::simulation::store::{Damage, Store};

/// How soon a node that does not start is started again.
const BETWEEN_STARTS: Duration = Duration::from_millis(100);

/// How long what a fault has held up may take to be made up for.
const AFTERMATH: Duration = Duration::from_millis(500);

impl Machine {
    /// Has all of these strike, each when it is time.
    pub async fn suffer(&self, faults: Vec<NodeFault>) {
        for fault in faults {
            let now = self.clock().now().since(Default::default());
            self.clock().sleep(fault.at.0.saturating_sub(now)).await;
            self.strike(fault).await;
        }
    }

    async fn strike(&self, fault: NodeFault) {
        let NodeFault { kind, peer, duration, .. } = fault;
        let peer = peer.map(NodeId);
        let (clock, lasts) = (self.clock().clone(), duration.0);
        let whom = if self.0.is_alone { String::new() } else { format!(" of {}", self.name()) };
        let length = match lasts.is_zero() {
            true => String::new(),
            false => format!(" for {}", ScenarioDuration(lasts)),
        };
        let towards = peer.map_or(String::new(), |peer| format!(" towards {peer}"));
        let what = format!("{}{whom}{towards}{length}", kind.as_str());
        self.0.trace.note(clock.now(), "fault", what);
        self.0.trace.chronicle(|chronicle| chronicle.strike(kind.as_str(), clock.now(), lasts));
        let Inner { link, network, mishaps, store, phases, .. } = &*self.0;
        let node = self.0.environment.node;
        let present = phases.lock().unwrap_or_else(PoisonError::into_inner).present();
        self.ail_for(lasts);
        match (kind, store) {
            (FaultKind::Crash, _) => self.crash(lasts).await,
            (FaultKind::Restart, _) => self.restart(lasts).await,
            (FaultKind::Freeze, _) => {
                let until = Some(clock.now().after(lasts));
                self.0.frozen_until.set(until.max(self.0.frozen_until.get()));
            }
            (FaultKind::SlowNode, _) => mishaps.slow_down_for(clock.now(), lasts),
            (FaultKind::WorkerPanic, _) => {
                mishaps.fail_worker();
                store.iter().for_each(|store| store.note_worker_failure(node));
            }
            (FaultKind::QueueFull, _) => mishaps.fill_queues_for(clock.now(), lasts),
            (FaultKind::ClockAhead, _) => self.misset_clock(CLOCK_ERROR, lasts),
            (FaultKind::ClockBehind, _) => self.misset_clock(-CLOCK_ERROR, lasts),
            (FaultKind::Partition, _) => link.cut_for(lasts),
            (FaultKind::OneWayPartition, _) => link.lose_answers_for(lasts),
            (FaultKind::SlowLink, _) => link.slow_down_for(lasts),
            (FaultKind::PowerLoss, _) => {
                network.cut(node, None, lasts);
                self.crash(lasts).await;
            }
            (FaultKind::Cut, _) => network.cut(node, peer, lasts),
            (FaultKind::OneWayCut, _) => network.cut_one_way(node, peer, lasts),
            (FaultKind::LostReplies, _) => network.lose_answers(node, peer, lasts),
            (FaultKind::SlowPeer, _) => network.slow_down(node, lasts),
            (FaultKind::StoreDown, Some(store)) => store.fail_for(node, lasts),
            (FaultKind::StoreSlow, Some(store)) => store.slow_down_for(node, lasts, SLOW_COMMIT),
            (FaultKind::StoreLosesLatest, Some(store)) => store.lose_latest(),
            (FaultKind::StoreLosesAll, Some(store)) => store.lose_all(),
            (FaultKind::BitFlip, Some(store)) if store.damage(Damage::Bit) => {}
            (FaultKind::TornRecord, Some(store)) if store.damage(Damage::End) => {}
            // Nothing is kept that could fail.
            (kind, _) if kind.is_of_store() => return,
            (kind, _) => unreachable!("{} needs no store", kind.as_str()),
        }
        self.ail_for(lasts);
        let mut struck = self.0.struck.borrow_mut();
        let Strikes { times, phases } = struck.entry(kind).or_default();
        *times += 1;
        present.into_iter().for_each(|phase| *phases.entry(phase).or_default() += 1);
    }

    /// It may take so long, and a while more, until all is well again.
    fn ail_for(&self, lasts: Duration) {
        // Where nodes share a store, some wait for the leases of others.
        let lease = self.0.store.as_ref().and_then(Store::lease).unwrap_or_default();
        let over = self.clock().now().after(lasts + AFTERMATH + 3 * lease);
        self.0.is_calm_from.set(over.max(self.0.is_calm_from.get()));
    }

    fn misset_clock(&self, microseconds: i64, lasts: Duration) {
        let clock = self.clock().clone();
        clock.set_wall_error(microseconds);
        actix_rt::spawn(async move {
            clock.sleep(lasts).await;
            clock.set_wall_error(0);
        });
    }

    async fn crash(&self, lasts: Duration) {
        let Some(process) = self.0.running.replace(None) else { return };
        process.is_alive.store(false, Ordering::Relaxed);
        self.0.store.iter().for_each(|store| store.unmount(self.0.environment.node));
        // The dead need not work on.
        actix_rt::spawn(async move { process.node.drain().await });
        self.come_back(lasts).await;
    }

    async fn restart(&self, lasts: Duration) {
        let process = self.process().await;
        process.is_draining.set(true);
        process.node.drain().await;
        process.is_alive.store(false, Ordering::Relaxed);
        self.0.running.replace(None);
        self.come_back(lasts).await;
    }

    async fn come_back(&self, after: Duration) {
        self.0.network.unplug(self.0.environment.node);
        self.clock().sleep(after).await;
        let process = self.boot();
        let restored = loop {
            match process.node.restore().await {
                Ok(restored) => break restored,
                // A service is started until it starts.
                Err(_) => self.clock().sleep(BETWEEN_STARTS).await,
            }
        };
        let told = format!(
            "is back with {} sessions, {} expired, {} unreadable",
            restored.restored,
            restored.expired,
            restored.failed.len()
        );
        self.0.trace.note(self.clock().now(), &self.name(), told);
        // A server, too, refuses connections until it has restored its sessions.
        process.listen(self);
        self.0.running.replace(Some(process));
    }
}
