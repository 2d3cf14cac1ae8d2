//! Solves what-if cases, by the cheapest of three methods that converges.
//!
//! 1. A [`Compensation`] corrects the base solution. [`BLOCK_WIDTH`] cases are solved at once, one in each
//!    *lane* of a block of vectors.
//! 2. A case whose residual is then too large is refined on its own.
//! 3. Any other case is factorized from scratch.
//!
//! The pass that measures the residuals also compares each flow with a range. An edge whose flow is not
//! strictly inside its range is a *suspect*, so that a report need not examine the other edges.

use std::borrow::Cow;

use super::WhatIf;
use super::base::{Base, MAX_REFINEMENTS, TOLERANCE};
use super::compensation::Compensation;
use super::report::CaseMethod;
use crate::direct::{Convergence, refine};
use crate::error::{Diagnosis, Error};
use crate::factorization::BLOCK_WIDTH;
use crate::network::edges::Residual;
use crate::network::islands::{Islands, Search};
use crate::network::outputs::Reading;
use crate::network::{Changes, RoundingErrors, resolve_additions};
use crate::sparse::kernel::lanes::aligned_block;
use crate::sparse::kernel::vectorized;
use crate::types::cancel::CancelToken;
use crate::types::update::{EntryIndex, Update};

/// A case has also converged if its residual is within this factor of that of the base case.
const MAX_RESIDUAL_GROWTH: f64 = 4.0;

/// A case that is solved with the factorization of the base case.
struct Lane<'a> {
    /// The position among the cases of the call.
    index: usize,
    changes: Changes,
    islands: Cow<'a, Islands>,
    compensation: Compensation,
}

/// The solution of a case.
pub(super) struct Solved<'a> {
    pub reading: &'a Reading<'a>,
    /// The edges whose flows left their ranges, if those were checked.
    pub suspects: Option<&'a [usize]>,
    pub method: CaseMethod,
    /// Whether the case has its own nodes and edges, and therefore other indices.
    pub is_restructured: bool,
}

/// Receives the position and the outcome of each case, in any order.
pub(super) type Visitor<'a> = dyn FnMut(usize, Result<Solved, Error>) + 'a;

#[derive(Default)]
struct Workspace {
    search: Search,
    inverse: Vec<f64>,
    x: Vec<f64>,
    r: Vec<f64>,
}

impl WhatIf {
    /// Solves `cases`, and passes each result to `visit`. `ranges` has the range of the flow of each edge.
    pub(super) fn solve_cases(
        &self,
        cases: &[Update],
        ranges: &[[f64; 2]],
        cancel: &CancelToken,
        visit: &mut Visitor,
    ) -> Result<(), Error> {
        let mut lanes = vec![];
        let workspace = &mut Workspace::default();

        let from_scratch =
            |changes: &Changes| self.base.with_changes(changes, &self.options, cancel);

        for (index, case) in cases.iter().enumerate() {
            if is_structural(case) {
                let solved = self.base.restructured(case, &self.options, cancel);
                visit_from_scratch(index, case, solved, visit);
            } else {
                match self.changes(case) {
                    Ok(changes) => match self.lane(index, changes, workspace) {
                        Ok(lane) => lanes.push(lane),
                        Err(changes) => {
                            visit_from_scratch(index, case, from_scratch(&changes), visit)
                        }
                    },
                    Err(error) => visit(index, Err(error)),
                }
            }

            let is_last = index + 1 == cases.len();
            if lanes.len() == BLOCK_WIDTH || (is_last && !lanes.is_empty()) {
                let unconverged = self.solve_block(&lanes, ranges, workspace, visit);
                for lane in unconverged {
                    let solved = from_scratch(&lane.changes);
                    visit_from_scratch(lane.index, &cases[lane.index], solved, visit);
                }
                lanes.clear();
            }

            if cancel.is_cancelled() {
                return Err(Diagnosis::Cancelled.into());
            }
        }
        Ok(())
    }

    fn changes(&self, case: &Update) -> Result<Changes, Error> {
        let rows = self.base.rows();
        let b = |row| self.base.b[row];
        let entry = |EntryIndex { row, col }| rows.value_at(row, col as u32);
        let rounding = RoundingErrors::default();
        let resolved =
            resolve_additions(case, rows.count(), entry, Some(self.network()), &rounding);
        let changes = self.network().changes(&resolved.update, vec![], b, entry)?;
        Ok(Changes { limits: self.network().limit_changes(case)?, ..changes })
    }

