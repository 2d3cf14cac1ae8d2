//! The state that all cases start from: a factorization, its refined solution, and its islands.

use std::sync::Arc;

use super::flow_gain::FlowGain;
use crate::direct::{Convergence, Factor, InverseNorm, refine, subtract_scaled};
use crate::error::{Diagnosis, Error};
use crate::factorization::Factorization;
use crate::network::edges::Residual;
use crate::network::islands::Islands;
use crate::network::outputs::{Errors, Reading};
use crate::network::{Changes, Network, RoundingErrors, apply_update};
use crate::sparse::csr::{CsrMatrix, LinearSystem, Rows};
use crate::sparse::{convergence, kernel};
use crate::system::Storage;
use crate::types::cancel::CancelToken;
use crate::types::error_bound::BoundKind;
use crate::types::options::Options;
use crate::types::orientation::Orientation;
use crate::types::update::Update;

/// A residual counts as converged at this fraction of the sum of its terms.
pub(super) const TOLERANCE: f64 = 1e-13;
/// Maximum number of refinement steps.
pub(super) const MAX_REFINEMENTS: u32 = 3;
/// Allows for an underestimate of the largest entry of `A⁻¹`.
const SAFETY_FACTOR: f64 = 3.0;
/// The number of steps that estimate the largest entry of `A⁻¹`.
const ESTIMATOR_STEPS: usize = 2;

/// Estimates of the largest errors that a residual of norm 1 causes.
#[derive(Clone, Copy)]
pub(super) struct Gains {
    /// In `x`: the largest entry of `A⁻¹`.
    pub x: f64,
    /// In a flow: the largest flow for a unit injection.
    pub flow: f64,
}

/// The part of a [`Base`] that depends only on `A`.
#[derive(Debug)]
pub(crate) struct Inverse {
    pub factorization: Factorization,
    /// The weight of each row in the norm of a residual: 1 with edges, else `1 / ‖aᵢ‖₁`.
    pub(super) row_weights: Vec<f64>,
    /// An estimate of the largest entry of `A⁻¹` after that scaling, so that
    /// `‖A⁻¹ r‖∞` is at most about `gain · ‖r‖₁`.
    pub(super) gain: f64,
}

impl Inverse {
    /// Factorizes `a`, unless `previous` is its factorization or `shared` returns the factor of the
    /// solver.
    fn new(
        a: CsrMatrix,
        has_edges: bool,
        previous: Option<Arc<Self>>,
        shared: impl FnOnce(&CsrMatrix) -> Result<Option<Arc<Factor>>, Error>,
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<Arc<Self>, Error> {
        // A symbolic analysis of another pattern would make the result depend on the history.
        let pattern = Rows::from_matrix(&a).lists();
        let previous = previous.filter(|previous| previous.factorization.rows().lists() == pattern);
        if let Some(same) =
            previous.as_ref().filter(|previous| previous.factorization.rows().values() == a.data())
        {
            return Ok(Arc::clone(same));
        }

        let norms = convergence::row_norms(Rows::from_matrix(&a));
        let sizes =
            Vec::from_iter(norms.into_iter().map(|norm| if has_edges { 1.0 } else { norm }));

        let earlier = previous.and_then(|previous| previous.factorization.factor().cloned());
        let factorization = match shared(&a)? {
            Some(factor) => Factorization::from_factor(a, Some(factor), options.max_memory_bytes),
            None => Factorization::factorize(a, earlier, options.max_memory_bytes, cancel)?,
        };

        // The estimator cannot fail, so an error of one of its solves is reported afterward.
        let mut failure = None;
        let norm = InverseNorm::estimate(&sizes, ESTIMATOR_STEPS, |x, orientation| {
            match factorization.solve_with_bounds(x, orientation, cancel) {
                Ok(solution) => x.copy_from_slice(&solution.x),
                Err(error) => failure = Some(error),
            }
        });
        if let Some(error) = failure {
            return Err(error);
        }

        // The largest entry of the scaled inverse is the norm that goes with a 1-norm of the
        // residual.
        let gain =
            norm.row.iter().zip(&sizes).map(|(entry, size)| entry.abs() * size).fold(0.0, f64::max);
        let row_weights = sizes.into_iter().map(|size| size.recip().min(f64::MAX)).collect();
        Ok(Arc::new(Self { factorization, row_weights, gain }))
    }

    /// Returns the factor, for a caller that knows that there is one.
    pub(super) fn factor(&self) -> &Factor {
        self.factorization.factor().expect("compensation runs only with a factor")
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.factorization.memory_bytes() + size_of_val(&self.row_weights[..]) as u64
    }
}

#[derive(Debug)]
pub(super) struct Base {
    pub network: Network,
    /// The injection or, without edges, `b`.
    pub b: Vec<f64>,
    /// Inverts `A` with `pin_weight` added to the diagonal entry of each pin.
    pub inverse: Arc<Inverse>,
    pub islands: Islands,
    pub pin_weight: f64,
    /// The number of edges with a negative weight.
    pub negative_count: usize,
    pub flow_gain: FlowGain,
    /// The solution, followed by 0 for ground.
    pub x: Vec<f64>,
    pub residual: Residual,
}

impl Base {
    /// Solves the system, which must be that of the edges if `network` has any.
    pub(crate) fn new(
        system: (CsrMatrix, Vec<f64>),
        network: Network,
        previous: Option<Arc<Inverse>>,
        shared: impl FnOnce(&CsrMatrix) -> Result<Option<Arc<Factor>>, Error>,
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        let (mut a, b) = system;
        let mut islands = Islands::default();
        let mut pin_weight = 1.0;
        let mut negative_count = 0;
        if let Some(edges) = &network.edges {
            islands = Islands::find(edges, &Changes::default());
            negative_count = edges.negative_count();
            let total: f64 = edges.values.iter().map(|values| values.weight.abs()).sum();
            pin_weight = if total > 0.0 { total / edges.values.len() as f64 } else { 1.0 };
            for pin in islands.pins() {
                a[[pin as usize, pin as usize]] += pin_weight;
            }
        }

        let inverse = Inverse::new(a, network.has_edges(), previous, shared, options, cancel)?;
        let mut x = inverse.factorization.solve_with_bounds(&b, Orientation::Normal, cancel)?.x;
        x.push(0.0);
        let b = network.edges.as_ref().map_or(b, |edges| edges.injection.clone());
        let residual = Residual::default();

        let flow_gain = match &network.edges {
            Some(edges) if negative_count > 0 => {
                FlowGain::new(edges, &inverse.factorization, cancel)?
            }
            Some(_) | None => FlowGain::default(),
        };

        let mut base = Self {
            network,
            b,
            inverse,
            islands,
            pin_weight,
            negative_count,
            flow_gain,
            x,
            residual,
        };
        base.refine(cancel)?;
        Ok(base)
    }

