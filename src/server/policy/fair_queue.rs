//! Fair scheduling of long jobs between tenants.
//!
//! A job cannot be interrupted, so ordering alone would let one tenant occupy every worker for as
//! long as its jobs take. The last idle worker is therefore reserved for tenants that have no job
//! running.

use std::collections::VecDeque;

use crate::access::Tenant;
use crate::turn_queue::TurnQueue;

/// Jobs that wait for a worker. The tenant with the fewest running jobs goes first, tenants with
/// equally many take turns, and each tenant's jobs wait in a [`TurnQueue`].
#[derive(Debug)]
pub struct FairQueue<Job> {
    /// The tenants with waiting or running jobs, in the order of their turns.
    tenants: VecDeque<TenantJobs<Job>>,
}

#[derive(Debug)]
struct TenantJobs<Job> {
    tenant: Tenant,
    waiting: TurnQueue<Job>,
    running: usize,
}

impl<Job> Default for FairQueue<Job> {
    fn default() -> Self {
        Self { tenants: VecDeque::new() }
    }
}

impl<Job> FairQueue<Job> {
    /// Returns the number of jobs that have not started.
    pub fn waiting(&self) -> usize {
        self.tenants.iter().map(|jobs| jobs.waiting.len()).sum()
    }

    pub fn push(&mut self, tenant: Tenant, job: Job) {
        let index =
            self.tenants.iter().position(|jobs| jobs.tenant == tenant).unwrap_or_else(|| {
                self.tenants.push_back(TenantJobs {
                    tenant,
                    waiting: TurnQueue::default(),
                    running: 0,
                });
                self.tenants.len() - 1
            });
        self.tenants[index].waiting.push(job);
    }

    /// Moves a job ahead of the others of its tenant.
    pub fn expedite(&mut self, is_match: impl Fn(&Job) -> bool) {
        for jobs in &mut self.tenants {
            jobs.waiting.expedite(&is_match);
        }
    }

    /// Takes the next job that may start on one of `idle_workers`. It counts as running until
    /// [`finish`](Self::finish) is called. O(tenants).
    pub fn start(&mut self, idle_workers: usize) -> Option<(Tenant, Job)> {
        let candidates = self.tenants.iter_mut().filter(|jobs| !jobs.waiting.is_empty());
        let jobs = candidates.min_by_key(|jobs| jobs.running)?;
        let reserved_workers = usize::from(jobs.running > 0);
        if idle_workers <= reserved_workers {
            return None;
        }
        jobs.running += 1;
        Some((jobs.tenant.clone(), jobs.waiting.pop()?))
    }

    /// Records that a job of `tenant` has finished, which ends the tenant's turn.
    pub fn finish(&mut self, tenant: &Tenant) {
        let index = self.tenants.iter().position(|jobs| jobs.tenant == *tenant);
        let Some(mut jobs) = index.and_then(|index| self.tenants.remove(index)) else { return };
        jobs.running -= 1;
        if jobs.running > 0 || !jobs.waiting.is_empty() {
            self.tenants.push_back(jobs);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a queue of `jobs`, each of which belongs to the tenant named by its first letter.
    fn queue(jobs: &[&'static str]) -> FairQueue<&'static str> {
        let mut queue = FairQueue::default();
        for job in jobs {
            queue.push(Tenant::new(&job[..1]), *job);
        }
        queue
    }

    fn start(queue: &mut FairQueue<&'static str>, idle_workers: usize) -> Option<&'static str> {
        queue.start(idle_workers).map(|(_, job)| job)
    }

    #[test]
    fn last_worker_is_reserved_for_a_tenant_without_running_jobs() {
        let mut queue = queue(&["a1", "a2", "a3"]);
        assert_eq!([3, 2, 1].map(|idle| start(&mut queue, idle)), [Some("a1"), Some("a2"), None]);
        queue.push(Tenant::new("b"), "b1");
        assert_eq!([0, 1].map(|idle| start(&mut queue, idle)), [None, Some("b1")]);
        assert_eq!(queue.waiting(), 1);
    }

    #[test]
    fn tenants_take_turns_regardless_of_their_backlog() {
        let mut queue = queue(&["a1", "a2", "a3", "b1", "b2", "c1"]);
        let order = std::iter::from_fn(|| {
            let (tenant, job) = queue.start(1)?;
            queue.finish(&tenant);
            Some(job)
        });
        assert_eq!(Vec::from_iter(order), ["a1", "b1", "c1", "a2", "b2", "a3"]);
        assert!(queue.tenants.is_empty());
    }
}
