//! Captures the location and backtrace of panics.

use std::any::Any;
use std::backtrace::Backtrace;
use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Panic {
    pub message: String,
    /// The location, followed by the stack frames. Empty without [`install_hook`].
    pub backtrace: String,
}

thread_local! {
    static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
    static CAUGHT_BACKTRACE: Cell<String> = const { Cell::new(String::new()) };
}

/// Replaces the process's panic hook. `report` gets every panic that is not inside [`catch`].
pub fn install_hook(report: impl Fn(Panic) + Send + Sync + 'static) {
    panic::set_hook(Box::new(move |info| {
        let location = info.location().map_or_else(String::new, ToString::to_string);
        let backtrace = format!("panicked at {location}\n{}", Backtrace::force_capture());
        if IS_CATCHING.get() {
            CAUGHT_BACKTRACE.set(backtrace);
        } else {
            report(Panic { message: message(info.payload()), backtrace });
        }
    }));
}

/// Runs `work`, which must leave nothing half changed that is used after a panic.
///
/// # Errors
/// Returns the panic, which the caller must report.
pub fn catch<T>(work: impl FnOnce() -> T) -> Result<T, Panic> {
    let was_catching = IS_CATCHING.replace(true);
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    IS_CATCHING.set(was_catching);
    result.map_err(|payload| Panic {
        message: message(payload.as_ref()),
        backtrace: CAUGHT_BACKTRACE.take(),
    })
}

fn message(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().copied();
    let text = text.or_else(|| payload.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("panic without a message").to_owned()
}
