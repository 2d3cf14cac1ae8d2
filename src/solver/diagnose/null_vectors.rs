//! Turns the solution of a pinned system into the diagnosis of the singular one.
//!
//! A residual in the row of a pin proves nothing by itself: the pin may have been guessed wrongly.
//! By the Fredholm alternative, the proof that there is no solution is a vector `w` with `wᵀ A = 0`
//! and `wᵀ b ≠ 0`.
//!
//! `A'` is `A` with the pins of `pins.rs` added. A solve with `A'` for the row of a pin gives a right null
//! vector `z`, with `A z = 0`. A solve with `A'ᵀ` for its column gives a left null vector `w`.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use faer::Mat;

use super::Scaling;
use super::pins::{MAX_NUMERICAL_PINS, PinKind, Pins};
use crate::direct::{Factor, Pin, null_space};
use crate::sparse::csr::{LinearSystem, Rows};
use crate::sparse::random::uniform_vector;
use crate::sparse::{convergence, floating, kernel, residual};
use crate::types::orientation::Orientation;
use crate::types::outcome::StopReason;
use crate::types::undetermined::{Freedom, MAX_LISTED_UNKNOWNS, Undetermined};

/// Maximum number of null vectors to compute. Each costs one solve.
const MAX_NULL_VECTORS: usize = 16;

/// Rounding error of a sum, relative to the sum of the magnitudes of its terms.
const ROUNDING_TOLERANCE: f64 = 64.0 * f64::EPSILON;

/// Maximum number of undetermined components or pinned unknowns that a message about a singular
/// system spells out.
const MAX_DESCRIBED_COMPONENTS: usize = 5;

/// Maximum number of undetermined components (groups of unknowns without a unique value) reported
/// for a singular system. Those on which `b` is inconsistent take priority.
const MAX_LISTED_COMPONENTS: usize = 100;

/// Entries of a null vector below this fraction of its largest entry are excluded from its support.
const SUPPORT_THRESHOLD: f64 = 1e-9;

/// The largest `|wᵀ A z| / (|w|ᵀ |A| |z|)` of a matrix that is exactly singular. The rounding
/// errors of its null vectors `w` and `z` enter only as a product, whereas a matrix that rounding
/// has made regular gives about ε.
const EXACT_SINGULARITY: f64 = 1e-28;

/// What is known about the solutions of a singular system. The default describes a regular one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Singularity {
    pub undetermined: Vec<Undetermined>,
    /// The number of further parts.
    pub omitted: usize,
    /// Whether rows are unsolved without a proof that the system is inconsistent.
    is_unproven: bool,
    /// Whether `A` may be regular as stored. Its exact solution is then unknown along the
    /// directions that were dropped.
    pub may_be_regular: bool,
}

impl Singularity {
    /// Returns the reason why there is no solution, if `b` is out of balance in some part. An imbalance
    /// without a proof is reported as a plain singularity, and the diagnosis is discarded.
    pub(crate) fn conclude(&mut self) -> Option<StopReason> {
        if self.is_unproven {
            *self = Self::default();
            let evidence = "and its null space could only be partly determined".to_owned();
            return Some(StopReason::Singular { evidence });
        }

        let unbalanced =
            Vec::from_iter(self.undetermined.iter().filter(|part| !part.is_balanced()));
        if unbalanced.is_empty() {
            return None;
        }

        let described = &unbalanced[..unbalanced.len().min(MAX_DESCRIBED_COMPONENTS)];
        let descriptions = Vec::from_iter(described.iter().map(|part| part.to_string()));
        let hints = Vec::from_iter(described.iter().map(|part| part.hint()));
        let mut evidence = format!("singular system: {}", descriptions.join("; "));
        let more = unbalanced.len() - described.len();
        if more > 0 {
            evidence += &format!("; further components omitted: {}", more + self.omitted);
        }
        Some(StopReason::Inconsistent { evidence, hint: hints.join("; ") })
    }

