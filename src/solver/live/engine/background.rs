//! Set-ups that leave the engine and come home: which one may go, and that only one is out at a time. Nobody else keeps
//! a record of it: engines are told what is [pending](Pending), and get what has changed since when it comes home.

use super::LiveEngine;
use super::set_up::{Parts, Pending, SetUp, SetUpJob, Task};
use crate::live::report::{EngineName, LiveEnd, LiveWork, SetUpKind};
use crate::live::system::since::Since;
use crate::live::update::Path;
use crate::types::outcome::Work;

impl LiveEngine {
    /// Whether the set-up that an engine [offers](Self::offers) can be made apart from it. Not while one
    /// is out, and not where it can only be made on the spot: it is a pass over a vector, or does not fit
    /// into the memory beside a snapshot.
    pub fn can_detach(&self, engine: EngineName) -> bool {
        let snapshot_bytes = self.live.snapshot_bytes();
        self.pending.is_none()
            && match engine {
                EngineName::Relaxation => {
                    self.proof.is_worth_a_search()
                        && self.proof.can_detach(&self.live, snapshot_bytes)
                }
                EngineName::Iteration if self.dominance_is_in_doubt() => {
                    self.proof.has_changed_since_search()
                        && self.proof.can_detach(&self.live, snapshot_bytes)
                }
                EngineName::FactorUpdate => {
                    let path = self.path.as_ref();
                    path.is_some_and(|path| path.can_detach(&self.live, snapshot_bytes))
                }
                EngineName::Iteration => {
                    let (class, aim) = (self.standing.class(), self.aim());
                    self.iteration.can_analyse_apart(&self.live, class, aim)
                        || self.iteration.can_detach(&self.live, &self.standing, aim)
                }
            }
    }

    /// Gives the set-up of an engine out, to be made apart from this one, which goes on: changes are
    /// followed, other engines work, and this one too where it can do without. None where it
    /// [cannot be](Self::can_detach). O(nnz + n).
    pub fn detach(&mut self, engine: EngineName) -> Option<SetUpJob> {
        if !self.can_detach(engine) {
            return None;
        }
        let (live, version, nonzeros) = (&self.live, self.version, self.live.matrix().nonzeros());
        let mut since = Since::snapshot_of(nonzeros);
        let (kind, task) = match engine {
            EngineName::FactorUpdate => {
                let task;
                (task, since) = self.path.as_mut()?.detach(nonzeros)?;
                (SetUpKind::FactorUpdate, Task::Path(task, live.snapshot(version)))
            }
            EngineName::Iteration if !self.dominance_is_in_doubt() => {
                match self.iteration.can_analyse_apart(live, self.standing.class(), self.aim()) {
                    true => {
                        let task = self.iteration.detach_analysis(live, version);
                        (SetUpKind::Analysis, Task::Analysis(task))
                    }
                    false => {
                        (SetUpKind::Method, Task::Method(self.iteration.detach(live, version)))
                    }
                }
            }
            EngineName::Relaxation | EngineName::Iteration => {
                (SetUpKind::Witness, Task::Witness(self.proof.detach(), live.snapshot(version)))
            }
        };
        self.pending = Some(Pending { engine, kind, version, since });
        Some(SetUpJob { engine, task, unwanted: self.unwanted.clone() })
    }

    /// Whether the system is settled and a search for a witness, made apart, may prove its bound.
    pub fn wants_certificate(&self) -> bool {
        self.is_settled() && self.tolerance.norm() > 0.0 && self.can_detach(EngineName::Relaxation)
    }

    /// Gives that search out, as [`detach`](Self::detach); none unless it is
    /// [wanted](Self::wants_certificate).
    pub fn detach_certificate(&mut self) -> Option<SetUpJob> {
        self.wants_certificate().then(|| self.detach(EngineName::Relaxation))?
    }

    /// Whose set-up is out.
    pub fn set_up_out(&self) -> Option<EngineName> {
        self.pending.as_ref().map(|pending| pending.engine)
    }

    /// Whether this is being set up elsewhere.
    pub(super) fn is_pending(&self, kind: SetUpKind) -> bool {
        self.pending.as_ref().is_some_and(|pending| pending.kind == kind)
    }

