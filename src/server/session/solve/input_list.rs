//! Lists a session's inputs with their values, reporters and quality.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::BTreeMap;

use weir_policy::reports::{InputId, InputQuality, Reports, StoredValue, VotingRules};
use weir_protocol::queries::inputs::{InputStatus, Reporter};
use weir_protocol::values::timestamp::Timestamp;
use weir_solver::{Id, Network, NetworkError, Solver};

use crate::query::{InputSelection, InputsQuery, InputsResult};
use crate::solve::Solve;

/// The work of listing one input or one reported value, in matrix entries.
const ENTRIES_PER_ITEM: usize = 32;

impl Solve {
    /// Returns the number of inputs that are not good.
    pub(crate) fn doubtful_inputs(&self) -> usize {
        self.reports.doubtful_count(self.solver.network())
    }

    /// Predicts the work of [`list_inputs`](Self::list_inputs), in matrix entries.
    pub(super) fn input_list_work(&self, selection: &InputSelection) -> u64 {
        let declared = self.solver.network().map_or(0, |network| network.inputs().len());
        let items = match &selection.names {
            Some(names) => names.len() * (1 + self.reports.slots.len()),
            None => declared + self.reports.votes().len() + self.reports.value_count(),
        };
        (ENTRIES_PER_ITEM * items + self.solver.order()) as u64
    }

    /// Lists the selected inputs, or only measures them if they exceed the memory of the query.
    ///
    /// # Errors
    /// Fails if a selected name is unknown.
    pub(crate) fn list_inputs(
        &self,
        query: &InputsQuery,
        rules: VotingRules,
    ) -> Result<InputsResult, NetworkError> {
        let agents = self.reports.slots.iter().map(|(name, slot)| (slot.index, name.as_str()));
        let lister = Lister {
            solver: &self.solver,
            reports: &self.reports,
            rules,
            agents: query.with_reporters.then(|| agents.collect()),
            own_b: OnceCell::new(),
        };

        let mut inputs = vec![];
        let mut bytes = 0;
        for id in lister.select(&query.selection) {
            let id = id?;
            let state = self.reports.quality_of(&id, self.solver.network(), rules.aggregation);
            if query.selection.only_doubtful && state == InputQuality::Good {
                continue;
            }
            let status = lister.describe(&id, state);
            bytes += status.memory_bytes();
            if bytes <= query.max_bytes {
                inputs.push(status);
            }
        }
        let inputs = (bytes <= query.max_bytes).then_some(inputs);
        Ok(InputsResult { system_version: self.system_version(), bytes, inputs })
    }
}

/// What is needed to describe the inputs of one session.
struct Lister<'a> {
    solver: &'a Solver,
    reports: &'a Reports,
    rules: VotingRules,
    /// The name of the agent in each slot, unless the caller may not see them.
    agents: Option<BTreeMap<u16, &'a str>>,
    /// `b` without the declared inputs. Computing it takes O(n).
    own_b: OnceCell<Cow<'a, [f64]>>,
}

impl<'a> Lister<'a> {
    fn select(
        &self,
        selection: &'a InputSelection,
    ) -> Box<dyn Iterator<Item = Result<InputId, NetworkError>> + '_> {
        if let Some(names) = &selection.names {
            return Box::new(names.iter().map(|name| self.find(name)));
        }
        let declared = self.solver.network().into_iter().flat_map(Network::inputs);
        let entries = self.reports.votes().keys().filter(|id| matches!(id, InputId::Entry(_)));
        Box::new(declared.map(|(name, _)| InputId::named(name)).chain(entries.cloned()).map(Ok))
    }

    /// Returns the declared input `name`, or else the entry of `b` that it spells.
    fn find(&self, name: &str) -> Result<InputId, NetworkError> {
        let entry = name.strip_prefix("b[").and_then(|rest| rest.strip_suffix(']'));
        match (self.solver.network().map(|network| network.input(name)), entry) {
            (Some(Ok(_)), _) => Ok(InputId::named(name)),
            (_, Some(entry)) => self.find_row(entry).map(InputId::Entry),
            (Some(Err(unknown)), None) => Err(unknown),
            (None, None) => Err(unknown_name("the name of an input (there are none)", name)),
        }
    }

    fn find_row(&self, text: &str) -> Result<usize, NetworkError> {
        if let Some(network) = self.solver.network().filter(|network| network.labels().is_some()) {
            return network.unknown(&Id::from(text));
        }
        let order = self.solver.order();
        let row = text.parse().ok().filter(|row| *row < order);
        row.ok_or_else(|| unknown_name(&format!("an index less than {order}"), text))
    }

    fn describe(&self, id: &InputId, state: InputQuality) -> InputStatus {
        let network = self.solver.network();
        let (name, value) = match id {
            InputId::Named(name) => {
                let value = network.and_then(|network| network.input(name).ok());
                (name.to_string(), value.expect("only declared inputs are selected"))
            }
            InputId::Entry(row) => match network.and_then(Network::labels) {
                Some(labels) => (format!("b[{}]", labels[*row]), self.own_b()[*row]),
                None => (format!("b[{row}]"), self.own_b()[*row]),
            },
        };
        InputStatus {
            name,
            value,
            time: self.reports.time_of(id).map(|unix_microseconds| Timestamp { unix_microseconds }),
            state,
            reporters: self.reporters(id),
            min_reporters: self.reports.quorum_of(id, self.rules),
        }
    }

    fn own_b(&self) -> &[f64] {
        self.own_b.get_or_init(|| match self.solver.network() {
            Some(network) => network.b().unwrap_or_else(|| network.own_b(self.solver.b())),
            None => Cow::Borrowed(self.solver.b()),
        })
    }

    fn reporters(&self, id: &InputId) -> Vec<Reporter> {
        let Some((agents, votes)) = self.agents.as_ref().zip(self.reports.votes().get(id)) else {
            return vec![];
        };
        let describe = |stored: &StoredValue| Reporter {
            node_id: agents[&stored.slot].to_owned(),
            value: stored.value,
            silent: stored.is_silent,
        };
        let mut reporters = Vec::from_iter(votes.values.iter().map(describe));
        reporters.sort_unstable_by(|one, other| one.node_id.cmp(&other.node_id));
        reporters
    }
}

fn unknown_name(expected: &str, name: &str) -> NetworkError {
    NetworkError { is_unknown_name: true, ..NetworkError::new(expected, format!("`{name}`")) }
}
