//! The effect of each kind of fault on a machine, and the reboot that follows a crash or restart.

use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::Duration;

use weir_policy::ids::NodeId;
use weir_runtime::traced_message::Label;

use super::{FaultStats, Inner, Machine, Process};
use crate::cluster::store::{Damage, Store};
use crate::cluster::version::{CURRENT_VERSION, PREVIOUS_VERSION};
use crate::scenario::duration::ScenarioDuration;
use crate::scenario::faults::{CLOCK_SKEW_MICROS, FaultKind, FaultPlan, SLOW_COMMIT_DELAY};
use crate::trace::details::Activity;
use crate::trace::frame_format::counted;
use crate::trace::phase::Phase;

/// Delay before a rebooted simulated node tries again to restore its sessions from the store after
/// a failure.
const RESTART_DELAY: Duration = Duration::from_millis(100);

/// Time after an injected fault ends during which a simulated node still counts as unhealthy, and
/// is exempt from latency checks.
const RECOVERY_MARGIN: Duration = Duration::from_millis(500);

impl Machine {
    /// Injects `faults` in order, each at its scheduled time. A crash, restart or power loss delays
    /// later faults until the node is running again.
    pub(crate) async fn run_faults(&self, faults: Vec<FaultPlan>) {
        for fault in faults {
            let now = self.clock().now().since(Default::default());
            self.clock().sleep(fault.at.0.saturating_sub(now)).await;
            self.inject(fault).await;
        }
    }

    async fn inject(&self, fault: FaultPlan) {
        let kind = fault.kind;
        let peer = fault.peer.map(NodeId);
        let duration = fault.duration.0;
        let node = self.0.environment.node;
        let clock = self.clock().clone();
        if kind.needs_store() && !self.inject_store_fault(kind, duration) {
            return;
        }

        self.0.injected.borrow_mut().push(fault.clone());
        self.trace_fault(fault);
        self.count_fault(kind, self.current_phases());
        self.mark_unhealthy_for(duration);
        if let Some(store) = &self.0.store {
            store.record_fault(kind, node, duration);
        }

        let Inner { link, network, injector, .. } = &*self.0;
        match kind {
            FaultKind::Crash => self.crash(duration).await,
            FaultKind::Restart => self.restart(duration).await,
            FaultKind::Upgrade => {
                self.0.formats.set(CURRENT_VERSION);
                self.restart(duration).await;
            }
            FaultKind::Downgrade => {
                self.0.formats.set(PREVIOUS_VERSION);
                self.restart(duration).await;
            }
            FaultKind::Freeze => {
                let until = Some(clock.now().after(duration));
                self.0.frozen_until.set(until.max(self.0.frozen_until.get()));
            }
            FaultKind::SlowNode => injector.slow_down_for(clock.now(), duration),
            FaultKind::WorkerPanic => injector.fail_worker(),
            FaultKind::QueueFull => injector.fill_queues_for(clock.now(), duration),
            FaultKind::ClockAhead => self.skew_clock(CLOCK_SKEW_MICROS, duration),
            FaultKind::ClockBehind => self.skew_clock(-CLOCK_SKEW_MICROS, duration),

            FaultKind::Partition => link.cut_for(duration),
            FaultKind::OneWayPartition => link.drop_replies_for(duration),
            FaultKind::SlowLink => link.slow_down_for(duration),
            FaultKind::PowerLoss => {
                network.cut(node, None, duration);
                self.crash(duration).await;
            }
            FaultKind::Cut => network.cut(node, peer, duration),
            FaultKind::OneWayCut => network.cut_one_way(node, peer, duration),
            FaultKind::LostReplies => network.drop_replies(node, peer, duration),
            FaultKind::SlowPeer => network.slow_down(node, duration),

            _ if kind.needs_store() => {}
            _ => unreachable!("the injector does not handle {}", kind.as_str()),
        }
        // A node that has gone down recovers only now.
        self.mark_unhealthy_for(duration);
    }

    /// Injects a fault of the store. Returns `false` if there is no store or no record to damage, or
    /// if the store is partitioned already.
    fn inject_store_fault(&self, kind: FaultKind, duration: Duration) -> bool {
        let Some(store) = &self.0.store else { return false };
        let node = self.0.environment.node;
        match kind {
            FaultKind::StoreDown => store.fail_for(node, duration),
            FaultKind::StoreHangs => store.hang_for(node, duration),
            FaultKind::LeaseDown => store.fail_leases_for(node, duration),
            FaultKind::StoreSlow => store.slow_down_for(node, duration, SLOW_COMMIT_DELAY),
            FaultKind::StoreFull => store.fill_for(duration),
            FaultKind::ReplicasStall => store.stall_replicas(duration),
            FaultKind::StoreLosesAll => store.lose_all(),
            FaultKind::StoreFailsOver => {
                if !store.fail_over() {
                    return false;
                }
                store.disconnect_for(node, duration);
            }
            FaultKind::PrimaryFails => return store.fail_over(),
            FaultKind::ZoneCut => return self.cut_zone(store, duration),
            FaultKind::BitFlip => return store.damage(Damage::BitFlip),
            FaultKind::TornRecord => return store.damage(Damage::Truncation),
            _ => return false,
        }
        true
    }