    /// Refines `x` against the residual of the flows, as long as that improves it.
    fn refine(&mut self, cancel: &CancelToken) -> Result<(), Error> {
        let n = self.b.len();
        let unchanged = Changes::default();
        let mut r = self.x.clone();
        let measure = |base: &Self, x: &[f64], r: &mut [f64]| {
            let x = x.as_chunks().0;
            let r = r.as_chunks_mut().0;
            base.measure::<1>([(&unchanged, &base.islands)], x, r, |_, _| {})[0]
        };

        self.residual = measure(self, &self.x, &mut r);
        let target = TOLERANCE * self.residual.scale;
        let state = Convergence::of(self.residual.norm, f64::INFINITY, target);
        let mut result = Ok(());

        refine([state], MAX_REFINEMENTS, |_| {
            let factorization = &self.inverse.factorization;
            let step = match factorization.solve_with_bounds(&r[..n], Orientation::Normal, cancel) {
                Ok(solution) => solution.x,
                Err(error) => {
                    result = Err(error);
                    return [Convergence::Stalled];
                }
            };

            let x = Vec::from_iter(self.x.iter().zip(step).map(|(x, step)| x + step).chain([0.0]));
            let residual = measure(self, &x, &mut r);
            let state = Convergence::of(residual.norm, self.residual.norm, target);
            if residual.norm < self.residual.norm {
                self.x = x;
                self.residual = residual;
            }
            [state]
        });
        result
    }

    pub(crate) fn rows(&self) -> Rows<'_> {
        self.inverse.factorization.rows()
    }

    /// Computes the residuals `r` of `K` cases. `visit` receives the flows of each edge.
    pub(crate) fn measure<const K: usize>(
        &self,
        cases: [(&Changes, &Islands); K],
        x: &[[f64; K]],
        r: &mut [[f64; K]],
        visit: impl FnMut(usize, &[f64; K]),
    ) -> [Residual; K] {
        if let Some(edges) = &self.network.edges {
            return edges.measure(cases, x, r, visit);
        }

        let rows = self.rows();
        kernel::vectorized(
            #[inline(always)]
            || {
                for (row, (r, &b)) in r.iter_mut().zip(&self.b).enumerate() {
                    let mut sum = [b; K];
                    for (col, a) in rows.entries(row) {
                        subtract_scaled(&mut sum, a, &x[col as usize]);
                    }
                    *r = sum;
                }
            },
        );

        let mut norm = [0.0; K];
        let mut scale = [0.0; K];
        for (lane, (changes, _)) in cases.iter().enumerate() {
            for row in changes.rows() {
                let products = self.row_after(changes, row).map(|(col, a)| a * x[col][lane]);
                let add = |(sum, magnitude), term: f64| (sum + term, magnitude + term.abs());
                let (sum, magnitude) = products.fold((0.0, 0.0), add);
                r[row][lane] = self.b_after(changes, row) - sum;
                // The weight of an edited row may no longer be its norm.
                scale[lane] += self.inverse.row_weights[row] * magnitude;
            }
        }

        for ((r, x), weight) in r.iter().zip(x).zip(&self.inverse.row_weights) {
            (0..K).for_each(|lane| norm[lane] += weight * r[lane].abs());
            (0..K).for_each(|lane| scale[lane] += x[lane].abs());
        }
        std::array::from_fn(|lane| {
            let norm = norm[lane];
            let scale = scale[lane];
            Residual { norm, scale, bound: norm + 2.0 * f64::EPSILON * scale }
        })
    }

