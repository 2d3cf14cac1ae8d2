//! Solution verification by row sampling. The verifier seeds a sample from its own random
//! stream, asks the session to check it, and escalates to all rows if the sample looks
//! suspicious. [`policy::verification`](weir_policy::verification) evaluates the rows.

use actix::{Actor, Context, Handler};
use rand::Rng;
use rand_chacha::ChaCha8Rng;
use weir_policy::ids::ProbeId;
use weir_runtime::cancellable::Cancellable;
use weir_runtime::environment::Environment;
use weir_runtime::measurement::Measurement;
use weir_session::error::NodeError;
use weir_session::messages::{Ask, Challenge, Verification, Verify};
use weir_session::query::RowSample;

/// The actor that verifies a session's solution by having it check random or given rows of
/// `A x = b`, and all rows if the sample looks suspicious.
pub(crate) struct Verifier {
    rng: ChaCha8Rng,
    environment: Environment,
}

impl Verifier {
    pub(crate) fn new(environment: &Environment) -> Self {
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

            let outcome = state.outcome();
            let elapsed = clock.now().since(started);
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