    fn trace_fault(&self, fault: FaultPlan) {
        let kind = fault.kind.as_str();
        let duration = fault.duration.0;
        let node_suffix =
            if self.0.is_single_node { String::new() } else { format!(" on {}", self.name()) };
        let peer_suffix = match fault.peer {
            Some(peer) => format!(" toward {}", NodeId(peer)),
            None => String::new(),
        };
        let duration_suffix = if duration.is_zero() {
            String::new()
        } else {
            format!(" for {}", ScenarioDuration(duration))
        };

        let now = self.clock().now();
        let message = format!("{kind}{node_suffix}{peer_suffix}{duration_suffix}");
        self.0.trace.log(now, "fault", message);

        let label = Label::new("fault").detail(format!("{kind}{peer_suffix}"));
        let label = label.values(duration_suffix.trim());
        let node = self.0.environment.node;
        self.0.trace.log_activity(now, node, Activity::Fault(Box::new(fault)), label);
    }

    /// Returns what the sessions of this machine are doing.
    pub(crate) fn current_phases(&self) -> BTreeSet<Phase> {
        self.0.phases.lock().unwrap_or_else(PoisonError::into_inner).current()
    }

    /// Adds a fault that has met sessions in `current_phases` to this machine's statistics.
    pub(crate) fn count_fault(&self, kind: FaultKind, current_phases: BTreeSet<Phase>) {
        let mut stats = self.0.fault_stats.borrow_mut();
        let FaultStats { count, phases } = stats.entry(kind).or_default();
        *count += 1;
        for phase in current_phases {
            *phases.entry(phase).or_default() += 1;
        }
    }

    /// Exempts the simulated machine from latency checks for a fault's `duration` plus a recovery
    /// margin.
    fn mark_unhealthy_for(&self, duration: Duration) {
        // With a shared store, recovery may have to wait for other nodes' leases to expire.
        let lease = self.0.store.as_ref().and_then(Store::lease).unwrap_or_default();
        let until = self.clock().now().after(duration + RECOVERY_MARGIN + 3 * lease);
        self.0.healthy_from.set(until.max(self.0.healthy_from.get()));
    }

    /// Cuts off this machine and the primary of `store`. Returns `false` during another partition.
    fn cut_zone(&self, store: &Store, duration: Duration) -> bool {
        let node = self.0.environment.node;
        let Some(detection_time) = store.isolate_primary(node) else { return false };

        if store.waits_for_replicas() {
            self.0.network.cut(node, None, duration);
        } else {
            // The node holds a lease of the former primary, and may serve old states until it expires.
            let isolation = duration + store.lease().unwrap_or_default();
            self.0.network.cut(node, None, isolation);
            self.0.link.cut_for(isolation);
        }

        let clock = self.clock().clone();
        let store = store.clone();
        actix_rt::spawn(async move {
            clock.sleep(detection_time.min(duration)).await;
            if detection_time < duration {
                store.replace_isolated_primary();
                clock.sleep(duration - detection_time).await;
            }
            store.heal();
        });
        true
    }

    fn skew_clock(&self, microseconds: i64, duration: Duration) {
        let clock = self.clock().clone();
        clock.set_skew(microseconds);
        actix_rt::spawn(async move {
            clock.sleep(duration).await;
            clock.set_skew(0);
        });
    }

    async fn crash(&self, duration: Duration) {
        let Some(process) = self.0.running.replace(None) else { return };
        self.kill(process);
        self.reboot(duration).await;
    }

    fn kill(&self, process: Process) {
        process.is_alive.store(false, Ordering::Relaxed);
        process.cpu.cancel_work();
        if let Some(store) = &self.0.store {
            store.unmount(self.0.environment.node);
        }
        // Stop the crashed process, whose work no longer matters.
        actix_rt::spawn(async move { process.node.drain().await });
    }

    async fn restart(&self, duration: Duration) {
        let process = self.process().await;
        process.is_draining.set(true);
        process.node.drain().await;
        process.is_alive.store(false, Ordering::Relaxed);
        self.0.running.replace(None);
        self.reboot(duration).await;
    }

    /// Installs the current version, as an operator would, if the store refuses the installed one. Returns
    /// whether it does.
    fn upgrade_if_refused(&self) -> bool {
        let node = self.0.environment.node;
        let required = self.0.store.as_ref().map_or(0, |store| store.required_format(node));
        let is_refused = required > self.0.formats.get().newest;
        if is_refused {
            let message = "refused by the store, and upgraded".to_owned();
            self.0.trace.log(self.clock().now(), &self.name(), message);
            self.0.formats.set(CURRENT_VERSION);
        }
        is_refused
    }

    async fn reboot(&self, delay: Duration) {
        self.0.ledger.record_exit(self.0.environment.node, self.clock().now());
        self.0.network.detach(self.0.environment.node);
        self.clock().sleep(delay).await;
        self.upgrade_if_refused();
        let mut process = self.boot();
        let restored = loop {
            match process.node.restore().await {
                Ok(restored) => break restored,
                // Retry until startup succeeds, as a service manager would.
                Err(_) => self.clock().sleep(RESTART_DELAY).await,
            }
            if self.upgrade_if_refused() {
                self.kill(process);
                self.0.network.detach(self.0.environment.node);
                process = self.boot();
            }
        };
        let message = format!(
            "restarted with {}, {} unreadable",
            counted(restored.restored as u64, "session", "sessions"),
            restored.failed.len()
        );
        self.0.trace.log(self.clock().now(), &self.name(), message);
        self.0.trace.log_note(self.clock().now(), || (process.party(), Label::new("restarted")));
        // Like a real server, refuse connections until the sessions are restored.
        process.listen(self);
        self.0.running.replace(Some(process));
    }
}
