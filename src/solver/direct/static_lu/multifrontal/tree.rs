//! The traversal of the elimination tree. Each supernode takes the Schur complements of its children
//! from a stack, and pushes its own. Large independent subtrees run in parallel. The children are
//! always added in the same order, so the thread count changes no bit.

use std::ops::Range;

use super::front::{Front, Scratch, Shape};
use super::{Multifrontal, allocate};
use crate::direct::KernelError;
use crate::direct::ordering::Pattern;
use crate::direct::static_lu::Pivoting;
use crate::sparse::kernel::simd::Simd;
use crate::sparse::parallel;

/// A parallel task has at least this many operations, which take about 1 ms, and this share of all.
const MIN_TASK_FLOPS: f64 = 2e7;
const MIN_TASK_SHARE: f64 = 1.0 / 32.0;

/// The cost of assembling one entry of a front, in operations.
const ASSEMBLY_FLOPS: f64 = 40.0;

const CACHE_LINE_BYTES: usize = 64;
const VALUES_PER_CACHE_LINE: usize = CACHE_LINE_BYTES / size_of::<f64>();

#[derive(Debug, Clone)]
pub(super) enum Task {
    /// Eliminates these supernodes in order.
    Sequence(Range<usize>),
    /// Runs `before` in parallel with a whole `subtree`, which starts at the supernode `first`.
    Fork { before: Vec<Task>, first: usize, subtree: Vec<Task> },
}

impl Task {
    /// Divides the tree into tasks, independently of the thread count.
    pub(crate) fn plan(pattern: &Pattern) -> Vec<Self> {
        let mut work_before = vec![0.0];
        let mut subtree_starts = Vec::from_iter(0..pattern.count());
        for supernode in 0..pattern.count() {
            let shape = pattern.shape(supernode);
            let assembly_flops = ASSEMBLY_FLOPS * Shape::new(shape).len as f64;
            work_before.push(work_before[supernode] + shape.flops() + assembly_flops);
            if let Some(parent) = pattern.parent(supernode) {
                subtree_starts[parent] = subtree_starts[parent].min(subtree_starts[supernode]);
            }
        }
        Self::split(0..pattern.count(), &work_before, &subtree_starts)
    }

    /// Forks at the subtree in `range` that lets the most work run in parallel, and splits each
    /// part in the same way. For each supernode, `work_before` has the operations of all earlier
    /// ones, and `subtree_starts` the first supernode of its subtree.
    fn split(range: Range<usize>, work_before: &[f64], subtree_starts: &[usize]) -> Vec<Self> {
        let total_work = work_before[subtree_starts.len()];
        let min_overlap = MIN_TASK_FLOPS.max(MIN_TASK_SHARE * total_work);
        // A subtree is independent of everything before it.
        let overlap = |&root: &usize| {
            let start = subtree_starts[root];
            let subtree_work = work_before[root + 1] - work_before[start];
            subtree_work.min(work_before[start] - work_before[range.start])
        };
        let roots = range.clone().filter(|root| overlap(root) >= min_overlap);
        let Some(root) = roots.max_by(|a, b| overlap(a).total_cmp(&overlap(b))) else {
            return vec![Self::Sequence(range)];
        };

        let first = subtree_starts[root];
        let before = Self::split(range.start..first, work_before, subtree_starts);
        let subtree = Self::split(first..root + 1, work_before, subtree_starts);
        let mut tasks = Self::split(root + 1..range.end, work_before, subtree_starts);
        tasks.insert(0, Self::Fork { before, first, subtree });
        tasks
    }
}

/// The memory of a worker, in values per plane. It is found by simulating the stack.
#[derive(Debug, Clone, Default)]
pub(super) struct WorkspaceSize {
    pending: Vec<PendingComplement>,
    /// The largest front and the greatest height of the stack.
    front: u64,
    stack: u64,
    /// The most that it holds together with the workers that it starts.
    pub peak: u64,
}

/// A Schur complement on the simulated stack.
#[derive(Debug, Clone, Copy)]
struct PendingComplement {
    /// The supernode that pops it.
    parent: u32,
    /// The height of the stack up to and including it.
    height: u64,
}

impl WorkspaceSize {
    pub(crate) fn of(tasks: &[Task], pattern: &Pattern) -> Self {
        let mut workspace_size = Self::default();
        workspace_size.add(tasks, pattern);
        workspace_size
    }

    fn add(&mut self, tasks: &[Task], pattern: &Pattern) {
        for task in tasks {
            match task {
                Task::Sequence(range) => {
                    for supernode in range.clone() {
                        self.add_supernode(supernode, pattern);
                    }
                }
                Task::Fork { before, subtree, .. } => {
                    let earlier_peak = std::mem::take(&mut self.peak);
                    self.add(before, pattern);
                    // The other worker ends with only the complement of its root, and hands that
                    // over.
                    let other = Self::of(subtree, pattern);
                    let root = other.pending[0];
                    self.push(root.parent, root.height);
                    self.peak = earlier_peak.max(self.peak + other.peak);
                }
            }
        }
    }

    fn add_supernode(&mut self, supernode: usize, pattern: &Pattern) {
        while self.pending.last().is_some_and(|top| top.parent == supernode as u32) {
            self.pending.pop();
        }
        let shape = Shape::new(pattern.shape(supernode));
        self.front = self.front.max(shape.len as u64);
        self.push(pattern.parents()[supernode], shape.complement().len as u64);
    }

