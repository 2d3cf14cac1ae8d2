//! The CPU of a simulated machine: its cores, and the threads that compete for them.
//!
//! Work is served in the order of its arrival. It needs a core and, unless it is a worker's, a thread
//! of its kind. A worker gives up its core after each `TIME_SLICE`, so a long job delays others but
//! does not block them. Work of normal priority preempts workers of low priority: it does not wait for
//! them, and delays their next slices.

mod resource;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use weir_policy::scheduling::Priority;
use weir_runtime::clock::Clock;
use weir_runtime::config::NodeConfig;
use weir_runtime::environment::SimulatedCpu;
use weir_runtime::moment::Moment;

pub use self::resource::Load;
pub(crate) use self::resource::{Period, Resource};
use crate::scenario::cpu_costs::CpuCosts;
use crate::scenario::duration::ScenarioDuration;

const TIME_SLICE: Duration = Duration::from_millis(1);

/// One process's access to the CPU of its machine. Clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Cpu {
    clock: Clock,
    costs: CpuCosts,
    resources: Arc<Mutex<Resources>>,
    /// A crashed process keeps running, but takes no time from its successor.
    is_alive: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Resources {
    cores: Resource,
    /// The same cores, without the work of low priority.
    preempting: Resource,
    event_loops: Resource,
    store_thread: Resource,
}

#[derive(Debug, Clone, Copy)]
enum Thread {
    EventLoop,
    Store,
    /// The node's own queue limits the number of workers.
    Worker(Priority),
}

/// The load of each resource during a period. For the resources of a node, it is that of the busiest
/// node.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Utilization {
    pub cores: Load,
    pub event_loops: Load,
    pub store_thread: Load,
    /// Present if the nodes share a store.
    pub shared_store: Option<Load>,
}

impl Utilization {
    pub(crate) fn new<'c>(
        cpus: impl Iterator<Item = &'c Cpu>,
        shared_store: Option<Load>,
        period: &Period,
    ) -> Self {
        let mut highest = Self { shared_store, ..Self::default() };
        for cpu in cpus {
            let Resources { cores, event_loops, store_thread, .. } = &*cpu.resources();
            highest.cores = highest.cores.max(cores.load(period));
            highest.event_loops = highest.event_loops.max(event_loops.load(period));
            highest.store_thread = highest.store_thread.max(store_thread.load(period));
        }
        highest
    }
}

impl Cpu {
    /// Creates an idle CPU, with as many event loops as a server with `cores` has by default.
    pub(crate) fn new(clock: Clock, cores: u16, costs: CpuCosts) -> Self {
        let resources = Resources {
            cores: Resource::new(cores),
            preempting: Resource::new(cores),
            event_loops: Resource::new(NodeConfig::for_cores(cores.into()).event_loops),
            store_thread: Resource::new(1),
        };
        let resources = Arc::new(Mutex::new(resources));
        Self { clock, costs, resources, is_alive: Arc::new(AtomicBool::new(true)) }
    }

    /// Returns the same CPU for a process that exists while `is_alive` is set.
    pub(crate) fn for_process(&self, is_alive: &Arc<AtomicBool>) -> Self {
        Self { is_alive: Arc::clone(is_alive), ..self.clone() }
    }

    /// Drops the work that a crashed process has left.
    pub(crate) fn cancel_work(&self) {
        let Resources { cores, preempting, event_loops, store_thread } = &mut *self.resources();
        for resource in [cores, preempting, event_loops, store_thread] {
            resource.cancel(self.clock.now());
        }
    }

    /// Returns the time that `count` steps of this `cost` take.
    fn time_of(&self, count: usize, cost: ScenarioDuration) -> Duration {
        cost.0.mul_f64(self.costs.factor * count as f64)
    }

    pub(crate) async fn serve_request(&self) {
        self.run(Thread::EventLoop, self.time_of(1, self.costs.request)).await;
    }

    /// Reads `count` updates, for a number of different `sessions`, from the socket of a stream.
    pub(crate) async fn read_updates(&self, count: usize, sessions: usize) {
        let parsing = self.time_of(count, self.costs.streamed_update);
        let dispatching = self.time_of(sessions, self.costs.update_batch);
        self.call_socket(parsing + dispatching).await;
    }

    /// Writes the acknowledgements that are ready to the socket of a stream.
    pub(crate) async fn write_acknowledgements(&self) {
        self.call_socket(Duration::ZERO).await;
    }

    /// Writes `count` frames to the socket of a subscriber.
    pub(crate) async fn write_frames(&self, count: usize) {
        self.call_socket(self.time_of(count, self.costs.frame)).await;
    }

    /// Reads or writes a socket, and spends `processing` on the data.
    async fn call_socket(&self, processing: Duration) {
        self.run(Thread::EventLoop, self.time_of(1, self.costs.socket_call) + processing).await;
    }

    /// Schedules a commit of `count` records on the store thread, and returns when it has been sent.
    pub(crate) fn send_commit(&self, count: usize) -> Moment {
        self.reserve(Thread::Store, self.time_of(count, self.costs.store_write))
    }

    /// Returns the CPU time that a shared store needs for a commit of `count` records.
    pub(crate) fn shared_store_time(&self, count: usize) -> Duration {
        self.time_of(count, self.costs.shared_store_write)
    }

