//! Random edits of inputs and of own values. The client's own bookkeeping says what the system is.

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use crate::support::http::networks::Session;
use crate::support::http::server::TestServer;

const ORDER: usize = 3;
const NAMES: [&str; 4] = ["a", "b", "c", "d"];
/// The ends of the edges. `None` is ground.
const EDGES: [(usize, Option<usize>); 4] = [(0, Some(1)), (1, Some(2)), (0, None), (2, None)];

#[derive(Clone, Copy)]
enum Kind {
    Matrix,
    Edges,
}

/// An input that adds to one entry of `b`, and scales one edge or adds to one entry of `A`.
struct Input {
    value: f64,
    row: usize,
    coefficient: f64,
    /// The index into [`Model::own`].
    place: usize,
}

struct Model {
    kind: Kind,
    /// The weights of the edges, or else the entries of `A` by rows.
    own: Vec<f64>,
    b: [f64; ORDER],
    inputs: BTreeMap<&'static str, Input>,
    rng: ChaCha8Rng,
}

impl Model {
    fn new(kind: Kind) -> Self {
        let own = match kind {
            Kind::Matrix => vec![20.0, 1.0, 0.0, 0.0, 20.0, 0.0, 2.0, 0.0, 20.0],
            Kind::Edges => vec![1.0; EDGES.len()],
        };
        let rng = ChaCha8Rng::seed_from_u64(1);
        Self { kind, own, b: [1.0, 2.0, 3.0], inputs: BTreeMap::new(), rng }
    }

    fn creation(&mut self) -> Value {
        let inputs = [self.define("a"), self.define("b")];
        let mut system = json!({"vector": self.b, "inputs": inputs});
        match self.kind {
            Kind::Matrix => system["matrix"] = self.own.chunks(ORDER).collect(),
            Kind::Edges => {
                let from = EDGES.map(|(from, _)| from);
                let to = EDGES.map(|(_, to)| to);
                system["edges"] = json!({"from": from, "to": to, "weight": self.own});
            }
        }
        system
    }

    /// Adds or redefines an input, and returns its definition.
    fn define(&mut self, name: &'static str) -> Value {
        let given = self.rng.random_bool(0.5).then(|| self.rng.random_range(0.5..2.0));
        let earlier = self.inputs.get(name).map(|input| input.value);
        let row = self.rng.random_range(0..ORDER);
        let coefficient = self.rng.random_range(-3.0..3.0);
        let place = self.rng.random_range(0..self.own.len());
        let value = given.or(earlier).unwrap_or(1.0);
        self.inputs.insert(name, Input { value, row, coefficient, place });

        let mut input = json!({"name": name, "value": given, "b": {row.to_string(): coefficient}});
        match self.kind {
            Kind::Edges => input["edges"] = json!([place]),
            Kind::Matrix => {
                input["matrix"] =
                    json!({"rows": [place / ORDER], "cols": [place % ORDER], "values": [0.5]});
            }
        }
        input
    }

    /// Makes a random change, and returns the path and the body of its request.
    fn change(&mut self) -> (&'static str, Value) {
        let name = NAMES[self.rng.random_range(0..NAMES.len())];
        let value = self.rng.random_range(0.5..2.0);
        let row = self.rng.random_range(0..ORDER);
        let edit = match (self.rng.random_range(0..7), self.inputs.get_mut(name)) {
            (0..=2, Some(input)) => {
                input.value = value;
                return ("/inputs", json!({name: value}));
            }
            (3, Some(_)) => {
                self.inputs.remove(name);
                json!({"remove_inputs": [name]})
            }
            (4, _) => {
                self.b[row] += value;
                json!({"delta_costs": {"indices": [row], "values": [value]}})
            }
            (5, _) => self.set_own(value),
            _ => json!({"add_inputs": [self.define(name)]}),
        };
        ("/costs", edit)
    }

    fn set_own(&mut self, value: f64) -> Value {
        let place = self.rng.random_range(0..self.own.len());
        let (row, col) = (place / ORDER, place % ORDER);
        let is_diagonal = matches!(self.kind, Kind::Matrix) && row == col;
        let value = if is_diagonal { 20.0 + value } else { value };
        let old_value = std::mem::replace(&mut self.own[place], value);
        match self.kind {
            Kind::Edges => json!({"edge_updates": [{"edge": place, "weight": value}]}),
            Kind::Matrix => json!({"matrix_updates": [
                {"row": row, "col": col, "old_value": old_value, "new_value": value},
            ]}),
        }
    }

    /// Returns `b − A x`.
    fn residual(&self, x: &[f64]) -> [f64; ORDER] {
        let mut residual = self.b;
        let mut combined = self.own.clone();
        for input in self.inputs.values() {
            residual[input.row] += input.coefficient * input.value;
            match self.kind {
                Kind::Matrix => combined[input.place] += 0.5 * input.value,
                Kind::Edges => combined[input.place] *= input.value,
            }
        }

        for (place, value) in combined.into_iter().enumerate() {
            match self.kind {
                Kind::Matrix => residual[place / ORDER] -= value * x[place % ORDER],
                Kind::Edges => {
                    let (from, to) = EDGES[place];
                    let flow = value * (x[from] - to.map_or(0.0, |to| x[to]));
                    residual[from] -= flow;
                    if let Some(to) = to {
                        residual[to] += flow;
                    }
                }
            }
        }
        residual
    }

    #[track_caller]
    fn assert_matches(&self, session: &Session) {
        let x: Vec<f64> = serde_json::from_value(session.get("/solution")["x"].take()).unwrap();
        let residual = self.residual(&x);
        assert!(residual.iter().all(|entry| entry.abs() < 1e-6), "{residual:?}");

        let listed = session.inputs("").into_iter();
        let listed = listed.map(|input| json!([input["name"], input["value"]]));
        let expected = self.inputs.iter().map(|(name, input)| json!([name, input.value]));
        assert_eq!(Value::from_iter(listed), Value::from_iter(expected));
        assert_eq!(session.get("/system")["vector"], json!(self.b));
    }
}

fn check_random_changes(kind: Kind) {
    let server = TestServer::start();
    let open = |mut system: Value| {
        system["options"] = json!({"live": true, "tolerance": 1e-10});
        Session::open(server.address, &system)
    };
    let mut model = Model::new(kind);
    let mut session = open(model.creation());

    for step in 1..=100 {
        model.assert_matches(&session);
        let (path, body) = model.change();
        session.apply(path, body);

        // The download of a system can create another session, or replace its own.
        if step % 20 == 0 {
            session = open(session.get("/system"));
        } else if step % 10 == 0 {
            assert_eq!(session.put("/system", session.get("/system"))["status"], "accepted");
        }
    }
    model.assert_matches(&session);
}

#[test]
fn matrix_is_its_own_values_plus_its_inputs() {
    check_random_changes(Kind::Matrix);
}

#[test]
fn weights_are_their_own_values_times_their_inputs() {
    check_random_changes(Kind::Edges);
}
