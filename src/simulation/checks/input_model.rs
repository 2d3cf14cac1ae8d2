//! The inputs that a simulated client declares on its network, and the oracle for their values. It
//! shares no code with the server's votes, and ignores the order in which values were delivered.

use std::collections::BTreeMap;

use weir_solver::Input;

use crate::checks::edge_table::EdgeTable;

/// Who sends the values of an input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Channel {
    Agents,
    Bridges,
}

/// How the system depends on an input.
#[derive(Debug, Clone, Copy)]
pub(crate) enum InputKind {
    /// It adds to the injections of these buses, with these coefficients.
    Load([(usize, f64); 2]),
    /// It multiplies the weight of this edge.
    Breaker(usize),
}

#[derive(Debug)]
pub(crate) struct DeclaredInput {
    pub name: &'static str,
    pub channel: Channel,
    pub kind: InputKind,
}

/// Both loads add to bus 2. Edge 1 has a parallel one and edge 5 is on the ring, so the breakers
/// leave no island.
pub(crate) static INPUTS: [DeclaredInput; 4] = [
    DeclaredInput {
        name: "reported load",
        channel: Channel::Agents,
        kind: InputKind::Load([(2, -1.0), (3, 0.5)]),
    },
    DeclaredInput {
        name: "reported breaker",
        channel: Channel::Agents,
        kind: InputKind::Breaker(1),
    },
    DeclaredInput {
        name: "bridged load",
        channel: Channel::Bridges,
        kind: InputKind::Load([(2, 2.0), (4, -1.0)]),
    },
    DeclaredInput {
        name: "bridged breaker",
        channel: Channel::Bridges,
        kind: InputKind::Breaker(5),
    },
];

/// Values of inputs, by name.
pub(crate) type InputValues = BTreeMap<&'static str, f64>;

impl Channel {
    pub(crate) fn inputs(self) -> impl Iterator<Item = &'static DeclaredInput> {
        INPUTS.iter().filter(move |input| input.channel == self)
    }
}

impl DeclaredInput {
    /// Returns the definition for the network of `table`. It has no value, so it changes nothing yet.
    fn definition(&self, table: &EdgeTable) -> Input {
        let input = Input::new(self.name);
        match self.kind {
            InputKind::Load(terms) => terms
                .into_iter()
                .fold(input, |input, (bus, factor)| input.with_b(table.label(bus), factor)),
            InputKind::Breaker(edge) => input.with_edge(table.output_name(edge)).binary(),
        }
    }

    fn initial_value(&self) -> f64 {
        match self.kind {
            InputKind::Load(_) => 0.0,
            InputKind::Breaker(_) => 1.0,
        }
    }
}

/// Returns the definitions of all inputs for the network of `table`.
pub(crate) fn input_definitions(table: &EdgeTable) -> Vec<Input> {
    INPUTS.iter().map(|input| input.definition(table)).collect()
}

/// Returns the network that has the own values of `table`, and these `values` of all inputs.
pub(crate) fn with_inputs(table: &EdgeTable, values: &InputValues) -> EdgeTable {
    let mut table = table.clone();
    for input in &INPUTS {
        let value = values[input.name];
        match input.kind {
            InputKind::Load(terms) => {
                for (bus, coefficient) in terms {
                    table.injection[bus] += coefficient * value;
                }
            }
            InputKind::Breaker(edge) => table.weights[edge] *= value,
        }
    }
    table
}

/// Whose values are ordered by their timestamps. All bridges share one order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    Honest(u8),
    Byzantine(u8),
    Bridge,
}

impl Origin {
    pub(crate) fn channel(self) -> Channel {
        match self {
            Self::Honest(_) | Self::Byzantine(_) => Channel::Agents,
            Self::Bridge => Channel::Bridges,
        }
    }

    pub(crate) fn is_honest_agent(self) -> bool {
        matches!(self, Self::Honest(_))
    }
}

/// Values that were measured at one `time`, in microseconds since the Unix epoch.
#[derive(Debug, Clone)]
pub(crate) struct Readings {
    pub time: i64,
    pub values: InputValues,
}

#[derive(Debug, Clone, Copy)]
struct Reading {
    time: i64,
    value: f64,
}

/// What has been delivered to one session.
#[derive(Debug, Default)]
pub(crate) struct InputModel {
    newest: BTreeMap<&'static str, BTreeMap<Origin, Reading>>,
    /// For each input, the values that honest agents have had since all agents last voted. It is
    /// empty until they first do, because the first agent of an input sets it alone.
    honest_values: BTreeMap<&'static str, Vec<f64>>,
}

impl InputModel {
    /// Records that the session has acknowledged `readings`.
    pub(crate) fn record(&mut self, origin: Origin, readings: &Readings) {
        for (&name, &value) in &readings.values {
            let newest = self.newest.entry(name).or_default();
            if newest.get(&origin).is_some_and(|known| known.time > readings.time) {
                continue;
            }

            newest.insert(origin, Reading { time: readings.time, value });
            if origin.is_honest_agent()
                && let Some(honest) = self.honest_values.get_mut(name)
            {
                honest.push(value);
            }
        }
    }

    /// Records that all agents vote, so that their earlier values no longer matter.
    pub(crate) fn record_full_vote(&mut self) {
        for (&name, newest) in &self.newest {
            let honest = newest.iter().filter(|(origin, _)| origin.is_honest_agent());
            self.honest_values.insert(name, honest.map(|(_, reading)| reading.value).collect());
        }
    }

    /// Returns whether all agents have voted together at some time.
    pub(crate) fn has_had_full_vote(&self) -> bool {
        !self.honest_values.is_empty()
    }

    /// Returns the median of the newest values of an input. One that bridges set has only one, and the
    /// number of agents is odd.
    pub(crate) fn expected(&self, input: &DeclaredInput) -> f64 {
        let Some(newest) = self.newest.get(input.name) else { return input.initial_value() };
        let mut values = Vec::from_iter(newest.values().map(|reading| reading.value));
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    }

    /// Returns the lowest and the highest value to which a minority of agents may move an input.
    pub(crate) fn honest_range(&self, input: &DeclaredInput) -> Option<(f64, f64)> {
        let values = self.honest_values.get(input.name)?.iter().copied();
        values.clone().reduce(f64::min).zip(values.reduce(f64::max))
    }
}
