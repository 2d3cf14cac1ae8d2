//! The start of a run's simulated machines, with their store and network.

use std::sync::Arc;

use weir_policy::durability::Durability;
use weir_policy::formats::FORMATS;
use weir_policy::ids::NodeId;
use weir_runtime::config::NodeConfig;
use weir_runtime::entropy::Entropy;
use weir_runtime::environment::{Environment, FaultInjector};
use weir_runtime::recorder::Recorder;
use weir_runtime::stopwatch::WorkCost;

use super::Simulation;
use crate::cluster::cpu::Cpu;
use crate::cluster::injector::PlannedInjector;
use crate::cluster::machine::{Machine, MachineParts};
use crate::cluster::network::Network;
use crate::cluster::store::Store;
use crate::cluster::version::PREVIOUS_VERSION;
use crate::scenario::Scenario;

impl Simulation {
    /// Starts one machine per node, in index order, and schedules its accidental faults.
    pub(super) fn start_machines(&self) -> Vec<Machine> {
        let Self { scenario, seed, bug, trace, .. } = self;
        let store = scenario.node.store.map(|plan| {
            let clock = self.clock();
            let rng = Entropy::seeded(*seed, NodeId::default()).stream("disk");
            Store::new(clock, rng, plan, scenario.nodes, *bug)
        });
        let latency = scenario.link.between_nodes.0;
        let network = Network::new(self.clock(), trace.clone(), scenario.nodes, latency);

        let machines: Vec<Machine> = (0..scenario.nodes)
            .map(|node| self.start_machine(NodeId(node), store.as_ref(), &network))
            .collect();

        for (node, machine) in (0..).zip(&machines) {
            let faults = scenario.faults.iter().filter(|fault| {
                fault.node() == node && !fault.kind.is_byzantine() && !fault.kind.is_of_clients()
            });
            // The faults of the store do not wait for a node that is down.
            let (of_store, of_node) = faults.cloned().partition(|fault| fault.kind.needs_store());
            for faults in [of_node, of_store] {
                let machine = machine.clone();
                actix_rt::spawn(async move { machine.run_faults(faults).await });
            }
        }
        machines
    }

    fn start_machine(&self, node: NodeId, store: Option<&Store>, network: &Network) -> Machine {
        let Self { scenario, bug, trace, .. } = self;
        let injector = Arc::new(PlannedInjector::new(node, trace.clone(), *bug, store.cloned()));
        let environment = self.environment(node, &injector);
        Machine::start(MachineParts {
            config: config(scenario),
            environment,
            cpu: Cpu::new(self.clock(), scenario.node.cores, scenario.node.cpu_costs),
            trace: trace.clone(),
            ledger: self.ledger.clone(),
            store: store.cloned(),
            network: network.clone(),
            validators: self.validators.clone(),
            injector,
            is_single_node: scenario.nodes == 1,
        })
    }

    fn environment(&self, node: NodeId, injector: &Arc<PlannedInjector>) -> Environment {
        let clock = self.clock();
        let picoseconds_per_nonzero = self.scenario.node.picoseconds_per_nonzero;
        Environment {
            links: None,
            node,
            entropy: Entropy::seeded(self.seed, node),
            recorder: Recorder::new(node, clock.clone(), Arc::new(self.trace.clone())),
            clock,
            work_cost: WorkCost::Charged { picoseconds_per_nonzero },
            cpu: None,
            keys: None,
            fault_injector: Some(Arc::clone(injector) as Arc<dyn FaultInjector>),
        }
    }
}

fn config(scenario: &Scenario) -> NodeConfig {
    let durability =
        scenario.node.store.map_or(Durability::Sync, |store| Durability::from(store.durability));
    NodeConfig {
        workers: scenario.node.worker_count(),
        heavy_workers: scenario.node.heavy_worker_count(),
        stall_timeout: scenario.node.stall_timeout.0,
        heartbeat_interval: scenario.node.heartbeat_interval.0,
        ended_session_retention: scenario.node.retention.0,
        max_session_duration: scenario.node.max_session_duration.0,
        session_idle_timeout: scenario.node.idle_timeout.0,
        max_memory_bytes: scenario.node.memory_limit,
        max_running_sessions: scenario.node.max_sessions,
        max_streams: scenario.node.max_sessions,
        durability,
        formats: if scenario.previous_version { PREVIOUS_VERSION } else { FORMATS },
        ..NodeConfig::for_cores(2)
    }
}
