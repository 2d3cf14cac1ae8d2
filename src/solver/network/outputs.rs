//! The values of outputs, with their error bounds and limit states.

use super::edges::lookup;
use super::islands::Islands;
use super::{Changes, Network};
use crate::accuracy::rounding::{add_up, mul_up, sub_down, sum_slack};
use crate::types::error_bound::BoundKind;
use crate::types::network::{Id, Limits, NetworkError, NetworkField};

/// Which outputs a query returns.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum OutputSelection {
    /// The flows of all edges, followed by the other outputs.
    All,
    /// The outputs that have a limit.
    Limited,
    /// These outputs, in this order.
    Listed(Vec<Id>),
}

/// Where an output lies relative to its limits, given its error bound.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum LimitState {
    /// The value is inside its limits, or has none.
    Within,
    /// The value is outside its limits by more than its error bound.
    Violated,
    /// The value is within its error bound of a limit.
    Uncertain,
    /// The output has no value, because it depends on an island.
    Undetermined,
}

impl LimitState {
    /// Returns the name used in JSON, such as `violated`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Within => "within",
            Self::Violated => "violated",
            Self::Uncertain => "uncertain",
            Self::Undetermined => "undetermined",
        }
    }
}

/// The value of an output, such as the flow on an edge, with its error bound and limits.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct OutputValue {
    /// The name of the edge or output.
    pub name: String,
    /// Null if the output depends on an unbalanced island, or on the level of `x` in any island.
    pub value: Option<f64>,
    /// Bound on the absolute error of `value`. Without one it is infinite, which is null in JSON.
    /// For a flow it is proven if no weight is negative.
    #[cfg_attr(feature = "schemars", schemars(with = "Option<f64>"))]
    pub error_bound: f64,
    /// Whether `error_bound` is proven, estimated or missing.
    pub error_bound_kind: BoundKind,
    /// Where `value` lies relative to `min` and `max`, given its error bound.
    pub state: LimitState,
    /// The lower limit, in the units of `value`, if there is one.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Option::is_none"))]
    pub min: Option<f64>,
    /// The upper limit, in the units of `value`, if there is one.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Option::is_none"))]
    pub max: Option<f64>,
    /// `value` divided by the limit on its side of 0.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Option::is_none"))]
    pub loading: Option<f64>,
    /// In a what-if case: the value without the case.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "Option::is_none"))]
    pub base: Option<f64>,
}

impl OutputValue {
    /// Returns what ends the alert of an output that was removed or has lost its limits.
    pub fn cleared(name: String) -> Self {
        Self { state: LimitState::Within, ..describe(name, Limits::default(), None) }
    }

    /// Sets `loading` from the value and the limits.
    pub fn with_loading(self) -> Self {
        let loading = self.value.and_then(|value| {
            let limit = if value < 0.0 { self.min } else { self.max };
            Some(value / limit?)
        });
        Self { loading: loading.filter(|loading| loading.is_finite() && *loading >= 0.0), ..self }
    }

    /// Returns the state with hysteresis: an output whose `previous` state was violated remains so
    /// until it is inside its limits by `dead_band`, in its own units.
    pub fn state_after(&self, previous: LimitState, dead_band: f64) -> LimitState {
        let [min, max] = Limits { min: self.min, max: self.max }.range();
        let is_near = |value: f64| value > max - dead_band || value < min + dead_band;
        if previous == LimitState::Violated && self.value.is_some_and(is_near) {
            LimitState::Violated
        } else {
            self.state
        }
    }
}

/// A value with its error bound.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Estimate {
    pub value: f64,
    pub bound: f64,
    pub kind: BoundKind,
}

impl Estimate {
    pub(crate) fn state(self, limits: Limits) -> LimitState {
        let [min, max] = limits.range();
        let low = sub_down(self.value, self.bound);
        let high = add_up(self.value, self.bound);
        if low > max || high < min {
            LimitState::Violated
        } else if !limits.is_set() || (low >= min && high <= max) {
            LimitState::Within
        } else {
            LimitState::Uncertain
        }
    }
}