    /// Takes over what a job has made, for the system as it is now. What has changed since the snapshot is
    /// worked into a witness here (O(1) for each place, or one pass over `A`) and into a factor of the path
    /// when it works; a method's factor or preconditioner is taken as it is. Says what was set up, with
    /// the work of the job.
    ///
    /// # Panics
    /// Unless the job is the one that is out.
    pub fn take_over(&mut self, set_up: SetUp) -> LiveWork {
        let pending = self.pending.take().filter(|pending| pending.engine == set_up.engine);
        let Pending { version, since, .. } = pending.expect("what is taken over was given out");
        let mut done = self.take_over_parts(set_up.parts, since);
        self.watch_progress(&done);
        if let LiveEnd::Prepared(preparation) = &mut done.end {
            preparation.description += &match self.version - version {
                0 => "; in the background".to_owned(),
                changes => format!("; in the background, {changes} changes ago"),
            };
        }
        done
    }

    fn take_over_parts(&mut self, parts: Parts, since: Since) -> LiveWork {
        match parts {
            Parts::Path(built) => {
                let path = self.path.as_mut().expect("a path that was given out is there");
                let done = path.take_over(built, since, &self.live);
                if path.is_ready() {
                    self.iteration.abandon();
                    // Two factors of one matrix would be one too many.
                    self.iteration.release_factor();
                }
                done
            }
            Parts::Witness(searched) => {
                let preparation = self.proof.take_over(searched, &since, &mut self.live);
                LiveWork { work: preparation.work, end: LiveEnd::Prepared(preparation) }
            }
            Parts::Analysis(parts) => {
                let aim = self.aim();
                let (live, standing) = (&mut self.live, &mut self.standing);
                let (done, run_end) =
                    self.iteration.take_over_analysis(live, standing, aim, parts, &since);
                run_end.iter().for_each(|run_end| self.ended(run_end));
                done
            }
            Parts::Method(parts) => {
                let aim = self.aim();
                let (done, run_end) = self.iteration.take_over(&mut self.live, aim, parts);
                run_end.iter().for_each(|run_end| self.ended(run_end));
                done
            }
        }
    }

    /// The job that is out will not come home, for this reason. Its engine goes on with what it has; it
    /// waits for changes before it asks again, or counts as failed where it has nothing.
    pub fn lose(&mut self, evidence: &str) {
        match self.pending.take().map(|pending| pending.kind) {
            None => {}
            Some(SetUpKind::FactorUpdate) => self.path.iter_mut().for_each(Path::refuse),
            Some(SetUpKind::Witness) => self.proof.put_off(),
            Some(SetUpKind::Analysis) => self.iteration.lost_analysis(),
            Some(SetUpKind::Method) => self.iteration.lost(evidence),
        }
    }

    /// The most that an engine's set-up can take on the spot, which may be far more than what is foreseen.
    pub fn set_up_work_max(&self, engine: EngineName, foreseen: Work) -> Work {
        match engine {
            EngineName::Relaxation => {
                self.proof.search_work_max(self.live.matrix().nonzeros() as u64)
            }
            EngineName::Iteration if self.dominance_is_in_doubt() => {
                self.proof.search_work_max(self.live.matrix().nonzeros() as u64)
            }
            EngineName::FactorUpdate | EngineName::Iteration => foreseen,
        }
    }

    /// Bytes that the next step is predicted to take beyond [`memory_bytes`](Self::memory_bytes): those of
    /// a factorisation or a hierarchy, with the snapshot that it is made of. None of it counts twice: what
    /// is out counts with its job.
    pub fn next_step_bytes(&self) -> u64 {
        if self.is_solved_anew() {
            return self.next_bytes_of_new_solve();
        }
        if self.pending.is_some() {
            return 0;
        }
        let path = self.path.as_ref().map_or(0, Path::next_step_bytes);
        match self.iteration.next_step_bytes(&self.live).max(path) {
            0 => 0,
            bytes => bytes + self.live.snapshot_bytes(),
        }
    }
}
