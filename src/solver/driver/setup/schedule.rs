//! When setups run: the one job in the background, and the pace of searches for a proof.

/// After a search for a proof has failed, the next one waits for at least this many changed entries.
const MIN_PROOF_WAIT: u64 = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::driver) enum SetupKind {
    Method,
    Factor,
    Proof,
}

/// The setup that runs on another thread. There is at most one.
#[derive(Debug, Default)]
pub(in crate::driver) struct Background {
    job: Option<SetupKind>,
    /// Whether the job builds on something that has been replaced since.
    is_obsolete: bool,
    /// Whether a job was lost, so that this version runs the rest inline.
    has_lost_job: bool,
}

/// The result of a job goes to the original, so a clone repeats the setup.
impl Clone for Background {
    fn clone(&self) -> Self {
        Self { job: None, ..*self }
    }
}

impl Background {
    pub(crate) fn is_idle(&self) -> bool {
        self.job.is_none()
    }

    pub(crate) fn is_running(&self, kind: SetupKind) -> bool {
        self.job == Some(kind) && !self.is_obsolete
    }

    pub(crate) fn start(&mut self, kind: SetupKind) {
        self.job = Some(kind);
        self.is_obsolete = false;
    }

    /// Ends the job, and returns whether its result is still wanted.
    pub(crate) fn finish(&mut self) -> bool {
        self.job.take().is_some() && !self.is_obsolete
    }

    /// Discards the result of any job.
    pub(crate) fn cancel(&mut self) {
        self.is_obsolete = true;
    }

    /// Discards the result of a job that sets up an iterative method.
    pub(crate) fn cancel_method(&mut self) {
        self.is_obsolete |= self.job == Some(SetupKind::Method);
    }

    pub(crate) fn is_trusted(&self) -> bool {
        !self.has_lost_job
    }

    pub(crate) fn distrust(&mut self) {
        self.has_lost_job = true;
    }

    pub(crate) fn trust(&mut self) {
        self.has_lost_job = false;
    }
}

/// Spaces out the searches for a proof. Each failure doubles the number of entries of `A` that must
/// change before the next.
#[derive(Debug, Clone, Default)]
pub(in crate::driver) struct ProofSchedule {
    changed_entries: u64,
    wait: u64,
}

impl ProofSchedule {
    pub(crate) fn is_due(&self) -> bool {
        self.changed_entries >= self.wait
    }

    pub(crate) fn matrix_changed(&mut self, count: usize) {
        self.changed_entries += count as u64;
    }

    pub(crate) fn start_search(&mut self) {
        self.changed_entries = 0;
    }

    pub(crate) fn record_success(&mut self) {
        self.wait = 0;
    }

    pub(crate) fn record_failure(&mut self) {
        self.wait = self.wait.saturating_mul(2).max(MIN_PROOF_WAIT);
    }

    pub(crate) fn stop(&mut self) {
        self.wait = u64::MAX;
    }
}