    /// Forgets the imbalances, because an unconverged `x` is no evidence of one.
    pub(crate) fn discard_imbalances(&mut self) {
        self.is_unproven = false;
        self.undetermined.iter_mut().for_each(|part| part.excess = 0.0);
    }

    /// Converts the diagnosis of a scaled system to the caller's scale.
    pub(crate) fn unscaled(mut self, scaling: Scaling) -> Self {
        for Undetermined { excess, .. } in &mut self.undetermined {
            *excess = scaling.unscale_norm(excess.abs()).copysign(*excess);
        }
        self
    }
}

/// A singular system with its pinned copy, and the factor of that copy if there is one.
pub(crate) struct PinnedSystem<'a> {
    original: &'a LinearSystem,
    pinned: Rows<'a>,
    factor: Option<&'a Factor>,
}

impl<'a> PinnedSystem<'a> {
    pub(crate) fn new(
        original: &'a LinearSystem,
        pinned: Rows<'a>,
        factor: Option<&'a Factor>,
    ) -> Self {
        Self { original, pinned, factor }
    }

    /// Solves with the pinned matrix or its transpose for a sparse right-hand side. Returns `None`
    /// without a factor, or if the result is not finite.
    fn solve(
        &self,
        orientation: Orientation,
        entries: impl IntoIterator<Item = (usize, f64)>,
    ) -> Option<Vec<f64>> {
        let factor = self.factor?;
        let mut b = vec![0.0; self.pinned.count()];
        entries.into_iter().for_each(|(index, value)| b[index] += value);
        let x = factor.solve_refined(self.pinned.into(), orientation, &b);
        kernel::max_abs(&x).is_finite().then_some(x)
    }

    /// Returns fewer pins if there are more than the nullity. A nearly singular matrix can receive
    /// too many. Costs two solves and two vectors per tentative pin.
    ///
    /// `P` and `Q` select the rows and columns of the pins and the diagonal matrix `S` holds their
    /// values, so that `A' = A + P S Qᵀ` is nonsingular. `A` has the same nullity as the small
    /// capacitance matrix `C = I − S Qᵀ A'⁻¹ P` (Sylvester's determinant identity). The null space
    /// of `C` determines which rows and columns to pin.
    pub(crate) fn essential_pins(&self, pins: &Pins, max_bytes: u64) -> Option<Pins> {
        let guessed = pins.tentative();
        let rows = self.original.rows();
        let bytes_per_pin = 2 * size_of::<f64>() * rows.count();
        let fits = (guessed.len() * bytes_per_pin) as u64 <= max_bytes;
        if pins.is_final || !fits || !(1..=MAX_NUMERICAL_PINS).contains(&guessed.len()) {
            return None;
        }

        let added = |&Pin { row, col }| {
            self.pinned.value_at(row, col as u32) - rows.value_at(row, col as u32)
        };
        let right = guessed.iter().map(|pin| self.solve(Orientation::Normal, [(pin.row, 1.0)]));
        let right: Vec<_> = right.collect::<Option<_>>()?;
        let left =
            guessed.iter().map(|pin| self.solve(Orientation::Transposed, [(pin.col, added(pin))]));
        let left: Vec<_> = left.collect::<Option<_>>()?;

        let capacitance = Mat::from_fn(guessed.len(), guessed.len(), |row, col| {
            f64::from(row == col) - added(&guessed[row]) * right[col][guessed[row].col]
        });
        let combine = |coefficients: &[f64], vectors: &[Vec<f64>]| {
            let mut sum = vec![0.0; rows.count()];
            for (coefficient, vector) in coefficients.iter().zip(vectors) {
                kernel::add_scaled(&mut sum, *coefficient, vector);
            }
            sum
        };

        let essential = null_space::find_dense_pins(
            &capacitance,
            pins.is_symmetric,
            |z| residual::distance_to_singular(rows, &combine(z, &right)),
            |w, z| residual::bilinear_backward_error(rows, &combine(w, &left), &combine(z, &right)),
        );

        let pin =
            |&(row, col): &(usize, usize)| Pin { row: guessed[row].row, col: guessed[col].col };
        let certain = pins.list.iter().filter(|(_, kind)| !kind.is_tentative()).cloned();
        let list = certain
            .chain(essential.iter().map(|position| (pin(position), PinKind::Numerical)))
            .collect();
        (essential.len() < guessed.len()).then_some(Pins { list, is_final: true, ..*pins })
    }

