//! The worst cases of a what-if response, for people and agents.

use schemars::JsonSchema;
use serde::Serialize;

use crate::queries::what_if::response::{CaseError, CaseLine, WhatIfLine};

const MAX_ERRORS: usize = 3;

/// The worst cases among those with values, violations or islands, and the first errors.
#[derive(Debug, Serialize, JsonSchema)]
pub struct WorstCases {
    pub worst: Vec<CaseLine>,
    pub errors: Vec<CaseError>,
    #[serde(skip)]
    capacity: usize,
}

impl WorstCases {
    pub fn new(capacity: usize) -> Self {
        Self { worst: vec![], errors: vec![], capacity }
    }

    pub fn extend(&mut self, lines: Vec<WhatIfLine>) {
        for line in lines {
            match line {
                WhatIfLine::Case(case)
                    if case.result.values.is_empty()
                        && case.result.islands.is_empty()
                        && case.result.violation_counts == Default::default() => {}
                WhatIfLine::Case(case) => self.worst.push(case),
                WhatIfLine::CaseError(error) => self.errors.push(error),
                WhatIfLine::WhatIfStarted(_) | WhatIfLine::WhatIfEnded(_) => {}
            }
        }

        self.worst.sort_by_cached_key(|case| std::cmp::Reverse(case.severity()));

        // Every outage of a radial line cuts off an island. Those must not hide all overloads.
        let losing = self.worst.partition_point(|case| case.imbalance() > 0.0);
        let others = self.worst.len() - losing;
        let listed = self.capacity.div_ceil(2).max(self.capacity.saturating_sub(others));
        self.worst.drain(listed.min(losing)..losing);
        self.worst.truncate(self.capacity);
        self.errors.truncate(MAX_ERRORS);
    }
}

impl CaseLine {
    /// Orders cases by the load that their islands lose, and then by their worst violation, or else their
    /// largest move. Magnitudes are ordered like their bits.
    fn severity(&self) -> [Option<u64>; 2] {
        let values = self.result.values.iter().filter_map(|output| match self.result.violations {
            0 => Some(output.value? - output.base?),
            // A limit of 0 gives no loading.
            _ => Some(output.loading.unwrap_or(1.0)),
        });
        let bits = |value: f64| value.abs().to_bits();
        [Some(bits(self.imbalance())), values.map(bits).max()]
    }

    /// Returns the total imbalance of the islands that cannot balance themselves.
    fn imbalance(&self) -> f64 {
        let unbalanced = self.result.islands.iter().filter(|island| !island.is_balanced);
        unbalanced.map(|island| island.imbalance.abs()).sum()
    }

    /// Returns the name of the case, or else its position.
    pub fn title(&self) -> String {
        self.name.clone().unwrap_or_else(|| format!("case {}", self.index))
    }
}
