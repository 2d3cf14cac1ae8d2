//! Solves a changed system with the factorization of the unchanged one.
//!
//! A case changes `A` by `Δ` on a small set of unknowns `R`. With `Z = A⁻¹[R, R]`, its solution is
//! `x + A⁻¹ g`, where `(I + Δ Z) g` is the residual of `x` in the changed system. `x` is the
//! solution of the base case, `g` is called the *source*, and `I + Δ Z` is the capacitance matrix.
//!
//! Source: Alsac, Stott and Tinney, *Sparsity-oriented compensation methods for modified network
//! solutions*, IEEE Trans. Power Apparatus and Systems 102 (1983).

use super::base::{Base, Gains};
use crate::network::Changes;
use crate::network::islands::{Islands, PinnedIsland};
use crate::sparse::kernel::lanes::aligned_block;
use crate::types::orientation::Orientation;

/// A case whose `Δ` involves more unknowns is solved from scratch.
const MAX_RANK: usize = 32;
/// So is a case that enlarges `A⁻¹` by more than this factor, because it may be singular.
const MAX_GROWTH: f64 = 1e8;
/// The edited rows of `b` join the unknowns of `Δ` if there are at most this many.
const MAX_SOURCES: usize = MAX_RANK / 2;

pub(super) struct Compensation {
    /// `R`, ascending.
    unknowns: Vec<u32>,
    /// `Δ` and `(I + Δ Z)⁻¹`, by rows.
    delta: Vec<f64>,
    inverse: Vec<f64>,
    /// The entries of `g`. Those of one unknown add up.
    pub source: Vec<(u32, f64)>,
    /// The estimates of the largest entry of the changed `A⁻¹`, and of its largest flow.
    pub gains: Gains,
}

impl Compensation {
    /// Prepares a case that has the given `islands`. Returns `None` if it needs a factorization.
    pub(crate) fn new(
        base: &Base,
        changes: &Changes,
        islands: &Islands,
        scratch: &mut Vec<f64>,
    ) -> Option<Self> {
        let (entries, mut source) = differences(base, changes, islands);
        let mut unknowns = Vec::from_iter(entries.iter().flat_map(|&(row, col, _)| [row, col]));
        // A source outside `R` is left to the refinement, which costs several times as much.
        if !entries.is_empty() && changes.b.len() <= MAX_SOURCES {
            unknowns.extend(changes.b.iter().map(|&(node, _)| node));
        }
        unknowns.sort_unstable();
        unknowns.dedup();
        let size = unknowns.len();
        if size > MAX_RANK {
            return None;
        }

        let position = |node| unknowns.binary_search(&node);
        let mut delta = vec![0.0; size * size];
        let mut residual = vec![0.0; size];
        for (row, col, value) in entries {
            delta[position(row).ok()? * size + position(col).ok()?] += value;
        }

        // The part of the residual on `R` moves from `source` to `residual`.
        source.retain(|&(node, value)| match position(node) {
            Ok(index) => {
                residual[index] += value;
                false
            }
            Err(_) => true,
        });

        let z = base
            .inverse
            .factorization
            .factor()?
            .inverse_entries(&unknowns, aligned_block::<4>(scratch, base.b.len()));
        let mut capacitance = multiply(&delta, &z, size);
        for index in 0..size {
            capacitance[index * size + index] += 1.0;
        }
        let inverse = invert(capacitance, size)?;
        source.extend(unknowns.iter().copied().zip(multiply(&inverse, &residual, size)));

        // For a network, the maximum principle places the largest change of `A⁻¹` on `R × R`.
        let weights = unknowns.iter().map(|&node| base.inverse.row_weights[node as usize]).cycle();
        let changed = multiply(&z, &inverse, size).into_iter().zip(&z).zip(weights);
        let growth =
            changed.map(|((new, old), weight)| (new - old).abs() / weight).fold(0.0, f64::max);
        let base_gain = base.inverse.gain;
        let mut gain = base_gain + growth;
        let is_moderate = gain <= MAX_GROWTH * base_gain;
        if !is_moderate {
            return None;
        }

        if !base.network.has_edges() {
            // In general `A⁻¹` changes by `A⁻¹[:, R] (I + Δ Z)⁻¹ Δ A⁻¹[R, :]`.
            let core = multiply(&inverse, &delta, size).into_iter().enumerate();
            let weight = |index: usize| base.inverse.row_weights[unknowns[index / size] as usize];
            let norm: f64 = core.map(|(index, entry)| weight(index) * entry.abs()).sum();
            gain = base_gain + base_gain * base_gain * norm;
        }
        let gains = Gains { x: gain, flow: base.flow_gain.after(&unknowns, &inverse) };
        Some(Self { unknowns, delta, inverse, source, gains })
    }