    /// Removes the null space from the solution `x` of the pinned system, and describes it.
    /// `is_negligible(row, residual, x_max)` decides whether a row counts as solved.
    pub(crate) fn release(
        &self,
        pins: &Pins,
        x: &mut [f64],
        is_negligible: impl Fn(usize, f64, f64) -> bool,
    ) -> Singularity {
        let rows = self.original.rows();
        let b = self.original.b();
        let guessed = pins.tentative();
        let proving_pin = self.find_inconsistent_pin(&guessed, x);
        let null_vectors = self.null_vectors(&guessed);
        remove_null_space(pins, &null_vectors, x);

        let scales = convergence::x_scales(&floating::component_roots(rows), b, x);
        let has_constant_left_vectors = pins.is_symmetric
            && pins.list.iter().all(|(_, kind)| matches!(kind, PinKind::Floating(_)));

        let mut undetermined = Vec::with_capacity(pins.list.len());
        let mut has_proof = false;
        for &(pin, ref kind) in &pins.list {
            // Unlike the residual, `wᵀ b` is free of the rounding and iteration errors of `x`.
            let from_left_vector = match kind {
                PinKind::Floating(part) if has_constant_left_vectors => {
                    let loads = Vec::from_iter(part.iter().map(|&row| b[row as usize]));
                    Some(imbalance(&vec![1.0; loads.len()], &loads))
                }
                _ if pins.list.len() > MAX_NULL_VECTORS => None,
                _ => self.left_vector(pin).map(|w| imbalance(&w, b) / w[pin.row]),
            };
            let residual = match from_left_vector {
                Some(residual) if residual.is_finite() => residual,
                Some(_) | None => self.row_residual(pin.row, x),
            };
            let excess =
                if is_negligible(pin.row, residual, scales[pin.row]) { 0.0 } else { residual };

            // An empty row or a floating component is dependent by construction.
            let is_dependent = !kind.is_tentative() || convergence::row_norm(rows, pin.row) == 0.0;
            has_proof |= excess != 0.0 && (is_dependent || proving_pin == Some(pin));
            undetermined.push(describe_part(rows, pin, kind, &null_vectors, excess));
        }

        let is_unproven = !has_proof && !undetermined.iter().all(Undetermined::is_balanced);
        let omitted = undetermined.len().saturating_sub(MAX_LISTED_COMPONENTS);
        if omitted > 0 {
            undetermined.sort_by_key(Undetermined::is_balanced);
            undetermined.truncate(MAX_LISTED_COMPONENTS);
        }
        let may_be_regular = !self.is_exactly_singular(pins);
        Singularity { undetermined, omitted, is_unproven, may_be_regular }
    }

    /// Returns one row of `b − A x`, computed in twice the working precision.
    fn row_residual(&self, row: usize, x: &[f64]) -> f64 {
        let rows = self.original.rows();
        let terms = rows.entries(row).map(|(col, a)| (a, x[col as usize]));
        kernel::error_free::subtract_products(self.original.b()[row], terms)
    }

