//! The parts of rayon that the solver uses, or sequential stand-ins without the `rayon` feature.
//! Callers split work into chunks of a fixed size, so the results do not depend on which is in use.

#[cfg(feature = "rayon")]
pub use rayon::{current_num_threads, join, prelude};

#[cfg(not(feature = "rayon"))]
pub fn current_num_threads() -> usize {
    1
}

#[cfg(not(feature = "rayon"))]
pub fn join<A, B>(first: impl FnOnce() -> A, second: impl FnOnce() -> B) -> (A, B) {
    (first(), second())
}

#[cfg(not(feature = "rayon"))]
pub mod prelude {
    use std::slice::{Chunks, ChunksMut, IterMut};

    pub trait SequentialSlice<T> {
        fn par_iter_mut(&mut self) -> IterMut<'_, T>;
        fn par_chunks(&self, size: usize) -> Chunks<'_, T>;
        fn par_chunks_mut(&mut self, size: usize) -> ChunksMut<'_, T>;
    }

    impl<T> SequentialSlice<T> for [T] {
        fn par_iter_mut(&mut self) -> IterMut<'_, T> {
            self.iter_mut()
        }

        fn par_chunks(&self, size: usize) -> Chunks<'_, T> {
            self.chunks(size)
        }

        fn par_chunks_mut(&mut self, size: usize) -> ChunksMut<'_, T> {
            self.chunks_mut(size)
        }
    }
}
