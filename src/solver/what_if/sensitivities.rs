//! The derivatives of an output, from one transposed solve.

use super::WhatIf;
use super::ranking::largest;
use crate::error::Error;
use crate::network::inputs::{Declared, Place};
use crate::network::outputs::OutputValue;
use crate::types::cancel::CancelToken;
use crate::types::network::Id;
use crate::types::orientation::Orientation;

/// The largest derivatives of an output `y`, each list in descending order of magnitude. They have
/// no error bounds, and the lists are empty if `y` is undetermined.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct Sensitivities {
    /// The output `y`, with its current value.
    pub output: OutputValue,
    /// `∂y/∂bᵢ`, where ground balances the change. Unknowns in islands are omitted.
    pub b: Vec<BSensitivity>,
    /// `∂y/∂t` when the weight and offset of an edge are multiplied by `1 + t`.
    pub edges: Vec<EdgeSensitivity>,
    /// `∂y/∂Aᵢⱼ` for the stored entries of a system without edges.
    pub entries: Vec<EntrySensitivity>,
    /// `∂y/∂v` for the value `v` of an input. Inputs that act on an island are omitted.
    #[cfg_attr(feature = "serde", serde(default, skip_serializing_if = "Vec::is_empty"))]
    pub inputs: Vec<InputSensitivity>,
}

/// The derivative of an output with respect to an input.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct InputSensitivity {
    /// The name of the input.
    pub input: String,
    /// To first order, the change of the output `y` per unit added to the value of the input.
    pub derivative: f64,
}

/// The derivative of an output with respect to an entry of `b`.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct BSensitivity {
    /// The unknown `i` whose entry of `b` is varied, by its label or zero-based index.
    pub unknown: Id,
    /// `∂y/∂bᵢ`: the change of the output `y` per unit added to that entry of `b`.
    pub derivative: f64,
}

/// The derivative of an output with respect to the scale of an edge.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct EdgeSensitivity {
    /// The name of the edge whose weight and offset are multiplied by `1 + t`.
    pub edge: String,
    /// `∂y/∂t` at `t = 0`, in the units of the output `y`. To first order, scaling the edge up by 1
    /// % changes `y` by 1 % of this.
    pub derivative: f64,
}

/// The derivative of an output with respect to an entry of `A`.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct EntrySensitivity {
    /// The row `i` of the entry, by its label or zero-based index.
    pub row: Id,
    /// The column `j` of the entry, by its label or zero-based index.
    pub col: Id,
    /// `∂y/∂Aᵢⱼ`: to first order, the change of the output `y` per unit added to the entry.
    pub derivative: f64,
}

impl WhatIf {
    /// Returns the `count` largest derivatives of an output `y = cᵀx + d` of each kind. Costs one
    /// solve of `Aᵀz = c`, and O(nnz).
    ///
    /// # Errors
    /// Fails if the output does not exist, an iterative solve fails, or `cancel` is triggered.
    pub fn sensitivities(
        &self,
        output: &Id,
        count: usize,
        cancel: &CancelToken,
    ) -> Result<Sensitivities, Error> {
        let base = &self.base;
        let network = self.network();
        let n = network.order();
        let index = network.output(output)?;
        let output = base.read(|reading| reading.value(index));
        let count = if output.value.is_some() { count } else { 0 };

        let z = self.adjoint(index, cancel)?;

        let nodes = || (0..n).filter(|&node| !network.is_vacant(node));
        let grounded = nodes().filter(|&node| base.islands.of(node as u32).is_none());
        let b = top(grounded, count, |node| z[node]);
        let b =
            b.map(|(index, derivative)| BSensitivity { unknown: network.label(index), derivative });
        let inputs = self.input_sensitivities(index, &z, count);
        let mut result =
            Sensitivities { output, b: b.collect(), edges: vec![], entries: vec![], inputs };

        if let Some(edges) = &network.edges {
            let derivative = |edge: usize| {
                let [from, to] = edges.topology.ends[edge].map(|node| node as usize);
                let flow = edges.values[edge].flow(base.x[from], base.x[to]);
                (f64::from(edge == index) - (z[from] - z[to])) * flow
            };
            for (index, derivative) in top(0..network.edge_count(), count, derivative) {
                let edge = network.output_name(index).to_owned();
                result.edges.push(EdgeSensitivity { edge, derivative });
            }
        } else {
            let rows = base.rows();
            let stored =
                nodes().flat_map(|row| rows.cols(row).iter().map(move |&col| (row, col as usize)));
            for ((row, col), derivative) in top(stored, count, |(row, col)| -z[row] * base.x[col]) {
                let row = network.label(row);
                let col = network.label(col);
                result.entries.push(EntrySensitivity { row, col, derivative });
            }
        }
        Ok(result)
    }