    async fn run(&self, thread: Thread, time: Duration) {
        let end = self.reserve(thread, time);
        self.clock.sleep(end.since(self.clock.now())).await;
    }

    /// Schedules `time` of work without interruption, and returns when it ends.
    fn reserve(&self, thread: Thread, time: Duration) -> Moment {
        let now = self.clock.now();
        if time.is_zero() || !self.is_alive.load(Ordering::Relaxed) {
            return now.after(time);
        }

        let Resources { cores, preempting, event_loops, store_thread } = &mut *self.resources();
        let threads = match thread {
            Thread::EventLoop => Some(event_loops),
            Thread::Store => Some(store_thread),
            Thread::Worker(Priority::Normal) => None,
            Thread::Worker(Priority::Low) => return cores.reserve(now, time),
        };

        let ready = threads.as_ref().map_or(now, |threads| threads.first_free(now));
        let start = preempting.first_free(ready);
        if let Some(threads) = threads {
            threads.reserve(start, time);
        }
        cores.reserve(start, time);
        preempting.reserve(start, time)
    }

    fn resources(&self) -> MutexGuard<'_, Resources> {
        self.resources.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SimulatedCpu for Cpu {
    fn run_inline(&self, time: Duration) -> Duration {
        self.reserve(Thread::EventLoop, time).since(self.clock.now())
    }

    fn run_on_worker(&self, priority: Priority, time: Duration) -> BoxFuture<'static, ()> {
        let cpu = self.clone();
        let running = async move {
            cpu.run(Thread::EventLoop, cpu.time_of(1, cpu.costs.handoff)).await;

            let mut remaining = cpu.time_of(1, cpu.costs.worker_job) + time;
            while !remaining.is_zero() {
                let slice = remaining.min(TIME_SLICE);
                cpu.run(Thread::Worker(priority), slice).await;
                remaining -= slice;
            }
        };
        running.boxed()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::{join, join_all};
    use weir_protocol::values::timestamp::Timestamp;
    use weir_runtime::timeline::Timeline;

    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    /// Returns the virtual time that `work` takes on a CPU on which only a request has a cost, of 1 ms.
    fn time_on(cores: u16, work: impl AsyncFnOnce(Cpu)) -> Duration {
        let timeline = Timeline::default();
        let clock = Clock::simulated(&timeline, Timestamp { unix_microseconds: 0 });
        let costs = CpuCosts {
            request: ScenarioDuration(MILLISECOND),
            handoff: ScenarioDuration::default(),
            worker_job: ScenarioDuration::default(),
            ..CpuCosts::default()
        };

        timeline.runtime().unwrap().block_on(work(Cpu::new(clock, cores, costs)));
        timeline.now().since(Moment::default())
    }

    #[test]
    fn workers_share_the_cores() {
        for (cores, expected) in [(1, 80), (2, 40), (8, 10), (16, 10)] {
            let elapsed = time_on(cores, async |cpu| {
                join_all((0..8).map(|_| cpu.run_on_worker(Priority::Low, 10 * MILLISECOND))).await;
            });
            assert_eq!(elapsed, expected * MILLISECOND, "{cores} cores");
        }
    }

    #[test]
    fn requests_use_one_event_loop_for_every_two_cores() {
        for (cores, expected) in [(1, 8), (2, 8), (4, 4), (8, 2)] {
            let elapsed = time_on(cores, async |cpu| {
                join_all((0..8).map(|_| cpu.serve_request())).await;
            });
            assert_eq!(elapsed, expected * MILLISECOND, "{cores} cores");
        }
    }

    #[test]
    fn long_job_delays_a_request_by_one_time_slice_unless_it_is_preempted() {
        for (priority, delay) in [(Priority::Normal, TIME_SLICE), (Priority::Low, Duration::ZERO)] {
            let elapsed = time_on(1, async |cpu| {
                let request = async {
                    cpu.serve_request().await;
                    assert_eq!(cpu.clock.now().since(Moment::default()), delay + MILLISECOND);
                };
                join(cpu.run_on_worker(priority, 100 * MILLISECOND), request).await;
            });
            assert_eq!(elapsed, 101 * MILLISECOND);
        }
    }

    #[test]
    fn backlog_of_an_event_loop_leaves_the_other_core_to_workers() {
        let elapsed = time_on(2, async |cpu| {
            let requests = join_all((0..10).map(|_| cpu.serve_request()));
            join(requests, cpu.run_on_worker(Priority::Low, 10 * MILLISECOND)).await;
        });
        assert_eq!(elapsed, 10 * MILLISECOND);
    }

    #[test]
    fn crashed_process_takes_no_time_from_its_successor() {
        let elapsed = time_on(1, async |cpu| {
            let is_alive = Arc::new(AtomicBool::new(true));
            let crashed = cpu.for_process(&is_alive);
            crashed.run_inline(Duration::from_secs(1));

            is_alive.store(false, Ordering::Relaxed);
            crashed.cancel_work();
            join(crashed.serve_request(), cpu.serve_request()).await;
        });
        assert_eq!(elapsed, MILLISECOND);
    }
}
