//! The open systems of an instance.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use weir_solver::advanced::{
    Alerts, Diagnosis, InputDocument, LinearSystem, Mode, SolverExt, UpdateDocument, WatchRules,
};
use weir_solver::{
    CancelToken, Error, Id, Input, LimitState, Matrix, Network, NetworkDefinition, OutputSelection,
    Report, Solver, Status, Update,
};

use crate::arrays::Arrays;
use crate::clock;
use crate::queries::Screening;
use crate::rejection::Rejection;
use crate::request::{Goal, OpenRequest, Request, parse_options};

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
        let response = match request {
            Request::Usage => self.usage(),
            Request::Open(request) => self.add(System::open(request, &mut input)?),
            Request::Replace { id, size, layout, free_bytes } => {
                let matrix = layout.take_matrix(size, &mut input);
                self.get(id).replace(matrix, &input.take_floats(), free_bytes)?;
                Value::Null
            }
            Request::Update { id, change } => {
                self.get(id).update(&change.take_update(&mut input))?;
                Value::Null
            }
            Request::Edit { id, update } => self.get(id).edit(&Update::from(*update))?,
            Request::Run { id, milliseconds, until } => {
                self.get(id).run(Duration::from_millis(milliseconds), &until)
            }

            Request::Solution { id } => self.get(id).solution(output),
            Request::State { id } => self.get(id).state(input.indices.pop_front(), output),
            Request::System { id } => {
                self.get(id).write_system(output);
                Value::Null
            }
            Request::Network { id } => self.get(id).network(),
            Request::Inputs { id, names } => self.get(id).inputs(names)?,
            Request::Outputs { id, selection } => self.get(id).outputs(&selection)?,
            Request::Alerts { id, reported, dead_band } => {
                self.get(id).alerts(reported, dead_band)?
            }
            Request::Sensitivities { id, output, largest } => {
                self.get(id).sensitivities(&output, largest)?
            }

            Request::StartQuery { id, cases, report } => {
                let query = self.next_id();
                self.get(id).start_query(query, cases, report)?
            }
            Request::ContinueQuery { id, query } => self.get(id).continue_query(query)?,
            Request::EndQuery { id, query } => {
                self.get(id).queries.remove(&query);
                Value::Null
            }
            Request::Close { id } => {
                self.open.remove(&id);
                Value::Null
            }
        };
        Ok(response)
    }

    fn usage(&self) -> Value {
        let bytes: u64 = self.open.values().map(System::memory_bytes).sum();
        json!({"bytes": bytes})
    }

    fn add(&mut self, system: System) -> Value {
        let id = self.next_id();
        self.open.insert(id, system);
        json!({"id": id})
    }

    /// Returns an unused ID for a system or a query.
    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn get(&mut self, id: u64) -> &mut System {
        self.open.get_mut(&id).expect("only open systems are used")
    }
}

impl System {
    fn open(request: OpenRequest, input: &mut Arrays) -> Result<Self, Rejection> {
        let OpenRequest { size, layout, network, inputs, free_bytes, options, is_live } = request;
        let matrix = layout.map(|layout| layout.take_matrix(size, input));
        let b = input.take_floats();
        let options = parse_options(&options)?;
        let inputs = inputs.into_iter().map(Input::from).collect();
        let definition = network.map(|network| NetworkDefinition { inputs, ..network });
        let mut network = definition.map(Network::restore).transpose()?;

        let system = match matrix {
            Some(matrix) => matrix.into_system(b),
            None => Ok(network.as_ref().and_then(Network::system).expect("it has edges")),
        };
        let mut system = system.map_err(|errors| Error::from(Diagnosis::System(errors)))?;
        if let Some(network) = &mut network {
            system = network.include_inputs(system)?;
        }

        let guess = input.floats.pop_front();
        let mode = if is_live { Mode::Live } else { Mode::Once };
        let mut solver = Solver::open(system, None, guess, options, mode)?;
        if let Some(network) = network {
            solver.set_network(network)?;
        }
        solver.limit_memory(free_bytes);
        Ok(Self { solver, strategy: None, queries: BTreeMap::new() })
    }

    fn memory_bytes(&self) -> u64 {
        let snapshots = self.queries.values().map(|query| query.snapshot.memory_bytes());
        self.solver.memory_bytes() + snapshots.sum::<u64>()
    }

    fn replace(&mut self, matrix: Matrix, b: &[f64], free_bytes: u64) -> Result<(), Error> {
        self.solver.replace(Some(matrix), Some(b))?;
        self.solver.limit_memory(free_bytes);
        self.strategy = None;
        Ok(())
    }

    fn update(&mut self, update: &Update) -> Result<(), Error> {
        self.solver.apply(update)?;
        self.strategy = None;
        Ok(())
    }