/// Bounds on the errors of a solution.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Errors {
    /// The proven bound for any flow. It is `‖r‖₁`, because without negative weights a unit
    /// injection sends at most one unit through an edge.
    pub flow: Option<f64>,
    /// The estimated bound for any flow otherwise, which may be infinite.
    pub estimated_flow: f64,
    /// The bound for any entry of `x`.
    pub x: f64,
    pub x_kind: BoundKind,
}

/// A solution of a network after `changes`, from which outputs are read.
pub(crate) struct Reading<'a> {
    pub network: &'a Network,
    pub changes: &'a Changes,
    pub islands: &'a Islands,
    /// Returns an entry of `x`, or 0 for ground.
    pub x: &'a dyn Fn(u32) -> f64,
    pub errors: Errors,
}

impl Reading<'_> {
    /// Evaluates the output `index`, unless it is undetermined.
    pub(crate) fn output(&self, index: usize) -> Option<Estimate> {
        let edges = self.network.edges.as_ref().filter(|edges| index < edges.values.len());
        let Some(edges) = edges else {
            let form = self.network.plain_output(index);
            return self.combination(&form.terms, form.offset);
        };

        let values = edges.values_after(self.changes, index as u32);
        if !values.is_in_service() {
            return Some(Estimate { value: 0.0, bound: 0.0, kind: BoundKind::Proven });
        }
        let [from, to] = edges.topology.ends[index];
        if self.islands.containing(from).is_some_and(|island| !island.is_balanced) {
            return None;
        }
        let value = values.flow((self.x)(from), (self.x)(to));
        Some(match self.errors.flow {
            Some(bound) => estimate(value, bound, BoundKind::Proven),
            None => {
                let magnitude = value.abs() + values.offset_scale();
                let from_x = self.propagate(value, 2.0 * values.weight.abs(), 2, magnitude);
                estimate(value, from_x.bound.min(self.errors.estimated_flow), self.errors.x_kind)
            }
        })
    }

    /// Evaluates `Σ coefficient · x[unknown] + offset`. In a balanced island only differences are
    /// determined, so its coefficients must sum to 0.
    pub(crate) fn combination(&self, terms: &[(u32, f64)], offset: f64) -> Option<Estimate> {
        let nonzero = terms.iter().filter(|&&(_, coefficient)| coefficient != 0.0);
        let in_island =
            |&(node, coefficient): &(u32, f64)| Some((self.islands.of(node)?, coefficient));
        let mut in_islands = Vec::from_iter(nonzero.filter_map(in_island));
        in_islands.sort_by_key(|&(group, _)| group);

        for terms in in_islands.chunk_by(|(group, _), (next, _)| group == next) {
            let mut sum = 0.0;
            let mut norm = 0.0;
            for &(_, coefficient) in terms {
                sum += coefficient;
                norm += coefficient.abs();
            }
            let (group, _) = terms[0];
            let island = &self.islands.groups[group].island;
            let is_determined = island.is_balanced && sum.abs() <= sum_slack(terms.len(), norm);
            if !is_determined {
                return None;
            }
        }

        let mut value = offset;
        let mut magnitude = offset.abs();
        let mut norm = 0.0;
        for &(node, coefficient) in terms {
            let term = coefficient * self.network.potential(node).unwrap_or_else(|| (self.x)(node));
            value += term;
            magnitude += term.abs();
            norm = add_up(norm, coefficient.abs());
        }
        Some(self.propagate(value, norm, terms.len(), magnitude))
    }

    /// Bounds a sum of `terms` products whose coefficients have the 1-norm `norm`.
    fn propagate(&self, value: f64, norm: f64, terms: usize, magnitude: f64) -> Estimate {
        let bound = add_up(mul_up(norm, self.errors.x), sum_slack(terms, magnitude));
        estimate(value, bound, self.errors.x_kind)
    }

    /// Returns the edges with a limit whose state may not be `Within`, in one pass. `x` must have the
    /// values of this reading, which must have no changes. Few edges are near a limit, so this spares
    /// the others the directed rounding of [`state`](Self::state).
    pub(crate) fn edges_near_limits(&self, x: &[f64]) -> Vec<usize> {
        /// Exceeds the relative rounding error that the bound of a flow includes.
        const ROUNDING: f64 = 64.0 * f64::EPSILON;

        let Some(edges) = &self.network.edges else { return vec![] };
        let limits = &self.network.limits[..edges.values.len()];
        if !self.islands.groups.is_empty() {
            return (0..limits.len()).filter(|&edge| limits[edge].is_set()).collect();
        }

        // Each margin is twice the bound of its flow, or more.
        let (fixed_margin, margin_per_weight) = match self.errors.flow {
            Some(bound) => (2.0 * bound + f64::MIN_POSITIVE.sqrt(), 0.0),
            None => (f64::MIN_POSITIVE.sqrt(), 4.0 * self.errors.x),
        };
        let mut near = vec![];
        let rows = edges.topology.ends.iter().zip(&edges.values).zip(limits);
        for (edge, ((&[from, to], values), limits)) in rows.enumerate() {
            let flow = values.flow(x[from as usize], x[to as usize]);
            let rounding = ROUNDING * (flow.abs() + values.offset_scale());
            let margin = fixed_margin + margin_per_weight * values.weight.abs() + rounding;
            let [min, max] = limits.range();
            let is_clear = flow - margin > min && flow + margin < max;
            if !is_clear && limits.is_set() {
                near.push(edge);
            }
        }
        near
    }

    pub(crate) fn limits(&self, index: usize) -> Limits {
        lookup(&self.changes.limits, index as u32).unwrap_or(self.network.limits[index])
    }

    pub(crate) fn state(&self, index: usize) -> LimitState {
        let state = |estimate: Estimate| estimate.state(self.limits(index));
        self.output(index).map_or(LimitState::Undetermined, state)
    }

    pub(crate) fn value(&self, index: usize) -> OutputValue {
        describe(self.network.output_name(index).to_owned(), self.limits(index), self.output(index))
    }

    pub(crate) fn entry(&self, unknown: usize) -> OutputValue {
        let estimate = self.combination(&[(unknown as u32, 1.0)], 0.0);
        describe(self.network.label(unknown).to_string(), Limits::default(), estimate)
    }
}