    /// Adds the solution of the changed system for the right-hand side `r` to `x`, and overwrites
    /// `r`. Both have length n. Costs two solves.
    pub(crate) fn correct(&self, base: &Base, r: &mut [[f64; 1]], x: &mut [[f64; 1]]) {
        let mut add_solution = |r: &mut [[f64; 1]]| {
            base.inverse.factor().solve(r, Orientation::Normal);
            x.iter_mut().zip(&*r).for_each(|([x], [step])| *x += step);
        };
        add_solution(r);

        // `r` now holds the step. The second solve compensates for the effect of `Δ` on it.
        let size = self.unknowns.len();
        let nodes = self.unknowns.iter().map(|&node| node as usize);
        let step = Vec::from_iter(nodes.clone().map(|node| -r[node][0]));
        let source = multiply(&self.inverse, &multiply(&self.delta, &step, size), size);
        r.fill([0.0]);
        for (node, value) in nodes.zip(source) {
            r[node] = [value];
        }
        add_solution(r);
    }
}

/// The row, the column and the value of an entry.
type Triplet = (u32, u32, f64);

/// Returns the entries of `Δ`, and of the residual of the base solution in the changed system.
fn differences(
    base: &Base,
    changes: &Changes,
    islands: &Islands,
) -> (Vec<Triplet>, Vec<(u32, f64)>) {
    let mut entries = vec![];
    let x = |node: u32| base.x[node as usize];
    let b = changes.b.iter().map(|&(node, value)| (node, value - base.b[node as usize]));
    let mut source = Vec::from_iter(b);

    for &(position, value) in &changes.entries {
        let row = position.row as u32;
        let col = position.col as u32;
        let change = value - base.rows().value_at(position.row, col);
        entries.push((row, col, change));
        source.push((row, -change * x(col)));
    }

    if let Some(edges) = &base.network.edges {
        for &(edge, new) in &changes.edges {
            let [i, j] = edges.topology.ends[edge as usize];
            let old = edges.values[edge as usize];
            if i == j {
                continue;
            }
            let weight = new.weight - old.weight;
            let flow = new.flow(x(i), x(j)) - old.flow(x(i), x(j));
            entries.extend([(i, i, weight), (i, j, -weight), (j, i, -weight), (j, j, weight)]);
            source.extend([(i, -flow), (j, flow)]);
        }
        entries.retain(|&(row, col, _)| row.max(col) != edges.ground());
        source.retain(|&(node, _)| node != edges.ground());
    }

    // A new island gains a pin, and one that the case reconnects loses it.
    for &PinnedIsland { pin, .. } in islands.pins_missing_from(&base.islands) {
        entries.push((pin, pin, base.pin_weight));
    }
    for &PinnedIsland { pin, ref island } in base.islands.pins_missing_from(islands) {
        entries.push((pin, pin, -base.pin_weight));
        source.push((pin, island.imbalance));
    }
    (entries, source)
}

/// Multiplies a `size` × `size` matrix by a matrix with `size` rows. Both are stored by rows.
fn multiply(a: &[f64], b: &[f64], size: usize) -> Vec<f64> {
    let cols = b.len() / size.max(1);
    let entry = |row, col| (0..size).map(|k| a[row * size + k] * b[k * cols + col]).sum();
    (0..b.len()).map(|index| entry(index / cols, index % cols)).collect()
}

/// Inverts a small matrix by Gauss-Jordan elimination with partial pivoting, unless it is singular.
fn invert(mut a: Vec<f64>, size: usize) -> Option<Vec<f64>> {
    let mut inverse =
        Vec::from_iter((0..size * size).map(|index| f64::from(index % (size + 1) == 0)));
    for step in 0..size {
        let magnitude = |row: &usize| a[row * size + step].abs();
        let best = (step..size).max_by(|i, j| magnitude(i).total_cmp(&magnitude(j)))?;
        let pivot = a[best * size + step];
        for matrix in [&mut a, &mut inverse] {
            for col in 0..size {
                matrix.swap(step * size + col, best * size + col);
            }
            for value in &mut matrix[step * size..][..size] {
                *value /= pivot;
            }
        }

        for row in (0..size).filter(|row| *row != step) {
            let factor = a[row * size + step];
            for matrix in [&mut a, &mut inverse] {
                for col in 0..size {
                    matrix[row * size + col] -= factor * matrix[step * size + col];
                }
            }
        }
    }
    inverse.iter().all(|value| value.is_finite()).then_some(inverse)
}
