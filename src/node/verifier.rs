//! Solution verification by row sampling. The verifier samples rows from its own seeded random
//! stream, asks the session to check them, and escalates to all rows if the sample looks
//! suspicious. [`policy::verification`](crate::policy::verification) evaluates the rows.

use actix::{Actor, Context, Handler};
use rand::Rng;
use rand::seq::index;
use rand_chacha::ChaCha8Rng;

use crate::ids::ProbeId;
use crate::policy::verification::PROBE_ROWS;
use crate::protocol::verification::VerificationResult;
use crate::runtime::cancellable::Cancellable;
use crate::runtime::environment::Environment;
use crate::session::messages::{
    Challenge, ProbeRows, QueryError, SessionError, Verification, Verify,
};
use crate::session::query::{ProbeResult, RowSample};

/// The actor that verifies a session's solution by having it check random or given rows of
/// `A x = b`, and all rows if the sample looks suspicious.
pub struct Verifier {
    rng: ChaCha8Rng,
}

impl Verifier {
    pub fn new(environment: &Environment) -> Self {
        Self { rng: environment.entropy.stream("verifier") }
    }

    /// Samples `probes` sets of up to `PROBE_ROWS` distinct rows from `0..unknowns`, each sorted in
    /// ascending order.
    fn sample_probes(&mut self, probes: usize, unknowns: usize) -> Vec<Vec<u32>> {
        let amount = PROBE_ROWS.min(unknowns);
        let mut probe = |_| {
            let sampled = index::sample(&mut self.rng, unknowns, amount);
            let mut rows: Vec<u32> = sampled.iter().map(|row| row as u32).collect();
            rows.sort_unstable();
            rows
        };
        (0..probes).map(&mut probe).collect()
    }
}

impl Actor for Verifier {
    type Context = Context<Self>;
}

impl Handler<Verify> for Verifier {
    type Result = Cancellable<Result<Verification, QueryError>>;

    fn handle(&mut self, verify: Verify, _: &mut Self::Context) -> Self::Result {
        let Verify { probes, unknowns, challenge } = verify;
        let probe_id = ProbeId(self.rng.next_u64());
        let sample = match challenge {
            Challenge::Random { probes } => RowSample::Probes(self.sample_probes(probes, unknowns)),
            Challenge::Rows(rows) => RowSample::Probes(vec![rows]),
            Challenge::Exhaustive => RowSample::All,
        };
        Cancellable::new(async move {
            let probe = |sample| async {
                let response = probes.send(ProbeRows(sample)).await;
                response.unwrap_or(Err(SessionError::Ended.into()))
            };
            let is_exhaustive = sample == RowSample::All;
            let mut state = probe(sample).await?;
            let escalated = !is_exhaustive && state.verdict.is_suspicious(&state.claim);
            if escalated {
                state = probe(RowSample::All).await?;
            }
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

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn probe_rows_are_uniform_and_distinct() {
        let mut verifier = Verifier { rng: ChaCha8Rng::seed_from_u64(3) };
        let mut counts = vec![0u32; 1_000];
        for probe in verifier.sample_probes(2_000, 1_000) {
            assert_eq!(probe.len(), PROBE_ROWS);
            assert!(probe.is_sorted_by(|a, b| a < b), "rows must be distinct and sorted");
            probe.iter().for_each(|row| counts[*row as usize] += 1);
        }
        // Each count is binomial with mean 200 and standard deviation 13.4. Allow five standard
        // deviations.
        assert!(counts.iter().all(|count| (133..=267).contains(count)), "{counts:?}");
        assert_eq!(verifier.sample_probes(2, 3), [[0, 1, 2], [0, 1, 2]]);
    }
}