    fn edit(&mut self, update: &Update) -> Result<Value, Error> {
        let nodes = self.solver.apply_and_translate(update)?.nodes;
        self.strategy = None;
        let all = self.solver.network().and_then(Network::labels).unwrap_or_default();
        let labels = Vec::from_iter(nodes.into_iter().map(|node| (node, &all[node as usize])));
        Ok(json!({"size": self.solver.order(), "labels": labels}))
    }

    /// Writes `A` in CSR form, and `b`, both without the inputs.
    fn write_system(&self, output: &mut Arrays) {
        let mut matrix = self.solver.matrix();
        let mut b = self.solver.b().to_vec();
        if let Some(network) = self.solver.network().filter(|network| network.has_inputs()) {
            let system = LinearSystem::new(matrix, b).expect("a solver's system is valid");
            (matrix, b) = network.exclude_inputs(system).into_parts();
        }

        let (pointers, cols, values) = matrix.into_raw_storage();
        output.indices.extend([pointers, cols]);
        output.floats.extend([values, b]);
    }

    /// Returns the definition of the network. Its inputs have the form of the HTTP API.
    fn network(&self) -> Value {
        let network = self.solver.network();
        let mut definition = json!(network.map(Network::definition).unwrap_or_default());
        definition["inputs"] = json!(network.map(InputDocument::list).unwrap_or_default());
        definition
    }

    fn inputs(&self, names: Option<Vec<String>>) -> Result<Value, Error> {
        let none = Network::restore(NetworkDefinition::default())?;
        let network = self.solver.network().unwrap_or(&none);
        let describe = |(name, value): (&str, f64)| json!({"name": name, "value": value});
        let inputs: Vec<Value> = match names {
            Some(names) => {
                let find = |name: &String| {
                    network.input(name).map(|value| describe((name.as_str(), value)))
                };
                names.iter().map(find).collect::<Result<_, _>>()?
            }
            None => network.inputs().map(describe).collect(),
        };
        Ok(json!({"system_version": self.solver.version(), "inputs": inputs}))
    }

    fn outputs(&mut self, selection: &OutputSelection) -> Result<Value, Error> {
        let outputs = self.solver.outputs(selection)?;
        Ok(json!({"system_version": self.solver.version(), "outputs": outputs}))
    }

    fn alerts(&mut self, mut reported: Alerts, dead_band: f64) -> Result<Value, Error> {
        let values = self.solver.outputs(&OutputSelection::Limited)?;
        let rules = WatchRules { reports_only_changes: true, dead_band, defers_uncertainty: false };
        let outputs = reported.observe(&values, rules).outputs;
        Ok(json!({"system_version": self.solver.version(), "outputs": outputs}))
    }

    fn sensitivities(&mut self, output: &Id, largest: usize) -> Result<Value, Error> {
        let snapshot = self.solver.what_if()?;
        let sensitivities = snapshot.sensitivities(output, largest, &CancelToken::new())?;
        let mut result = json!(sensitivities);
        result["system_version"] = json!(self.solver.version());
        Ok(result)
    }

    fn start_query(
        &mut self,
        query: u64,
        cases: Option<Vec<UpdateDocument>>,
        report: Report,
    ) -> Result<Value, Rejection> {
        let screening = Screening::new(self.solver.what_if()?, cases, report)?;
        let started = json!({
            "query": query,
            "system_version": self.solver.version(),
            "base_violations": screening.snapshot.count_base(LimitState::Violated),
            "base_undetermined": screening.snapshot.count_base(LimitState::Undetermined),
        });
        self.queries.insert(query, screening);
        Ok(started)
    }

    fn continue_query(&mut self, query: u64) -> Result<Value, Error> {
        let screening = self.queries.get_mut(&query).expect("the query is open");
        let cases = screening.next_batch()?;
        Ok(json!({"cases": cases}))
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
        if let Some(strategy) = work.strategy {
            let earlier = self.strategy.map_or(Duration::ZERO, |(_, elapsed)| elapsed);
            self.strategy = Some((strategy.as_str(), earlier + work.elapsed));
        }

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
        let strategy = self
            .strategy
            .map(|(name, elapsed)| json!({"name": name, "elapsedMs": elapsed.as_secs_f64() * 1e3}));
        json!({
            "size": solver.order(),
            "version": solver.version(),
            "converged": solver.is_settled(),
            "iteration": solver.iterations(),
            "residualNorm": residual,
            "relativeResidual": if b_norm > 0.0 { residual / b_norm } else { residual },
            "errorBound": bound.absolute,
            "errorBoundKind": bound.kind.as_str(),
            "strategy": strategy,
            "error": solver.error().filter(|_| has_failed).map(Rejection::from),
        })
    }
}