    /// Returns the `count` largest derivatives of an `output` with respect to inputs, given `z = A⁻ᵀc`.
    fn input_sensitivities(&self, output: usize, z: &[f64], count: usize) -> Vec<InputSensitivity> {
        let derivative = |(name, declared): (_, &Declared)| {
            let terms = declared.terms.iter().map(|(place, coefficient)| {
                Some(coefficient * self.term_derivative(output, z, name, place)?)
            });
            Some((name, terms.sum::<Option<f64>>()?))
        };
        let derivatives = Vec::from_iter(self.network().inputs.iter().filter_map(derivative));

        let largest = top(0..derivatives.len(), count, |input| derivatives[input].1);
        let describe = |(input, derivative): (usize, f64)| {
            let (name, _) = derivatives[input];
            InputSensitivity { input: name.to_owned(), derivative }
        };
        largest.map(describe).collect()
    }

    /// Returns the derivative of an `output` with respect to the part of the input `name` at `place`, or
    /// `None` if that is in an island.
    fn term_derivative(&self, output: usize, z: &[f64], name: &str, place: &Place) -> Option<f64> {
        let network = self.network();
        let x = &self.base.x;
        let is_grounded = |node: u32| self.base.islands.of(node).is_none();
        match *place {
            Place::B(row) => is_grounded(row).then(|| z[row as usize]),
            Place::Entry(row, col) => Some(-z[row as usize] * x[col as usize]),
            Place::Edge(ref edge) => {
                let edges = network.edges.as_ref()?;
                let edge = network.find_output(edge)?;
                let ends = edges.topology.ends[edge];
                let [from, to] = ends.map(|node| node as usize);

                let difference = x[from] - x[to] - edges.values[edge].shift;
                let flow = network.inputs.weight_derivative(place, name) * difference;
                let share = f64::from(edge == output) - (z[from] - z[to]);
                ends.into_iter().all(is_grounded).then_some(share * flow)
            }
        }
    }

    /// Returns `z = A⁻ᵀc` for an output, followed by 0 for ground.
    pub(super) fn adjoint(&self, output: usize, cancel: &CancelToken) -> Result<Vec<f64>, Error> {
        let c = &self.gradient(output)[..self.network().order()];
        let factorization = &self.base.inverse.factorization;
        let mut z = factorization.solve_with_bounds(c, Orientation::Transposed, cancel)?.x;
        z.push(0.0);
        Ok(z)
    }

    /// Returns the coefficients `c` of an output, followed by that of ground.
    fn gradient(&self, index: usize) -> Vec<f64> {
        let network = self.network();
        let mut c = vec![0.0; network.order() + 1];
        let mut add = |terms: &[(u32, f64)]| {
            for &(node, coefficient) in terms {
                if network.potential(node).is_none() {
                    c[node as usize] += coefficient;
                }
            }
        };
        match network.edges.as_ref().filter(|edges| index < edges.values.len()) {
            Some(edges) => {
                let [from, to] = edges.topology.ends[index];
                let weight = edges.values[index].weight;
                add(&[(from, weight), (to, -weight)]);
            }
            None => add(&network.plain_output(index).terms[..]),
        }
        c
    }
}

/// Iterates over the `count` keys whose derivatives have the largest magnitude.
fn top<Key: Ord + Copy>(
    keys: impl Iterator<Item = Key>,
    count: usize,
    derivative: impl Fn(Key) -> f64,
) -> impl Iterator<Item = (Key, f64)> {
    let keys = largest(keys.map(|key| (key, derivative(key).abs())).collect(), count);
    keys.into_iter().map(move |key| (key, derivative(key) + 0.0))
}
