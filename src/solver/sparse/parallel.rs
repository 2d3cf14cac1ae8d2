//! The parallel parts of the solver. Without the `rayon` feature, they run one after another.
//! Callers split work into chunks of a fixed size, so the results do not depend on the threads.

#[cfg(not(feature = "rayon"))]
pub(crate) use sequential::{current_num_threads, join, map};
#[cfg(feature = "rayon")]
pub use threaded::with_thread_pool;
#[cfg(feature = "rayon")]
pub(crate) use threaded::{current_num_threads, join, map};

#[cfg(not(feature = "rayon"))]
mod sequential {
    pub(crate) fn current_num_threads() -> usize {
        1
    }

    pub(crate) fn join<A, B>(first: impl FnOnce() -> A, second: impl FnOnce() -> B) -> (A, B) {
        (first(), second())
    }

    pub(crate) fn map<I, T>(items: impl Iterator<Item = I>, function: impl Fn(I) -> T) -> Vec<T> {
        items.map(function).collect()
    }
}

#[cfg(feature = "rayon")]
mod threaded {
    use std::cell::{LazyCell, RefCell};
    use std::mem::ManuallyDrop;
    use std::sync::Arc;

    use rayon::ThreadPool;
    use rayon::prelude::*;

    type Choice = LazyCell<Option<Arc<ThreadPool>>>;

    thread_local! {
        /// The choice of the innermost [`with_thread_pool`]. It is empty between calls. Without a
        /// destructor, it also serves the calls of a C program's exit handlers.
        static CHOICE: ManuallyDrop<RefCell<Option<Choice>>> =
            const { ManuallyDrop::new(RefCell::new(None)) };
    }

    /// Runs `work` on the calling thread, and the parallel parts of its solver calls on the pool that
    /// `choose` returns. With `None`, they too run on the calling thread.
    ///
    /// `choose` is called when a part is first large enough for threads, so small systems start none.
    /// rayon's global pool is not used. This suits a library that is loaded into a foreign process,
    /// which may fork or forbid threads.
    ///
    /// # Examples
    /// ```
    /// use weir_solver::{Factorization, Matrix, advanced};
    ///
    /// let a = Matrix::from_triplets(1, [(0, 0, 2.0)]);
    /// let lu = advanced::with_thread_pool(|| None, || Factorization::new(a))?;
    /// assert_eq!(lu.order(), 1);
    /// # Ok::<(), weir_solver::Error>(())
    /// ```
    pub fn with_thread_pool<T>(
        choose: fn() -> Option<Arc<ThreadPool>>,
        work: impl FnOnce() -> T,
    ) -> T {
        let _restore = Restore(CHOICE.with(|choice| choice.replace(Some(LazyCell::new(choose)))));
        work()
    }

    /// Restores the outer choice, also after a panic.
    struct Restore(Option<Choice>);

    impl Drop for Restore {
        fn drop(&mut self) {
            CHOICE.with(|choice| choice.replace(self.0.take()));
        }
    }

    /// Where the parallel parts of the current thread run.
    enum Threads {
        /// In the pool of the current thread, or else in the global one.
        Ambient,
        Pool(Arc<ThreadPool>),
        Caller,
    }

    fn threads() -> Threads {
        CHOICE.with(|choice| match choice.borrow().as_deref() {
            None => Threads::Ambient,
            Some(Some(pool)) => Threads::Pool(Arc::clone(pool)),
            Some(None) => Threads::Caller,
        })
    }

    pub(crate) fn current_num_threads() -> usize {
        match threads() {
            Threads::Ambient => rayon::current_num_threads(),
            Threads::Pool(pool) => pool.current_num_threads(),
            Threads::Caller => 1,
        }
    }

    pub(crate) fn join<A: Send, B: Send>(
        first: impl FnOnce() -> A + Send,
        second: impl FnOnce() -> B + Send,
    ) -> (A, B) {
        match threads() {
            Threads::Ambient => rayon::join(first, second),
            Threads::Pool(pool) => pool.join(first, second),
            Threads::Caller => (first(), second()),
        }
    }

    /// Applies `function` to all `items` in parallel, and returns the results in their order.
    pub(crate) fn map<I: Send, T: Send>(
        items: impl Iterator<Item = I>,
        function: impl Fn(I) -> T + Sync,
    ) -> Vec<T> {
        let in_parallel = |items: Vec<I>| items.into_par_iter().map(&function).collect();
        match threads() {
            Threads::Ambient => in_parallel(items.collect()),
            Threads::Pool(pool) => {
                let items = items.collect();
                pool.install(|| in_parallel(items))
            }
            Threads::Caller => items.map(&function).collect(),
        }
    }
}
