//! Solution verification by row sampling. The verifier seeds a sample from its own random
//! stream, asks the session to check it, and escalates to all rows if the sample looks
//! suspicious. [`policy::verification`](crate::policy::verification) evaluates the rows.

use actix::{Actor, Context, Handler};
use rand::Rng;

use rand_chacha::ChaCha8Rng;

use crate::ids::ProbeId;
use crate::runtime::measurement::Measurement;

use crate::protocol::verification::VerificationResult;
use crate::runtime::cancellable::Cancellable;
use crate::runtime::environment::Environment;
use crate::session::error::NodeError;
use crate::session::messages::{Ask, Challenge, Verification, Verify};
use crate::session::query::{ProbeResult, RowSample};

/// The actor that verifies a session's solution by having it check random or given rows of
/// `A x = b`, and all rows if the sample looks suspicious.
pub struct Verifier {
    rng: ChaCha8Rng,
    environment: Environment,
}

impl Verifier {
    pub fn new(environment: &Environment) -> Self {
        Self { rng: environment.entropy.stream("verifier"), environment: environment.clone() }
    }
}

impl Actor for Verifier {
    type Context = Context<Self>;
}

impl Handler<Verify> for Verifier {
    type Result = Cancellable<Result<Verification, NodeError>>;

    fn handle(&mut self, verify: Verify, _: &mut Self::Context) -> Self::Result {
        let Verify { session, challenge } = verify;
        let probe_id = ProbeId(self.rng.next_u64());
        let sample = match challenge {
            Challenge::Random { probes } => RowSample::Random { probes, seed: self.rng.next_u64() },
            Challenge::Rows(rows) => RowSample::Rows(rows),
            Challenge::Exhaustive => RowSample::All,
        };
        let Environment { clock, recorder, .. } = self.environment.clone();
        let started = clock.now();
        Cancellable::new(async move {
            let probe = |sample: RowSample| Ask::send(sample, |ask| session.do_send(ask));
            let is_exhaustive = sample == RowSample::All;
            let mut state = probe(sample).await?;
            let escalated = !is_exhaustive && state.verdict.is_suspicious(&state.claim);
            if escalated {
                state = probe(RowSample::All).await?;
            }
            let (outcome, elapsed) = (state.outcome(), clock.now().since(started));
            recorder.measure(Measurement::Verification { outcome, elapsed });
            Ok(Verification {
                probe_id,
                probe: state,
                is_exhaustive: is_exhaustive || escalated,
                escalated,
            })
        })
    }
}

impl From<Verification> for VerificationResult {
    fn from(verification: Verification) -> Self {
        let Verification { probe_id, probe, is_exhaustive, escalated } = verification;
        let ProbeResult { system_version, iteration, claim, verdict, is_being_corrected, elapsed } =
            probe;
        Self {
            exhaustive: is_exhaustive,
            escalated,
            correction_applied: is_being_corrected,
            verification_time_ms: elapsed.as_secs_f64() * 1e3,
            ..Self::new(probe_id, system_version, iteration, &claim, verdict)
        }
    }
}
