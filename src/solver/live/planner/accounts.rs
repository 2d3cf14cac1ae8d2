//! The time that each strategy has spent since the system was last settled, and which strategies were abandoned.
//! Budgets grow with the updates that arrive during a run.

use std::time::Duration;

use crate::live::report::EngineName;

/// An abandoned strategy may run again once the others have spent this multiple of the predicted time of the best of
/// them.
const ABANDONED_TIMES: u32 = 4;

#[derive(Debug, Clone, Default)]
pub(super) struct Accounts {
    of: [Account; EngineName::ALL.len()],
    /// The abandoned strategies, each with the time that the others get before it may run again.
    abandoned: Vec<(EngineName, Duration)>,
}

/// The account of one strategy.
#[derive(Debug, Clone, Copy, Default)]
struct Account {
    spent: Duration,
    /// The predicted seconds that updates have added to its work. The budget grows by this amount instead of
    /// restarting.
    added: f64,
    latest: Option<Call>,
}

/// One call of a strategy: the version at its start, its predicted seconds until settled, and the seconds it took.
#[derive(Debug, Clone, Copy)]
struct Call {
    version: u64,
    foreseen: f64,
    took: f64,
}

impl Accounts {
    /// Records a call of a strategy that was predicted to need `foreseen` seconds until settled.
    pub fn spend(&mut self, engine: EngineName, version: u64, foreseen: f64, took: Duration) {
        let account = self.account(engine);
        account.spent += took;
        if let Some(before) = account.latest
            && before.version != version
        {
            // The work that updates have added since the previous call.
            account.added += (foreseen - (before.foreseen - before.took).max(0.0)).max(0.0);
        }
        account.latest = Some(Call { version, foreseen, took: took.as_secs_f64() });
        for (abandoned, left) in &mut self.abandoned {
            if *abandoned != engine {
                *left = left.saturating_sub(took);
            }
        }
        self.abandoned.retain(|(_, left)| !left.is_zero());
    }

    pub fn spent(&self, engine: EngineName) -> Duration {
        self.of[place(engine)].spent
    }

    /// Returns the remaining budget, or zero if it is exceeded.
    pub fn left(&self, engine: EngineName, budget: Duration) -> Duration {
        let account = &self.of[place(engine)];
        let added = Duration::from_secs_f64(account.added.min(1e9));
        budget.saturating_add(added).saturating_sub(account.spent)
    }

    /// Abandons a strategy for one that is predicted to take `other`. Returns the time that it had spent.
    pub fn abandon(&mut self, engine: EngineName, other: Duration) -> Duration {
        self.abandoned.push((engine, other.saturating_mul(ABANDONED_TIMES)));
        std::mem::take(self.account(engine)).spent
    }

    pub fn is_abandoned(&self, engine: EngineName) -> bool {
        self.abandoned.iter().any(|(abandoned, _)| *abandoned == engine)
    }

    fn account(&mut self, engine: EngineName) -> &mut Account {
        &mut self.of[place(engine)]
    }
}

fn place(engine: EngineName) -> usize {
    match engine {
        EngineName::Relaxation => 0,
        EngineName::FactorUpdate => 1,
        EngineName::Iteration => 2,
    }
}