    /// Returns the right null vectors of the `guessed` pins, unless there are too many. Each is keyed by
    /// its pinned unknown, at which it is 1.
    fn null_vectors(&self, guessed: &[Pin]) -> BTreeMap<usize, Vec<f64>> {
        let mut null_vectors = BTreeMap::new();
        if guessed.len() > MAX_NULL_VECTORS {
            return null_vectors;
        }

        for pin in guessed {
            let Some(mut z) = self.solve(Orientation::Normal, [(pin.row, 1.0)]) else { continue };
            let at_pin = z[pin.col];
            for entry in &mut z {
                *entry /= at_pin;
            }
            if kernel::max_abs(&z).is_finite() {
                null_vectors.insert(pin.col, z);
            }
        }
        null_vectors
    }

    /// Returns the left null vector that belongs to `pin`, if the pin is right.
    fn left_vector(&self, pin: Pin) -> Option<Vec<f64>> {
        self.solve(Orientation::Transposed, [(pin.col, 1.0)])
    }

    /// Returns one of the `guessed` pins whose row yields a vector `w` with `wᵀ A = 0` and
    /// `wᵀ b ≠ 0`. `x` solves the pinned system.
    fn find_inconsistent_pin(&self, guessed: &[Pin], x: &[f64]) -> Option<Pin> {
        // The residual of a pinned row is proportional to its pinned unknown.
        let mut suspects = Vec::from_iter(guessed.iter().copied().filter(|pin| x[pin.col] != 0.0));
        suspects.sort_by(|one, other| x[other.col].abs().total_cmp(&x[one.col].abs()));
        let transposed = OnceCell::new();
        let is_null = |w: &[f64]| {
            let rows =
                Rows::from_matrix(transposed.get_or_init(|| self.original.rows().transposed()));
            residual::distance_to_singular(rows, w) <= ROUNDING_TOLERANCE
        };
        suspects.into_iter().take(MAX_NULL_VECTORS).find(|pin| {
            let Some(w) = self.left_vector(*pin) else { return false };
            let noise = ROUNDING_TOLERANCE * kernel::max_abs(&w);
            let cleaned = Vec::from_iter(w.iter().map(|w| if w.abs() > noise { *w } else { 0.0 }));
            imbalance(&w, self.original.b()) != 0.0 && (is_null(&w) || is_null(&cleaned))
        })
    }

    /// Returns whether the pins belong to exact null vectors. For those that factorizations have
    /// found, it tests one random combination of the left ones with one of the right ones.
    fn is_exactly_singular(&self, pins: &Pins) -> bool {
        let found = || {
            pins.list.iter().filter(|(_, kind)| *kind == PinKind::Numerical).map(|(pin, _)| *pin)
        };
        let rows = self.original.rows();
        let count = found().count();

        // Scaling by the size of its row gives each pin the same influence.
        let weights = |seed| {
            let sizes = found().map(|pin| convergence::row_norm(self.pinned, pin.row));
            sizes.zip(uniform_vector(count, seed)).map(|(size, random)| size * (2.0 + random))
        };
        let test = || {
            let z = self.solve(Orientation::Normal, found().map(|pin| pin.row).zip(weights(1)))?;
            let w =
                self.solve(Orientation::Transposed, found().map(|pin| pin.col).zip(weights(2)))?;
            Some(residual::bilinear_backward_error(rows, &w, &z) <= EXACT_SINGULARITY)
        };

        let has_zero_sum = |&row: &u32| {
            let terms = rows.entries(row as usize).map(|(_, value)| (value, 1.0));
            kernel::error_free::subtract_products(0.0, terms) == 0.0
        };
        let is_exact = |(_, kind): &(Pin, PinKind)| match kind {
            PinKind::Floating(part) => part.iter().all(has_zero_sum),
            PinKind::Isolated | PinKind::Structural | PinKind::Numerical => true,
        };

        pins.list.iter().all(is_exact) && (count == 0 || test().unwrap_or(false))
    }
}

