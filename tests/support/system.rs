//! An actix system that one test owns. `cargo test` runs all tests in one process, so a test must
//! stop its threads, and must not fail because of another test's panic.

use std::sync::{Mutex, Once};

use actix::{System, SystemRunner};

/// An actix system that stops its arbiters on drop. Those of a plain [`System`] would run until the
/// process exits.
pub(crate) struct TestSystem {
    system: System,
    runner: Option<SystemRunner>,
}

impl TestSystem {
    pub(crate) fn new() -> Self {
        let runner = System::new();
        Self { system: System::current(), runner: Some(runner) }
    }

    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runner.as_ref().unwrap().block_on(future)
    }

    /// Starts to record the panics of this system.
    pub(crate) fn watch_panics(&self) -> PanicWatch {
        install_panic_hook();
        PanicWatch { system: self.system.id(), start: PANICS.lock().unwrap().len() }
    }
}

impl Drop for TestSystem {
    fn drop(&mut self) {
        self.system.stop();
        let _ = self.runner.take().unwrap().run();
    }
}

/// The panics of one system. The server survives most panics, so tests would otherwise miss them.
pub(crate) struct PanicWatch {
    system: usize,
    /// The length of [`PANICS`] when the watch started.
    start: usize,
}

impl PanicWatch {
    /// Returns the messages of the panics in the system's arbiters, and in any thread pool. A pool's
    /// thread does not know its system, so its panic is reported by every current watch.
    pub(crate) fn messages(&self) -> Vec<String> {
        let panics = PANICS.lock().unwrap();
        panics[self.start..]
            .iter()
            .filter(|panic| panic.system.is_none_or(|system| system == self.system))
            .map(|panic| panic.message.clone())
            .collect()
    }
}

struct Panic {
    /// The ID of the thread's system, or `None` in a thread pool.
    system: Option<usize>,
    message: String,
}

static PANICS: Mutex<Vec<Panic>> = Mutex::new(vec![]);

fn install_panic_hook() {
    static INSTALL_HOOK: Once = Once::new();
    INSTALL_HOOK.call_once(|| {
        let hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            let system = System::try_current().map(|system| system.id());
            // Any other thread is that of a test, or passes its panic on to the thread that joins it.
            if system.is_some() || is_in_thread_pool() {
                PANICS.lock().unwrap().push(Panic { system, message: panic.to_string() });
            }
            hook(panic);
        }));
    });
}

/// Returns whether this is one of the blocking threads of Tokio, or a thread of Rayon.
fn is_in_thread_pool() -> bool {
    tokio::runtime::Handle::try_current().is_ok() || rayon::current_thread_index().is_some()
}

/// Works like `wait::eventually`, but lets the other tasks of the thread run between the calls.
#[allow(clippy::disallowed_methods, reason = "a client waits between retries")]
pub(crate) async fn eventually_async<T>(
    description: &str,
    mut poll: impl AsyncFnMut() -> Option<T>,
) -> T {
    for _ in 0..60_000 {
        if let Some(found) = poll().await {
            return found;
        }
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
    panic!("timed out waiting until {description}");
}
