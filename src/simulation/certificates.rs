//! The part of a client that asks for certificates: now and then while it sends updates, and until it has them when its
//! session has come to rest. The [`Audit`] judges whether they are true.

use std::time::Duration;

use crate::ids::{SessionId, SystemVersion};
use crate::node::NodeError;
use crate::policy::invariants::Invariant;
use crate::protocol::certificate::Statement;
use crate::protocol::certification::{CertificateRequest, Wanted};
use crate::runtime::clock::Clock;
use crate::simulation::audit::Audit;
use crate::simulation::findings::{Fault, SharedFindings};
use crate::simulation::machines::Machines;
use crate::simulation::trace::Trace;

/// How long one request may wait, and the pause before it is repeated.
const PATIENCE: Duration = Duration::from_millis(200);
/// A routine certificate may take a ballot that runs into its deadline, a pause, and the next ballot.
const ROUTINE_WAIT_MAX: Duration = Duration::from_secs(7);
const FRESH_WAIT_MAX: Duration = Duration::from_millis(400);

#[derive(Clone)]
pub struct CertificateAsker {
    pub who: String,
    pub session: SessionId,
    pub audit: Audit,
    pub machines: Machines,
    pub clock: Clock,
    pub trace: Trace,
    pub findings: SharedFindings,
}

impl CertificateAsker {
    /// After every third update it asks for the latest certificate and for a fresh one. The sender does not wait for them.
    pub fn ask_after(&self, update: usize) {
        if update % 3 == 1 {
            for wanted in [Wanted::AtLeast(None), Wanted::Fresh(format!("update {}", update + 1))] {
                let asker = self.clone();
                actix_rt::spawn(async move { asker.ask(wanted).await });
            }
        }
    }

    /// The session is at rest. It has to get a certificate unasked, and then a fresh one.
    pub async fn conclude(&self) {
        self.insist(Wanted::AtLeast(None), ROUTINE_WAIT_MAX).await;
        self.insist(Wanted::Fresh("at rest".to_owned()), FRESH_WAIT_MAX).await;
    }

    /// Asks until the present version is certified. The wait counts from the last fault, or the last lie of the owner.
    /// Lies of witnesses excuse nothing.
    async fn insist(&self, wanted: Wanted, wait_max: Duration) {
        let began = self.clock.now();
        while let Some(version) = self.present_version().await {
            let is_it = |statement: Statement| {
                statement.session_id == self.session
                    && statement.system_version >= version
                    && !matches!(&wanted, Wanted::Fresh(nonce) if *nonce != statement.nonce)
            };
            if self.ask(wanted.clone()).await.is_some_and(is_it) {
                self.note("is certified at rest".to_owned());
                return self.report(Invariant::LiarsCertifyNothing, None);
            }
            let since = self.audit.unhindered_since(self.session, version);
            if self.machines.calm_since(began.max(since)) > wait_max {
                let detail =
                    format!("version {} has no certificate after {wait_max:?} at rest", version.0);
                return self.report(
                    Invariant::LiarsCertifyNothing,
                    Some((Invariant::LiarsCertifyNothing, detail)),
                );
            }
            self.clock.sleep(PATIENCE).await;
        }
    }

    /// None if the session is gone.
    async fn present_version(&self) -> Option<SystemVersion> {
        loop {
            let process = self.machines.process().await;
            match self.machines.ask(&process, process.node.status(self.session)).await {
                Some(Ok(status)) => return Some(status.system_version),
                Some(Err(NodeError::UnknownSession(_) | NodeError::NotRestored { .. })) => {
                    return None;
                }
                Some(Err(_)) | None => self.clock.sleep(PATIENCE).await,
            }
        }
    }

    /// What is certified, if anything is.
    async fn ask(&self, wanted: Wanted) -> Option<Statement> {
        let which = if matches!(wanted, Wanted::Fresh(_)) { "fresh" } else { "latest" };
        let request = CertificateRequest { wanted, include_solution: true, patience: PATIENCE };
        let process = self.machines.process().await;
        let answer =
            self.machines.ask(&process, process.node.certify(self.session, request)).await?;
        let told = answer.inspect_err(|error| self.note(format!("{which}: {error}"))).ok()?;
        let said: Vec<_> = told.validators.iter().map(|witness| witness.outcome).collect();
        let Some(certificate) = told.certificate else {
            self.note(format!("{which}: none, {said:?}"));
            return None;
        };
        self.note(format!("{which}: version {}, {said:?}", certificate.statement.system_version.0));
        self.report(Invariant::QuorumsAreWhole, self.audit.see_certificate(&certificate));
        Some(certificate.statement)
    }

    fn report(&self, looked_at: Invariant, fault: Option<Fault>) {
        self.findings.borrow_mut().note(&[looked_at], &self.who, fault);
    }

    fn note(&self, what: String) {
        self.trace.note(self.clock.now(), &self.who, what);
    }
}
