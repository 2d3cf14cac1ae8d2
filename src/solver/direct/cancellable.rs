//! Cancellation of a computation that consists of many solves with a factor, such as the search for
//! a null space. Each solve unwinds if the computation has been cancelled.

use std::cell::RefCell;
use std::mem::ManuallyDrop;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use crate::types::cancel::CancelToken;

thread_local! {
    /// The token of the computation that is running on this thread. It is empty between calls.
    /// Without a destructor, it also serves the calls of a C program's exit handlers.
    static CANCEL_TOKEN: ManuallyDrop<RefCell<Option<CancelToken>>> =
        const { ManuallyDrop::new(RefCell::new(None)) };
}

/// The error and unwind payload of a cancelled computation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cancelled;

/// Runs `work` until it completes or `cancel` is triggered. Cancellation frees all partial results.
pub(crate) fn run_cancellable<T>(
    cancel: &CancelToken,
    work: impl FnOnce() -> T,
) -> Result<T, Cancelled> {
    CANCEL_TOKEN.with(|token| token.replace(Some(cancel.clone())));
    let result = catch_unwind(AssertUnwindSafe(work));
    CANCEL_TOKEN.with(|token| token.take());
    result.or_else(|payload| match payload.downcast::<Cancelled>() {
        Ok(cancelled) => Err(*cancelled),
        Err(panic) => resume_unwind(panic),
    })
}

/// Unwinds if the computation running on this thread has been cancelled. The panic hook does not
/// run, so nothing is printed.
pub(crate) fn check_cancelled() {
    let cancel =
        CANCEL_TOKEN.with(|token| token.borrow().as_ref().is_some_and(CancelToken::is_cancelled));
    if cancel {
        resume_unwind(Box::new(Cancelled));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancellation_interrupts_running_work() {
        let cancel = CancelToken::new();
        let mut rounds = 0;
        let result = run_cancellable(&cancel, || {
            for round in 1..10 {
                check_cancelled();
                rounds = round;
                if round == 3 {
                    cancel.cancel();
                }
            }
        });
        assert_eq!((result, rounds), (Err(Cancelled), 3));
        // The cancelled token has no effect outside `run_cancellable`.
        check_cancelled();
    }

    #[test]
    fn panic_is_propagated() {
        let cancel = CancelToken::new();
        let panicked = catch_unwind(|| run_cancellable(&cancel, || resume_unwind(Box::new(7))));
        assert_eq!(panicked.map(|_: Result<(), _>| ()).unwrap_err().downcast_ref(), Some(&7));
    }
}