    pub(crate) fn b_after(&self, changes: &Changes, row: usize) -> f64 {
        crate::network::edges::lookup(&changes.b, row as u32).unwrap_or(self.b[row])
    }

    /// Iterates over a row of a system without edges after `changes`, in no particular order.
    pub(crate) fn row_after(
        &self,
        changes: &Changes,
        row: usize,
    ) -> impl Iterator<Item = (usize, f64)> {
        let first = changes.entries.partition_point(|(position, _)| position.row < row);
        let edited = &changes.entries[first..];
        let edited = &edited[..edited.partition_point(|(position, _)| position.row == row)];
        let stored = self.rows().entries(row).map(|(col, value)| (col as usize, value));
        stored
            .filter(|(col, _)| {
                edited.binary_search_by_key(col, |(position, _)| position.col).is_err()
            })
            .chain(edited.iter().map(|&(position, value)| (position.col, value)))
    }

    /// Returns the error bounds of a solution after `changes`, given the gains from its residual to `x`
    /// and to the flows.
    pub(crate) fn errors(&self, changes: &Changes, residual: Residual, gains: Gains) -> Errors {
        let sets_negative = changes.edges.iter().any(|(_, values)| values.weight < 0.0);
        let flow = self.network.edges.as_ref().and_then(|edges| {
            let old = changes.edges.iter().map(|&(edge, _)| edges.values[edge as usize]);
            let was_negative = old.filter(|values| values.weight < 0.0);
            let is_proven = was_negative.count() == self.negative_count && !sets_negative;
            is_proven.then_some(residual.bound)
        });
        let x = SAFETY_FACTOR * gains.x * residual.bound;
        let estimate = SAFETY_FACTOR * gains.flow * residual.bound;
        let estimated_flow = if sets_negative { f64::INFINITY } else { estimate };
        Errors { flow, estimated_flow, x, x_kind: BoundKind::Estimated }
    }

    /// Calls `read` with the solution of this system.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Reading) -> T) -> T {
        let changes = &Changes::default();
        let x = &|node| self.x[node as usize];
        let gains = Gains { x: self.inverse.gain, flow: self.flow_gain.value };
        let errors = self.errors(changes, self.residual, gains);
        read(&Reading { network: &self.network, changes, islands: &self.islands, x, errors })
    }

    /// Factorizes and solves the system after a `case` that adds or removes nodes or edges.
    pub(crate) fn restructured(
        &self,
        case: &Update,
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        let a = self.inverse.factorization.to_matrix();
        let system = LinearSystem::new(a, self.b.clone()).map_err(Diagnosis::System)?;
        let mut network = Some(self.network.clone());
        let mut storage = Storage::new(system);
        apply_update(case, &mut storage, &mut network, &mut RoundingErrors::default())?;
        let network = network.expect("an update does not remove the network");
        let system = network.system().unwrap_or_else(|| storage.into_system()).into_parts();
        let changed = Self::new(system, network.clone(), None, |_| Ok(None), options, cancel);
        changed.map_err(|error| error.with_labels(Some(&network)))
    }

    /// Factorizes and solves the system after `changes`.
    pub(crate) fn with_changes(
        &self,
        changes: &Changes,
        options: &Options,
        cancel: &CancelToken,
    ) -> Result<Self, Error> {
        let mut network = self.network.clone();
        network.assign(changes);
        let system = match &network.edges {
            Some(edges) => edges.system(),
            None => self.system_after(changes),
        };
        Self::new(system, network, Some(Arc::clone(&self.inverse)), |_| Ok(None), options, cancel)
            .map_err(|error| error.with_labels(Some(&self.network)))
    }

    /// Returns `A` and `b` of a system without edges after `changes`.
    fn system_after(&self, changes: &Changes) -> (CsrMatrix, Vec<f64>) {
        let n = self.b.len();
        let mut a = sprs::TriMatI::<f64, u32>::new((n, n));
        for row in 0..n {
            for (col, value) in self.row_after(changes, row) {
                a.add_triplet(row, col, value);
            }
        }
        let b = (0..n).map(|row| self.b_after(changes, row)).collect();
        (a.to_csr(), b)
    }
}

impl Changes {
    /// Returns the rows in which `A` or `b` is edited, ascending.
    fn rows(&self) -> Vec<usize> {
        let b_rows = self.b.iter().map(|&(row, _)| row as usize);
        let entry_rows = self.entries.iter().map(|(position, _)| position.row);
        let mut rows = Vec::from_iter(b_rows.chain(entry_rows));
        rows.sort_unstable();
        rows.dedup();
        rows
    }
}