    /// Prepares the compensation of a case, or returns its changes if there is none.
    fn lane(
        &self,
        index: usize,
        changes: Changes,
        workspace: &mut Workspace,
    ) -> Result<Lane<'_>, Box<Changes>> {
        let islands = match &self.network().edges {
            Some(edges) => self.base.islands.after(edges, &changes, &mut workspace.search),
            None => Cow::Borrowed(&self.base.islands),
        };
        match Compensation::new(&self.base, &changes, &islands, &mut workspace.inverse) {
            Some(compensation) => Ok(Lane { index, changes, islands, compensation }),
            None => Err(Box::new(changes)),
        }
    }

    /// Solves up to eight cases together, and returns those that do not converge.
    fn solve_block<'a>(
        &self,
        lanes: &'a [Lane],
        ranges: &[[f64; 2]],
        workspace: &mut Workspace,
        visit: &mut Visitor,
    ) -> Vec<&'a Lane<'a>> {
        let base = &self.base;
        let n = self.network().order();
        let x = aligned_block::<BLOCK_WIDTH>(&mut workspace.x, n + 1);
        let r = aligned_block::<BLOCK_WIDTH>(&mut workspace.r, n + 1);

        // Spare lanes repeat the last case.
        let block: [_; BLOCK_WIDTH] = std::array::from_fn(|slot| &lanes[slot.min(lanes.len() - 1)]);
        let sources = block.map(|lane| &lane.compensation.source[..]);
        x[..n].fill([0.0; BLOCK_WIDTH]);
        for (lane, entries) in sources.iter().enumerate() {
            entries.iter().for_each(|&(row, value)| x[row as usize][lane] += value);
        }

        // Each lane becomes `x + A⁻¹ g`, for the base solution `x` and the source `g` of its compensation.
        let source_rows = sources.into_iter().flatten().map(|&(row, _)| row);
        base.inverse.factor().solve_sparse(source_rows, &mut x[..n]);
        vectorized(
            #[inline(always)]
            || {
                x.iter_mut()
                    .zip(&base.x)
                    .for_each(|(x, base)| x.iter_mut().for_each(|x| *x += base))
            },
        );

        let mut suspects: [Vec<usize>; BLOCK_WIDTH] = Default::default();
        let residuals = base.measure(
            block.map(|lane| (&lane.changes, &*lane.islands)),
            x,
            r,
            #[inline(always)]
            |edge, flows| {
                let signs = sign_bits(flows, ranges[edge]);
                // The sign bit survives only if the flow is inside its range in every lane.
                if signs.into_iter().fold(-1, |all, sign| all & sign) >= 0 {
                    record_suspect(&mut suspects, edge, *flows, ranges[edge]);
                }
            },
        );

        let mut unconverged = vec![];
        for (slot, lane) in lanes.iter().enumerate() {
            let column =
                |block: &[[f64; BLOCK_WIDTH]]| block.iter().map(|row| [row[slot]]).collect();
            if residuals[slot].norm <= self.residual_limit(residuals[slot]) {
                self.visit_lane(
                    lane,
                    &|node| x[node as usize][slot],
                    Some(&suspects[slot]),
                    residuals[slot],
                    visit,
                );
            } else if let Some((x, residual)) = self.refine(lane, column(x), column(r)) {
                self.visit_lane(lane, &|node| x[node as usize][0], None, residual, visit);
            } else {
                unconverged.push(lane);
            }
        }
        unconverged
    }

    /// Returns the largest acceptable norm of `residual`. It is finite.
    fn residual_limit(&self, residual: Residual) -> f64 {
        let base = self.base.residual;
        (TOLERANCE * (residual.scale + base.scale) + MAX_RESIDUAL_GROWTH * base.norm).min(f64::MAX)
    }

    /// Refines the solution `x` of one lane, whose residual is `r`. Returns `None` unless that converges.
    fn refine(
        &self,
        lane: &Lane,
        mut x: Vec<[f64; 1]>,
        mut r: Vec<[f64; 1]>,
    ) -> Option<(Vec<[f64; 1]>, Residual)> {
        let n = self.network().order();
        let case = [(&lane.changes, &*lane.islands)];
        let mut residual = Residual { norm: f64::INFINITY, ..Residual::default() };
        let [state] = refine([Convergence::Improving], MAX_REFINEMENTS, |_| {
            let previous = residual.norm;
            lane.compensation.correct(&self.base, &mut r[..n], &mut x[..n]);
            [residual] = self.base.measure(case, &x, &mut r, |_, _| {});
            [Convergence::of(residual.norm, previous, self.residual_limit(residual))]
        });
        (state == Convergence::Converged).then_some((x, residual))
    }

    /// Passes on the solution `x` of a lane. It has no `suspects` if it was refined.
    fn visit_lane(
        &self,
        Lane { index, changes, islands, compensation }: &Lane,
        x: &dyn Fn(u32) -> f64,
        suspects: Option<&[usize]>,
        residual: Residual,
        visit: &mut Visitor,
    ) {
        let errors = self.base.errors(changes, residual, compensation.gains);
        let reading = &Reading { network: self.network(), changes, islands, x, errors };
        let method =
            if suspects.is_some() { CaseMethod::Compensation } else { CaseMethod::Refinement };
        visit(*index, Ok(Solved { reading, suspects, method, is_restructured: false }));
    }
}

/// Returns whether `case` adds or removes nodes or edges.
fn is_structural(case: &Update) -> bool {
    case.network_edits().is_some_and(|edits| edits.structure.first_field().is_some())
}

/// Passes on the result of the `case` at `index`, which was `solved` with a factorization of its own.
fn visit_from_scratch(
    index: usize,
    case: &Update,
    solved: Result<Base, Error>,
    visit: &mut Visitor,
) {
    match solved {
        Ok(changed) => changed.read(|reading| {
            let method = CaseMethod::FromScratch;
            let is_restructured = is_structural(case);
            visit(index, Ok(Solved { reading, suspects: None, method, is_restructured }));
        }),
        Err(error) => visit(index, Err(error)),
    }
}

/// Returns a negative number for each flow strictly inside the range. Unlike comparisons, these
/// integers are combined in vector registers.
#[inline(always)]
fn sign_bits<const K: usize>(flows: &[f64; K], [low, high]: [f64; 2]) -> [i64; K] {
    std::array::from_fn(|lane| {
        ((flows[lane] - high).to_bits() & (low - flows[lane]).to_bits()) as i64
    })
}

/// Adds `edge` to the suspects of each lane whose flow is not strictly inside `range`.
#[cold]
#[inline(never)]
fn record_suspect<const K: usize>(
    suspects: &mut [Vec<usize>; K],
    edge: usize,
    flows: [f64; K],
    range: [f64; 2],
) {
    let lanes = suspects.iter_mut().zip(sign_bits(&flows, range));
    lanes.filter(|(_, sign)| *sign >= 0).for_each(|(suspects, _)| suspects.push(edge));
}