/// Describes the unknowns that `pin` determines, and whose `b` is out of balance by `excess`.
fn describe_part(
    rows: Rows,
    pin: Pin,
    kind: &PinKind,
    null_vectors: &BTreeMap<usize, Vec<f64>>,
    excess: f64,
) -> Undetermined {
    let (freedom, mut unknowns) = match kind {
        PinKind::Floating(part) => (Freedom::Constant, part.clone()),
        PinKind::Isolated => (Freedom::Arbitrary, vec![pin.col as u32]),
        PinKind::Structural | PinKind::Numerical => match null_vectors.get(&pin.col) {
            Some(z) => (classify_null_vector(rows, z), support(z)),
            None => (Freedom::Vector, vec![pin.col as u32]),
        },
    };
    let count = unknowns.len();
    unknowns.truncate(MAX_LISTED_UNKNOWNS);
    Undetermined { freedom, unknowns, count, row: pin.row as u32, col: pin.col as u32, excess }
}

/// Makes `x` orthogonal to the known null vectors, which are keyed by their pinned unknown.
fn remove_null_space(pins: &Pins, null_vectors: &BTreeMap<usize, Vec<f64>>, x: &mut [f64]) {
    for (pin, kind) in &pins.list {
        match kind {
            PinKind::Floating(part) => {
                let mean = part.iter().map(|&row| x[row as usize]).sum::<f64>() / part.len() as f64;
                for &row in part {
                    x[row as usize] -= mean;
                }
            }
            PinKind::Isolated => x[pin.col] = 0.0,
            PinKind::Structural | PinKind::Numerical => {}
        }
    }
    for (&col, z) in null_vectors {
        kernel::add_scaled(x, -x[col], z);
    }
    for z in orthonormalize(null_vectors.values()) {
        kernel::add_scaled(x, -kernel::dot(x, &z), &z);
    }
}

/// Returns `wᵀ b`, or 0 if rounding errors could explain it. Entries of `w` at rounding level are
/// treated as errors.
fn imbalance(w: &[f64], b: &[f64]) -> f64 {
    let noise = ROUNDING_TOLERANCE * kernel::max_abs(w);
    let mut sum = 0.0;
    let mut error = 0.0;
    for (w, b) in w.iter().zip(b) {
        let term = w * b;
        if w.abs() > noise {
            sum += term;
            error += ROUNDING_TOLERANCE * term.abs();
        } else {
            error += 2.0 * term.abs();
        }
    }
    if sum.abs() <= error { 0.0 } else { sum }
}

/// Classifies null vector `z` as a single free unknown, a constant shift or a general direction.
fn classify_null_vector(rows: Rows, z: &[f64]) -> Freedom {
    let nonzeros = support(z);
    let is_constant =
        z.iter().all(|z| z.abs() < ROUNDING_TOLERANCE || (z - 1.0).abs() < SUPPORT_THRESHOLD);
    match nonzeros[..] {
        [one] if (0..rows.count()).all(|row| rows.value_at(row, one) == 0.0) => Freedom::Arbitrary,
        _ if is_constant => Freedom::Constant,
        _ => Freedom::Vector,
    }
}

/// Returns the indices of the non-negligible entries of `z`.
fn support(z: &[f64]) -> Vec<u32> {
    let threshold = SUPPORT_THRESHOLD * kernel::max_abs(z);
    (0..).zip(z).filter(|(_, z)| z.abs() > threshold).map(|(index, _)| index).collect()
}

/// Returns an orthonormal basis for the span of `null_vectors`, by modified Gram-Schmidt.
fn orthonormalize<'a>(null_vectors: impl Iterator<Item = &'a Vec<f64>>) -> Vec<Vec<f64>> {
    let mut basis: Vec<Vec<f64>> = vec![];
    for vector in null_vectors {
        let mut z = vector.clone();
        for other in &basis {
            let projection = kernel::dot(&z, other);
            kernel::add_scaled(&mut z, -projection, other);
        }
        let norm = kernel::norm2(&z);
        if norm > SUPPORT_THRESHOLD * kernel::norm2(vector) {
            for z in &mut z {
                *z /= norm;
            }
            basis.push(z);
        }
    }
    basis
}
