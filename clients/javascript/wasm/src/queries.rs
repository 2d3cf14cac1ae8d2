//! What-if queries. Their results have the fields of the HTTP API.

use std::collections::VecDeque;

use serde_json::{Value, json};
use weir_solver::advanced::UpdateDocument;
use weir_solver::{CancelToken, Error, Report, Update, WhatIf};

use crate::rejection::Rejection;

/// The most cases and values of one call, which bound its time and the size of its reply.
const BATCH_CASES: usize = 64;
const BATCH_VALUES: usize = 4096;

/// A what-if query in progress.
pub(crate) struct Screening {
    pub snapshot: WhatIf,
    report: Report,
    batch_size: usize,
    remaining: VecDeque<(Option<String>, Update)>,
}

impl Screening {
    /// Without `cases`, screens the outage of each edge.
    pub(crate) fn new(
        snapshot: WhatIf,
        cases: Option<Vec<UpdateDocument>>,
        report: Report,
    ) -> Result<Self, Rejection> {
        let batch_size = BATCH_VALUES / snapshot.report_length(&report)?.max(1);
        let remaining = match cases {
            Some(cases) => {
                cases.into_iter().map(|case| (case.name.clone(), Update::from(case))).collect()
            }
            None if snapshot.network().has_edges() => {
                snapshot.each_edge().map(|(name, case)| (Some(name.to_owned()), case)).collect()
            }
            None => {
                let message = "cases: `each_edge` needs a system that is defined by edges";
                return Err(Rejection::invalid_option(message.to_owned()));
            }
        };
        Ok(Self { snapshot, report, batch_size: batch_size.clamp(1, BATCH_CASES), remaining })
    }

    /// Evaluates the next cases. The result is empty after the last one.
    pub(crate) fn next_batch(&mut self) -> Result<Vec<Value>, Error> {
        let count = self.batch_size.min(self.remaining.len());
        let (names, cases): (Vec<_>, Vec<_>) = self.remaining.drain(..count).unzip();
        let results = self.snapshot.evaluate(&cases, &self.report, &CancelToken::new())?;
        let lines = names.into_iter().zip(results).map(|(name, result)| match result {
            Ok(result) => json!({"name": name, "result": result}),
            Err(error) => json!({"name": name, "error": Rejection::from(error)}),
        });
        Ok(lines.collect())
    }
}
