//! The open systems of an instance.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use weir_solver::advanced::{Alerts, Diagnosis, Mode, SolverExt, WatchRules};
use weir_solver::{
    CancelToken, Error, LimitState, Network, OutputSelection, Solver, Status, Update,
};

use crate::arrays::Arrays;
use crate::clock;
use crate::queries::Screening;
use crate::rejection::Rejection;
use crate::request::{Goal, Request, parse_options};

#[derive(Default)]
pub(crate) struct Systems {
    open: BTreeMap<u64, System>,
    last_id: u64,
}

struct System {
    solver: Solver,
    /// The strategy that has last worked on updates, and its time since the latest of them.
    strategy: Option<(&'static str, Duration)>,
    queries: BTreeMap<u64, Screening>,
}

impl Systems {
    pub(crate) fn execute(
        &mut self,
        request: Request,
        mut input: Arrays,
        output: &mut Arrays,
    ) -> Result<Value, Rejection> {
        match request {
            Request::Usage => {
                let bytes: u64 = self.open.values().map(System::memory_bytes).sum();
                return Ok(json!({"bytes": bytes}));
            }
            Request::Open { size, layout, network, free_bytes, options, is_live } => {
                let matrix = layout.map(|layout| layout.take_matrix(size, &mut input));
                let b = input.take_floats();
                let options = parse_options(&options)?;
                let network = network.map(Network::restore).transpose()?;
                let system = match matrix {
                    Some(matrix) => matrix.into_system(b),
                    None => Ok(network.as_ref().and_then(Network::system).expect("it has edges")),
                };
                let system = system.map_err(|errors| Error::from(Diagnosis::System(errors)))?;
                let guess = input.floats.pop_front();
                let mode = if is_live { Mode::Live } else { Mode::Once };
                let mut solver = Solver::open(system, None, guess, options, mode)?;
                if let Some(network) = network {
                    solver.set_network(network)?;
                }
                solver.limit_memory(free_bytes);
                self.last_id += 1;
                let system = System { solver, strategy: None, queries: BTreeMap::new() };
                self.open.insert(self.last_id, system);
                return Ok(json!({"id": self.last_id}));
            }
            Request::Replace { id, size, layout, free_bytes } => {
                let matrix = layout.take_matrix(size, &mut input);
                let system = self.get(id);
                system.solver.replace(Some(matrix), Some(&input.take_floats()))?;
                system.solver.limit_memory(free_bytes);
                system.strategy = None;
            }
            Request::Update { id, change } => {
                let system = self.get(id);
                system.solver.apply(&change.take_update(&mut input))?;
                system.strategy = None;
            }
            Request::Edit { id, update } => {
                return Ok(self.get(id).edit(&Update::from(*update))?);
            }
            Request::Run { id, milliseconds, until } => {
                return Ok(self.get(id).run(Duration::from_millis(milliseconds), &until));
            }
            Request::Solution { id } => return Ok(self.get(id).solution(output)),
            Request::State { id } => {
                return Ok(self.get(id).state(input.indices.pop_front(), output));
            }
            Request::System { id } => {
                let solver = &self.get(id).solver;
                let (pointers, cols, values) = solver.matrix().into_raw_storage();
                output.indices.extend([pointers, cols]);
                output.floats.extend([values, solver.b().to_vec()]);
            }
            Request::Network { id } => {
                let network = self.get(id).solver.network().map(Network::definition);
                return Ok(json!(network.unwrap_or_default()));
            }
            Request::Outputs { id, selection } => {
                let solver = &mut self.get(id).solver;
                let outputs = solver.outputs(&selection)?;
                return Ok(json!({"system_version": solver.version(), "outputs": outputs}));
            }
            Request::Alerts { id, reported, dead_band } => {
                return Ok(self.get(id).alerts(reported, dead_band)?);
            }
            Request::Sensitivities { id, output, largest } => {
                let solver = &mut self.get(id).solver;
                let mut result = json!(solver.what_if()?.sensitivities(
                    &output,
                    largest,
                    &CancelToken::new()
                )?);
                result["system_version"] = json!(solver.version());
                return Ok(result);
            }
            Request::StartQuery { id, cases, report } => {
                self.last_id += 1;
                let query = self.last_id;
                let system = self.get(id);
                let screening = Screening::new(system.solver.what_if()?, cases, report)?;
                let started = json!({
                    "query": query,
                    "system_version": system.solver.version(),
                    "base_violations": screening.snapshot.count_base(LimitState::Violated),
                    "base_undetermined": screening.snapshot.count_base(LimitState::Undetermined),
                });
                system.queries.insert(query, screening);
                return Ok(started);
            }
            Request::ContinueQuery { id, query } => {
                let screening = self.get(id).queries.get_mut(&query).expect("the query is open");
                return Ok(json!({"cases": screening.next_batch()?}));
            }
            Request::EndQuery { id, query } => drop(self.get(id).queries.remove(&query)),
            Request::Close { id } => drop(self.open.remove(&id)),
        }
        Ok(Value::Null)
    }