fn estimate(value: f64, bound: f64, kind: BoundKind) -> Estimate {
    if bound.is_finite() {
        Estimate { value, bound, kind }
    } else {
        Estimate { value, bound: f64::INFINITY, kind: BoundKind::None }
    }
}

fn describe(name: String, limits: Limits, estimate: Option<Estimate>) -> OutputValue {
    let Limits { min, max } = limits;
    // Adding 0 turns −0 into 0.
    let value = estimate.map(|estimate| estimate.value + 0.0);
    let output = OutputValue {
        name,
        value,
        error_bound: estimate.map_or(f64::INFINITY, |estimate| estimate.bound),
        error_bound_kind: estimate.map_or(BoundKind::None, |estimate| estimate.kind),
        min,
        max,
        loading: None,
        state: estimate.map_or(LimitState::Undetermined, |estimate| estimate.state(limits)),
        base: None,
    };
    output.with_loading()
}

impl Network {
    /// Returns the indices of the outputs that have a limit.
    pub(crate) fn limited_outputs(&self) -> Vec<usize> {
        (0..self.output_count()).filter(|&index| self.limits[index].is_set()).collect()
    }

    /// Returns the indices of the selected outputs.
    pub(crate) fn select(&self, selection: &OutputSelection) -> Result<Vec<usize>, NetworkError> {
        match selection {
            OutputSelection::All => Ok((0..self.output_count()).collect()),
            OutputSelection::Limited => Ok(self.limited_outputs()),
            OutputSelection::Listed(ids) => {
                let indices = resolve_all(ids, |id| self.output(id))?;
                // Only repeated names can exceed this, and they would make a short query expensive.
                let plain = indices.iter().filter(|&&index| index >= self.edge_count());
                let terms: usize = plain.map(|&index| self.plain_output(index).terms.len()).sum();
                if terms > Self::MAX_TERMS {
                    let expected =
                        format!("outputs with at most {} terms in total", Self::MAX_TERMS);
                    return Err(NetworkError::new(expected, terms));
                }
                Ok(indices)
            }
        }
    }
}

pub(crate) fn resolve_all(
    ids: &[Id],
    resolve: impl Fn(&Id) -> Result<usize, NetworkError>,
) -> Result<Vec<usize>, NetworkError> {
    let located =
        |(index, id)| resolve(id).map_err(|error| error.at(NetworkField::Selection, index));
    ids.iter().enumerate().map(located).collect()
}
