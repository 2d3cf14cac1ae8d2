//! How the accuracy of `x` is measured and bounded: the goal of a solve, the fused measurement of
//! its residual, proofs of H-matrices with directed rounding, and checksums of the system.

pub(crate) mod digest;
mod goal;
mod measurement;
pub(crate) mod replica;
mod residual;
pub(crate) mod residual_gap;
pub(crate) mod rounding;
pub(crate) mod scaling_vector;

pub(crate) use goal::Goal;
pub(crate) use measurement::{Measurement, MeasurementTree, RowData, Sums, reduce};
pub(crate) use residual::Residual;
pub(crate) use scaling_vector::{ScalingVector, ScalingVectorError};