    fn get(&mut self, id: u64) -> &mut System {
        self.open.get_mut(&id).expect("only open systems are used")
    }
}

impl System {
    fn memory_bytes(&self) -> u64 {
        let snapshots = self.queries.values().map(|query| query.snapshot.memory_bytes());
        self.solver.memory_bytes() + snapshots.sum::<u64>()
    }

    fn edit(&mut self, update: &Update) -> Result<Value, Error> {
        let nodes = self.solver.apply_and_translate(update)?.nodes;
        self.strategy = None;
        let all = self.solver.network().and_then(Network::labels).unwrap_or_default();
        let labels = Vec::from_iter(nodes.into_iter().map(|node| (node, &all[node as usize])));
        Ok(json!({"size": self.solver.order(), "labels": labels}))
    }

    fn alerts(&mut self, mut reported: Alerts, dead_band: f64) -> Result<Value, Error> {
        let values = self.solver.outputs(&OutputSelection::Limited)?;
        let rules = WatchRules { reports_only_changes: true, dead_band, defers_uncertainty: false };
        let outputs = reported.observe(&values, rules).outputs;
        Ok(json!({"system_version": self.solver.version(), "outputs": outputs}))
    }

    /// Runs the solver for about `slice` at most.
    fn run(&mut self, slice: Duration, goal: &Goal) -> Value {
        /// Matrix entries between two looks at the clock, while there is no point to stop at.
        const IDLE_BUDGET: u64 = 100_000;
        let solver = &mut self.solver;
        let deadline = clock() + slice;
        let mut result = Ok(Status::Solving);
        while matches!(result, Ok(Status::Solving | Status::Settled)) && clock() < deadline {
            result = match (solver.is_settled(), goal) {
                (true, Goal::Settled) => break,
                (true, Goal::Idle) => solver.step(IDLE_BUDGET),
                (false, _) => solver.step(1),
            };
        }
        let work = std::mem::take(&mut solver.activity().work);
        let earlier = self.strategy.map_or(Duration::ZERO, |(_, elapsed)| elapsed);
        self.strategy = work
            .strategy
            .map(|strategy| (strategy.as_str(), earlier + work.elapsed))
            .or(self.strategy);
        json!({
            "is_settled": solver.is_settled(),
            "is_idle": result == Ok(Status::Idle),
            "error": result.err().map(Rejection::from),
        })
    }

    fn solution(&mut self, output: &mut Arrays) -> Value {
        let solution = self.solver.solution();
        output.floats.push_back(solution.x);
        json!({
            "version": self.solver.version(),
            "errorBound": solution.accuracy.error_bound.absolute,
            "errorBoundKind": solution.accuracy.error_bound.kind.as_str(),
            "residualNorm": solution.residual_norm,
            "roundingLimited": solution.accuracy.rounding_limited,
            "accuracyWarning": solution.accuracy.accuracy_warning,
            "undetermined": solution.accuracy.undetermined,
            "method": solution.method.as_str(),
            "iterations": solution.iterations,
        })
    }

    fn state(&mut self, indices: Option<Vec<u32>>, output: &mut Arrays) -> Value {
        let solver = &mut self.solver;
        let residual = solver.residual_norm();
        let bound = solver.error_bound();
        let b_norm = solver.state().b_norm;
        output.floats.push_back(match indices {
            Some(indices) => solver.x_at(&indices),
            None => solver.iterate(),
        });
        let has_failed = !solver.is_settled() && solver.next().is_none();
        json!({
            "size": solver.order(),
            "version": solver.version(),
            "converged": solver.is_settled(),
            "iteration": solver.iterations(),
            "residualNorm": residual,
            "relativeResidual": if b_norm > 0.0 { residual / b_norm } else { residual },
            "errorBound": bound.absolute,
            "errorBoundKind": bound.kind.as_str(),
            "strategy": self.strategy.map(|(name, elapsed)| json!({"name": name, "elapsedMs": elapsed.as_secs_f64() * 1e3})),
            "error": solver.error().filter(|_| has_failed).map(Rejection::from),
        })
    }
}