    fn push(&mut self, parent: u32, len: u64) {
        let height = len + self.pending.last().map_or(0, |top| top.height);
        self.pending.push(PendingComplement { parent, height });
        self.stack = self.stack.max(height);
        self.peak = self.peak.max(self.front + self.stack);
    }
}

/// The parts of the streams that remain to be written.
pub(super) type Streams<'a> = [&'a mut [f64]; 2];

/// The buffers of one worker, which a later factorization can reuse.
#[derive(Debug, Default)]
pub(crate) struct FrontWorkspace {
    /// The supernodes whose Schur complements are on the `stack`.
    pending: Vec<usize>,
    stack: Vec<f64>,
    front: Vec<f64>,
    scratch: Scratch,
}

impl FrontWorkspace {
    /// Empties the stack, and makes room for `planes` times the `workspace_size`.
    fn prepare(
        &mut self,
        workspace_size: &WorkspaceSize,
        planes: usize,
    ) -> Result<(), KernelError> {
        if self.stack.capacity() < planes * workspace_size.stack as usize {
            self.stack = allocate(planes * workspace_size.stack as usize)?;
        }
        self.stack.clear();
        self.pending.clear();

        // The extra values let a front start at a cache line.
        let front_len = planes * workspace_size.front as usize + VALUES_PER_CACHE_LINE;
        if self.front.len() < front_len {
            self.front = allocate(front_len)?;
        }
        Ok(())
    }
}

/// Writes the factor of the matrix with these `values` to `streams`.
pub(super) fn factorize<const P: usize>(
    kernel: &Multifrontal<P>,
    values: &[f64],
    pivoting: &Pivoting,
    mut streams: Streams,
    workspace: &mut FrontWorkspace,
) -> Result<(), KernelError> {
    let mut worker = Worker { kernel, values, pivoting, next: 0, workspace };
    if kernel.tasks.len() > 1 && parallel::current_num_threads() > 1 {
        return worker.start(&kernel.tasks, &mut streams);
    }
    worker.workspace.prepare(&kernel.workspace_size, P * kernel.sides())?;
    worker.run(&[Task::Sequence(0..kernel.pattern.count())], &mut streams)
}

struct Worker<'a, const P: usize> {
    kernel: &'a Multifrontal<P>,
    values: &'a [f64],
    pivoting: &'a Pivoting<'a>,
    /// The next supernode.
    next: usize,
    workspace: &'a mut FrontWorkspace,
}

impl<const P: usize> Worker<'_, P> {
    fn start(&mut self, tasks: &[Task], streams: &mut Streams) -> Result<(), KernelError> {
        self.workspace
            .prepare(&WorkspaceSize::of(tasks, &self.kernel.pattern), P * self.kernel.sides())?;
        self.run(tasks, streams)
    }

    fn run(&mut self, tasks: &[Task], streams: &mut Streams) -> Result<(), KernelError> {
        let Self { kernel, values, pivoting, .. } = *self;
        for task in tasks {
            match task {
                Task::Sequence(range) => Simd::run(
                    #[inline(always)]
                    |simd| {
                        while self.next < range.end {
                            self.eliminate_next(simd, streams)?;
                        }
                        Ok(())
                    },
                )?,
                Task::Fork { before, first, subtree } => {
                    // The stream of `M` is empty if `L` serves as `M`.
                    let len = kernel.offsets[*first] - kernel.offsets[self.next];
                    let mut before_streams = streams
                        .each_mut()
                        .map(|stream| stream.split_off_mut(..len).unwrap_or_default());
                    let run_subtree = || {
                        let workspace = &mut FrontWorkspace::default();
                        let mut other =
                            Worker { kernel, values, pivoting, next: *first, workspace };
                        other.start(subtree, streams)?;
                        Ok((other.next, std::mem::take(&mut other.workspace.stack)))
                    };

                    let (before_result, subtree_result) =
                        parallel::join(|| self.run(before, &mut before_streams), run_subtree);
                    before_result?;
                    let (next, complement) = subtree_result?;
                    self.workspace.stack.extend(complement);
                    self.workspace.pending.push(next - 1);
                    self.next = next;
                }
            }
        }
        Ok(())
    }

    /// Assembles the next front from the entries of `A` and the complements of its children, and
    /// eliminates its columns.
    #[inline(always)]
    fn eliminate_next(&mut self, simd: Simd, streams: &mut Streams) -> Result<(), KernelError> {
        let kernel = self.kernel;
        let pattern = &*self.kernel.pattern;
        let supernode = self.next;
        let shape = Shape::new(pattern.shape(supernode));
        let sides = kernel.sides();
        let FrontWorkspace { pending, stack, front, scratch } = &mut *self.workspace;
        let aligned = front.as_ptr().align_offset(CACHE_LINE_BYTES).min(VALUES_PER_CACHE_LINE);
        let mut front = Front::<P>::zeroed(&mut front[aligned..], shape, sides, scratch);

        let slots = &kernel.slots[kernel.entries.pointers[supernode] as usize..];
        for (&entry, &slot) in kernel.entries.lists().cols(supernode).iter().zip(slots) {
            front.set(slot, self.values[entry as usize]);
        }
        while let Some(child) =
            pending.pop_if(|child| pattern.parents()[*child] == supernode as u32)
        {
            let indices = kernel.indices_in_parent(child);
            // SAFETY: by the invariants of `Pattern`, these indices ascend within this front.
            unsafe { front.pop_complement(stack, indices) };
        }

        front.eliminate(simd, pattern.list(supernode), self.pivoting, streams)?;
        front.push_complement(stack);
        pending.push(supernode);
        self.next += 1;
        Ok(())
    }
}
