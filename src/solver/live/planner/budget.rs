//! The time that each strategy has spent since the system was last settled, and which strategies
//! were abandoned. Budgets grow with the updates that arrive during a run.

use std::time::Duration;

use crate::live::report::Strategy;

/// The cooldown of an abandoned strategy: the time that the others must spend before it runs again,
/// as a multiple of the predicted time of the best alternative.
const COOLDOWN_FACTOR: u32 = 4;

#[derive(Debug, Clone, Default)]
pub(super) struct TimeBudgets {
    accounts: [Account; Strategy::ALL.len()],
    /// The abandoned strategies, each with the time that the others get before it may run again.
    abandoned: Vec<(Strategy, Duration)>,
}

/// The time that one solving strategy has spent since the system was last settled, and the extra
/// time that it is granted for later updates.
#[derive(Debug, Clone, Copy, Default)]
struct Account {
    spent: Duration,
    /// The predicted seconds that updates have added to the strategy's work. Its budget grows by
    /// this amount instead of restarting.
    extra_seconds: f64,
    latest: Option<Call>,
}

/// One call of a strategy: the version at its start, the predicted seconds until settled, and the
/// seconds that it took.
#[derive(Debug, Clone, Copy)]
struct Call {
    version: u64,
    predicted: f64,
    elapsed: f64,
}

impl TimeBudgets {
    /// Records a call of a strategy that was predicted to need `predicted` seconds to settle the
    /// system.
    pub fn spend(&mut self, strategy: Strategy, version: u64, predicted: f64, elapsed: Duration) {
        let account = self.account_mut(strategy);
        account.spent += elapsed;
        if let Some(previous) = account.latest
            && previous.version != version
        {
            // The work that updates have added since the previous call.
            account.extra_seconds +=
                (predicted - (previous.predicted - previous.elapsed).max(0.0)).max(0.0);
        }
        account.latest = Some(Call { version, predicted, elapsed: elapsed.as_secs_f64() });
        for (abandoned, remaining) in &mut self.abandoned {
            if *abandoned != strategy {
                *remaining = remaining.saturating_sub(elapsed);
            }
        }
        self.abandoned.retain(|(_, remaining)| !remaining.is_zero());
    }

    pub fn spent(&self, strategy: Strategy) -> Duration {
        self.accounts[index(strategy)].spent
    }

    /// Returns the time that `strategy` may still spend solving: `budget`, plus the time for work
    /// that later updates added, minus the time spent. Zero if it is used up.
    pub fn remaining(&self, strategy: Strategy, budget: Duration) -> Duration {
        let account = &self.accounts[index(strategy)];
        let extra_seconds = Duration::from_secs_f64(account.extra_seconds.min(1e9));
        budget.saturating_add(extra_seconds).saturating_sub(account.spent)
    }

    /// Abandons `strategy` in favor of one that is predicted to take `alternative`. Returns the
    /// time that `strategy` had spent.
    pub fn abandon(&mut self, strategy: Strategy, alternative: Duration) -> Duration {
        self.abandoned.push((strategy, alternative.saturating_mul(COOLDOWN_FACTOR)));
        std::mem::take(self.account_mut(strategy)).spent
    }

    pub fn is_abandoned(&self, strategy: Strategy) -> bool {
        self.abandoned.iter().any(|(abandoned, _)| *abandoned == strategy)
    }

    fn account_mut(&mut self, strategy: Strategy) -> &mut Account {
        &mut self.accounts[index(strategy)]
    }
}

fn index(strategy: Strategy) -> usize {
    match strategy {
        Strategy::Relaxation => 0,
        Strategy::FactorUpdate => 1,
        Strategy::Iteration => 2,
    }
}
