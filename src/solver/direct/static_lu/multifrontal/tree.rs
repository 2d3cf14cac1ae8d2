//! The traversal of the elimination tree. Each supernode takes the Schur complements of its children
//! from a stack, and pushes its own. Large independent subtrees run in parallel. The children are
//! always added in the same order, so the thread count changes no bit.

use std::ops::Range;

use super::front::{Front, Scratch, Shape};
use super::{Multifrontal, allocate};
use crate::direct::KernelError;
use crate::direct::ordering::{NONE, Pattern};
use crate::direct::static_lu::Pivoting;
use crate::sparse::kernel::simd::Simd;
use crate::sparse::parallel;

/// A parallel task has at least this many operations, which take about 1 ms, and this share of all.
const MIN_TASK_FLOPS: f64 = 2e7;
const MIN_TASK_SHARE: f64 = 1.0 / 32.0;

/// The cost of assembling one entry of a front, in operations.
const ASSEMBLY_FLOPS: f64 = 40.0;

#[derive(Debug, Clone)]
pub(super) enum Task {
    Sequence(Range<usize>),
    /// Runs `before` in parallel with a whole `subtree`, which starts at the supernode `first`.
    Fork {
        before: Vec<Task>,
        first: usize,
        subtree: Vec<Task>,
    },
}

impl Task {
    /// Divides the tree into tasks, independently of the thread count.
    pub(crate) fn plan(pattern: &Pattern) -> Vec<Self> {
        let mut work = vec![0.0];
        let mut leaves = Vec::from_iter(0..pattern.count());
        for (at, &parent) in pattern.parents().iter().enumerate() {
            let shape = pattern.shape(at);
            work.push(work[at] + shape.flops() + ASSEMBLY_FLOPS * Shape::new(shape).len as f64);
            if parent != NONE {
                leaves[parent as usize] = leaves[parent as usize].min(leaves[at]);
            }
        }
        Self::split(0..pattern.count(), &work, &leaves)
    }

    /// `work` has the operations before each supernode, and `leaves` the start of its subtree.
    fn split(range: Range<usize>, work: &[f64], leaves: &[usize]) -> Vec<Self> {
        let least = MIN_TASK_FLOPS.max(MIN_TASK_SHARE * work[leaves.len()]);
        // A subtree is independent of everything before it.
        let overlap = |&root: &usize| {
            (work[root + 1] - work[leaves[root]]).min(work[leaves[root]] - work[range.start])
        };
        let roots = range.clone().filter(|root| overlap(root) >= least);
        let Some(root) = roots.max_by(|a, b| overlap(a).total_cmp(&overlap(b))) else {
            return vec![Self::Sequence(range)];
        };
        let first = leaves[root];
        let before = Self::split(range.start..first, work, leaves);
        let subtree = Self::split(first..root + 1, work, leaves);
        let mut tasks = Self::split(root + 1..range.end, work, leaves);
        tasks.insert(0, Self::Fork { before, first, subtree });
        tasks
    }
}

/// The memory of a worker, in values per plane.
#[derive(Debug, Clone, Default)]
pub(super) struct WorkspaceSize {
    /// The parent of each Schur complement on the stack, and the height of the stack with it.
    pending: Vec<(u32, u64)>,
    front: u64,
    stack: u64,
    /// The most that it holds together with the workers that it starts.
    pub peak: u64,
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
                Task::Sequence(range) => range.clone().for_each(|at| {
                    let shape = Shape::new(pattern.shape(at));
                    while self.pending.pop_if(|(parent, _)| *parent == at as u32).is_some() {}
                    self.front = self.front.max(shape.len as u64);
                    self.push(pattern.parents()[at], shape.complement().len as u64);
                }),
                Task::Fork { before, subtree, .. } => {
                    let earlier = std::mem::take(&mut self.peak);
                    let mut other = Self::default();
                    self.add(before, pattern);
                    other.add(subtree, pattern);
                    let (parent, len) = other.pending[0];
                    self.push(parent, len);
                    self.peak = earlier.max(self.peak + other.peak);
                }
            }
        }
    }

    fn push(&mut self, parent: u32, len: u64) {
        let height = len + self.pending.last().map_or(0, |&(_, height)| height);
        self.pending.push((parent, height));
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
        let front_len = planes * workspace_size.front as usize + 8;
        if self.front.len() < front_len {
            self.front = allocate(front_len)?;
        }
        Ok(())
    }
}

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
                    let len = kernel.offsets[*first] - kernel.offsets[self.next];
                    let mut own = streams
                        .each_mut()
                        .map(|stream| stream.split_off_mut(..len).unwrap_or_default());
                    let run_subtree = || {
                        let workspace = &mut FrontWorkspace::default();
                        let mut other =
                            Worker { kernel, values, pivoting, next: *first, workspace };
                        other.start(subtree, streams)?;
                        Ok((other.next, std::mem::take(&mut other.workspace.stack)))
                    };
                    let (own_result, subtree_result) =
                        parallel::join(|| self.run(before, &mut own), run_subtree);
                    own_result?;
                    let (next, complement) = subtree_result?;
                    self.workspace.stack.extend(complement);
                    self.workspace.pending.push(next - 1);
                    self.next = next;
                }
            }
        }
        Ok(())
    }

    #[inline(always)]
    fn eliminate_next(&mut self, simd: Simd, streams: &mut Streams) -> Result<(), KernelError> {
        let kernel = self.kernel;
        let pattern = &*self.kernel.pattern;
        let at = self.next;
        let shape = Shape::new(pattern.shape(at));
        let sides = kernel.sides();
        let FrontWorkspace { pending, stack, front, scratch } = &mut *self.workspace;
        let aligned = front.as_ptr().align_offset(64).min(8);
        let mut front = Front::<P>::zeroed(&mut front[aligned..], shape, sides, scratch);
        let slots = &kernel.slots[kernel.entries.pointers[at] as usize..];
        for (&entry, &slot) in kernel.entries.lists().cols(at).iter().zip(slots) {
            front.set(slot, self.values[entry as usize]);
        }
        while let Some(child) = pending.pop_if(|child| pattern.parents()[*child] == at as u32) {
            let indices = &kernel.relative[pattern.range(child)][pattern.width(child)..];
            // SAFETY: by the invariants of `Pattern`, these indices ascend within this front.
            unsafe { front.pop_complement(stack, indices) };
        }
        front.eliminate(simd, pattern.list(at), self.pivoting, streams)?;
        front.push_complement(stack);
        pending.push(at);
        self.next += 1;
        Ok(())
    }
}
