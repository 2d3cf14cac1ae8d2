//! What the handlers compute. The result for a matrix that is singular or not finite is NaN.

use numpy::Complex32;
use weir_solver::{
    CancelToken, Complex64, Error, ErrorKind, Factorization, Fallback, Orientation, Refine,
    SolveOptions,
};

use super::abi;
use super::array::{Buffers, Float};
use super::failure::Failure;
use super::matrices::Matrices;
use super::warning;
use crate::factorization::sequence::{self, Number};

/// A function of `data`, `indices` and `indptr`.
#[derive(Clone, Copy)]
pub(super) enum Operation {
    /// Solves for a fourth argument, which has the shape of the result.
    Solve(Orientation),
    /// Computes log |det A|, as a vector of length 1.
    Logdet,
    /// Computes the entry of `A⁻ᵀ` for each value, and 0 for the padding.
    LogdetGradient,
}

impl Operation {
    pub(super) fn run(self, buffers: Buffers) -> Result<(), Failure> {
        match buffers.dtype(0)? {
            abi::TYPE_F32 => self.run_as::<f32>(buffers),
            abi::TYPE_F64 => self.run_as::<f64>(buffers),
            abi::TYPE_C64 => self.run_as::<Complex32>(buffers),
            abi::TYPE_C128 => self.run_as::<Complex64>(buffers),
            _ => Err(Failure::invalid("expected data in single or double precision")),
        }
    }

    fn run_as<E: Float>(self, buffers: Buffers) -> Result<(), Failure> {
        let matrices = Matrices::<E>::new(&buffers)?;
        // XLA cannot cancel a call.
        let cancel = &CancelToken::new();
        match self {
            Self::Solve(orientation) => solve(&matrices, orientation, buffers, cancel),
            Self::Logdet => logdet(&matrices, buffers, cancel),
            Self::LogdetGradient => logdet_gradient(&matrices, buffers, cancel),
        }
    }
}

fn solve<E: Float>(
    matrices: &Matrices<E>,
    orientation: Orientation,
    buffers: Buffers,
    cancel: &CancelToken,
) -> Result<(), Failure> {
    let n = matrices.order();
    let rhs = buffers.argument::<E>(3)?;
    let mut output = buffers.into_result::<E>()?;
    if rhs.len != n || output.len != n || rhs.batch_shape != output.batch_shape {
        return Err(Failure::invalid("expected b and x with one shape, and one entry per row"));
    }

    let options = SolveOptions { orientation, refine: Refine::Lenient };
    let not_a_number = E::Double::from(f64::NAN);
    let mut b = vec![];
    let mut x = vec![];
    let mut finite_positions = vec![];
    matrices.for_each(&mut output, cancel, |member, output| {
        let len = member.positions.len() * n;
        if b.capacity() < len {
            weir_memory::require(2 * size_of::<E::Double>() * len)?;
            b.reserve_exact(len);
        }

        // A right-hand side that is not finite must not spoil the others.
        b.clear();
        finite_positions.clear();
        for &position in member.positions {
            let start = b.len();
            b.extend(rhs.get(position).iter().map(|value| value.to_double()));
            if sequence::are_finite(&b[start..]) {
                finite_positions.push(position);
            } else {
                b[start..].fill(not_a_number);
                output.store(position, &b[start..]);
                b.truncate(start);
            }
        }

        x.resize(b.len(), not_a_number);
        member.sequence.evaluate_next(member.values, &mut x, member.report, |lu, x| {
            lu.solve_with(&b, x, options, cancel).map(drop)
        })?;

        for (&position, solution) in finite_positions.iter().zip(x.chunks(n)) {
            output.store(position, solution);
        }
        Ok(())
    })
}

fn logdet<E: Float>(
    matrices: &Matrices<E>,
    buffers: Buffers,
    cancel: &CancelToken,
) -> Result<(), Failure> {
    let mut output = buffers.into_result::<E::Real>()?;
    matrices.for_each(&mut output, cancel, |member, output| {
        let mut logarithm = [0.0];
        member.sequence.evaluate_next(
            member.values,
            &mut logarithm,
            member.report,
            |lu, result| sequence::logdet(lu, result, cancel),
        )?;

        for &position in member.positions {
            output.store(position, &logarithm);
        }
        Ok(())
    })
}

fn logdet_gradient<E: Float>(
    matrices: &Matrices<E>,
    buffers: Buffers,
    cancel: &CancelToken,
) -> Result<(), Failure> {
    let mut output = buffers.into_result::<E>()?;
    let mut gradient = vec![];
    matrices.for_each(&mut output, cancel, |member, output| {
        gradient.resize(member.values.len(), E::Double::default());
        member.sequence.evaluate_next(
            member.values,
            &mut gradient,
            member.report,
            |lu, result| invert_with_warning(lu, result, cancel),
        )?;

        for &position in member.positions {
            output.store(position, &gradient);
        }
        Ok(())
    })
}

/// Computes the gradient of log |det A|, and warns first if that takes n slow solves.
fn invert_with_warning<T: Number>(
    lu: &Factorization<T>,
    result: &mut [T],
    cancel: &CancelToken,
) -> Result<(), Error> {
    match sequence::logdet_gradient(lu, Fallback::QuickSolves, result, cancel) {
        Err(error)
            if matches!(error.kind(), ErrorKind::PrecisionLimit | ErrorKind::MemoryBudget) =>
        {
            warning::SLOW_INVERSION.print();
            sequence::logdet_gradient(lu, Fallback::AnySolves, result, cancel)
        }
        outcome => outcome,
    }
}
