//! The part of a simulated client that requests certificates: occasionally while updates are being
//! sent, and persistently once the session is idle. The [`Auditor`] checks that the certificates
//! are true.

use std::time::Duration;

use weir_policy::ids::{SessionId, SystemVersion};
use weir_policy::invariants::Invariant;
use weir_protocol::status::cluster::TimedOperation;
use weir_protocol::verification::certificate::Statement;
use weir_protocol::verification::certification::{CertificateRequest, Freshness};
use weir_runtime::clock::Clock;
use weir_runtime::traced_message::Label;
use weir_session::error::NodeError;

use crate::checks::findings::{CheckFailure, SharedFindings};
use crate::clients::pool::MachinePool;
use crate::cluster::audit::Auditor;
use crate::trace::Trace;
use crate::trace::request_log::RequestLog;

/// Timeout of a simulated client's request for a certificate, and the delay before a retry.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(200);
/// Longest wait for a certificate that the session produces on its own, without a request for a
/// fresh one. Covers a ballot that times out, a pause and the next ballot.
const MAX_ROUTINE_WAIT: Duration = Duration::from_secs(7);
const MAX_FRESH_WAIT: Duration = Duration::from_millis(400);

/// The part of a simulated client that requests certificates of one session's solution, and checks
/// that they arrive in time and are signed by a quorum of validators.
#[derive(Clone)]
pub(crate) struct CertificateClient {
    pub label: String,
    pub session: SessionId,
    pub auditor: Auditor,
    pub machines: MachinePool,
    pub clock: Clock,
    pub trace: Trace,
    pub findings: SharedFindings,
    /// The scenario's name for the session.
    pub session_name: String,
    pub requests: RequestLog,
}

impl CertificateClient {
    /// Requests certificates after every third update (`index` 1, 4, 7 and so on).
    pub(crate) fn after_update(&self, index: usize) {
        if index % 3 == 1 {
            self.request(&format!("update {}", index + 1));
        }
    }

    /// Requests the latest certificate and a fresh one with `nonce`, in the background.
    pub(crate) fn request(&self, nonce: &str) {
        for freshness in [Freshness::AtLeast(None), Freshness::Fresh(nonce.to_owned())] {
            let client = self.clone();
            actix_rt::spawn(async move { client.fetch_timed(freshness).await });
        }
    }

    /// Requests a certificate once. Only a fresh one is timed, because it needs a vote.
    async fn fetch_timed(&self, freshness: Freshness) {
        let begin = || {
            self.requests.begin(
                TimedOperation::SwarmConsensus,
                &self.session_name,
                self.clock.now(),
            )
        };
        let request = matches!(freshness, Freshness::Fresh(_)).then(begin);
        let statement = self.fetch(freshness).await;
        match (request, statement) {
            (Some(request), Some(_)) => self.requests.complete(request, self.clock.now()),
            (Some(request), None) => self.requests.reject(request, self.clock.now()),
            (None, _) => {}
        }
    }

    /// Checks that the idle session gets a certificate on its own, and then a fresh one on request.
    pub(crate) async fn final_check(&self) {
        self.await_certificate(Freshness::AtLeast(None), MAX_ROUTINE_WAIT).await;
        self.await_certificate(Freshness::Fresh("at rest".to_owned()), MAX_FRESH_WAIT).await;
    }

    /// Polls until the current version is certified or the session is gone, and records a violation
    /// after `max_wait`. The wait restarts on recovery from an injected fault and at each Byzantine
    /// fault of the owner. Byzantine faults of other validators do not extend it.
    async fn await_certificate(&self, freshness: Freshness, max_wait: Duration) {
        let started = self.clock.now();
        while let Some(version) = self.current_version().await {
            let is_acceptable = |statement: Statement| {
                statement.session_id == self.session
                    && statement.system_version >= version
                    && !matches!(&freshness, Freshness::Fresh(nonce) if *nonce != statement.nonce)
            };
            if self.fetch(freshness.clone()).await.is_some_and(is_acceptable) {
                self.log("idle session certified".to_owned());
                return self.record_check(Invariant::NoFalseCertificates, None);
            }
            let since = self.auditor.last_owner_fault_at(self.session, version);
            if self.machines.healthy_time_since(started.max(since)) > max_wait {
                let detail = format!(
                    "version {} has no certificate after being idle for {max_wait:?}",
                    version.0
                );
                return self.record_check(
                    Invariant::NoFalseCertificates,
                    Some((Invariant::NoFalseCertificates, detail)),
                );
            }
            self.clock.sleep(REQUEST_TIMEOUT).await;
        }
    }

    /// Returns the session's version, or `None` if the session is gone.
    async fn current_version(&self) -> Option<SystemVersion> {
        loop {
            let process = self.machines.process().await;
            let label = || Label::new("Status");
            let request = process.node.status(self.session);
            match self.machines.request(&process, Some(self.session), label, request).await {
                Some(Ok(status)) => return Some(status.system_version),
                Some(Err(NodeError::UnknownSession(_) | NodeError::RestoreFailed { .. })) => {
                    return None;
                }
                Some(Err(_)) | None => self.clock.sleep(REQUEST_TIMEOUT).await,
            }
        }
    }

    /// Requests a certificate, checks its quorum and returns the certified statement, if any.
    async fn fetch(&self, freshness: Freshness) -> Option<Statement> {
        let kind = if matches!(freshness, Freshness::Fresh(_)) { "fresh" } else { "latest" };
        let request =
            CertificateRequest { freshness, include_solution: true, timeout: REQUEST_TIMEOUT };
        let process = self.machines.process().await;
        let label = || Label::new("Certificate").detail(kind);
        let request = process.node.certify(self.session, request);
        let result = self.machines.request(&process, Some(self.session), label, request).await?;
        let response = result.inspect_err(|error| self.log(format!("{kind}: {error}"))).ok()?;

        let outcomes: Vec<_> =
            response.validators.iter().map(|validator| validator.outcome).collect();
        let Some(certificate) = response.certificate else {
            self.log(format!("{kind}: no certificate, {outcomes:?}"));
            return None;
        };

        self.log(format!(
            "{kind}: version {}, {outcomes:?}",
            certificate.statement.system_version.0
        ));
        self.record_check(
            Invariant::QuorumsAreValid,
            self.auditor.observe_certificate(&certificate),
        );
        Some(certificate.statement)
    }

    fn record_check(&self, checked: Invariant, failure: Option<CheckFailure>) {
        self.findings.record(&[checked], &self.label, failure);
    }

    fn log(&self, message: String) {
        self.trace.log(self.clock.now(), &self.label, message);
    }
}
