//! The warnings of the handlers. Python's `warnings` needs the GIL, so they go to the standard error stream.

use std::io::{self, Write};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use crate::factorization::sequence::BatchReport;

pub(super) static SLOW_INVERSION: Warning =
    Warning::new("the gradient of logdet takes one solve for each row, which is slow");
static NO_FACTOR: Warning =
    Warning::new("the factorization does not fit in memory, so an iterative method is used");
static NEARLY_SINGULAR: Warning = Warning::new(
    "the matrix is nearly singular or badly scaled, so solutions may be inaccurate; \
     weir.solve(A, b) gives a diagnosis and an error bound",
);

/// A message that is printed at most once in a process.
pub(super) struct Warning {
    message: &'static str,
    is_printed: AtomicBool,
}

impl Warning {
    const fn new(message: &'static str) -> Self {
        Self { message, is_printed: AtomicBool::new(false) }
    }

    pub(super) fn print(&self) {
        if !self.is_printed.swap(true, Relaxed) {
            // A closed stream is no reason to fail the call.
            let _ = writeln!(io::stderr(), "weir.jax: warning: {}", self.message);
        }
    }
}

/// Prints the warnings that apply to a batch.
pub(super) fn print_for(report: &BatchReport) {
    if report.is_iterative {
        NO_FACTOR.print();
    }
    if report.is_nearly_singular {
        NEARLY_SINGULAR.print();
    }
}
