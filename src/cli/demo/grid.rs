//! The demo's own copy of the power grid, with which it checks the server's solutions.

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cli::demo::DemoError;
use crate::cli::demo::client::Client;

/// The server's default tolerance for the relative residual.
pub(crate) const TOLERANCE: f64 = 1e-8;

/// A DC model in MW, in the form of a request that creates a session.
#[derive(Serialize, Deserialize)]
pub(crate) struct Grid {
    #[serde(rename = "vector")]
    injections: Vec<f64>,
    edges: Lines,
}

/// The columns of a table of lines. An end that is `None` is the slack bus.
#[derive(Serialize, Deserialize)]
struct Lines {
    name: Vec<String>,
    from: Vec<Option<usize>>,
    to: Vec<Option<usize>>,
    weight: Vec<f64>,
    offset: Vec<f64>,
    limit: Vec<Option<f64>>,
}

impl Grid {
    pub(crate) fn unknowns(&self) -> usize {
        self.injections.len()
    }

    pub(crate) fn lines(&self) -> usize {
        self.edges.name.len()
    }

    /// Returns the flow on a line for the voltage angles `x`.
    fn flow(&self, line: usize, x: &[f64]) -> f64 {
        let Lines { from, to, weight, offset, .. } = &self.edges;
        let angle = |bus: Option<usize>| bus.map_or(0.0, |bus| x[bus]);
        weight[line] * (angle(from[line]) - angle(to[line])) + offset[line]
    }

    /// Computes `‖b − A x‖₂ / ‖b‖₂`, sharing no code with the solver.
    pub(crate) fn relative_residual(&self, x: &[f64]) -> f64 {
        self.imbalance(x) / self.imbalance(&vec![0.0; x.len()])
    }

    /// Returns the power that the lines carry away from `bus`.
    pub(crate) fn outflow(&self, bus: usize, x: &[f64]) -> f64 {
        self.injections[bus] - self.surplus(x)[bus]
    }

    fn imbalance(&self, x: &[f64]) -> f64 {
        self.surplus(x).iter().map(|power| power * power).sum::<f64>().sqrt()
    }

    /// Returns the power that the lines do not carry away from each bus.
    fn surplus(&self, x: &[f64]) -> Vec<f64> {
        let mut surplus = self.injections.clone();
        for line in 0..self.lines() {
            let flow = self.flow(line, x);
            if let Some(bus) = self.edges.from[line] {
                surplus[bus] -= flow;
            }
            if let Some(bus) = self.edges.to[line] {
                surplus[bus] += flow;
            }
        }
        surplus
    }
}

#[derive(Deserialize)]
pub(crate) struct Solution {
    pub x: Vec<f64>,
    pub error_bound: ErrorBound,
}

#[derive(Deserialize)]
pub(crate) struct ErrorBound {
    pub kind: String,
    pub absolute: f64,
}

#[derive(Deserialize)]
struct Session {
    session_id: String,
}

/// A live session, and a copy of its grid that receives the same changes.
pub(crate) struct LiveGrid {
    client: Client,
    session: Session,
    grid: Grid,
}

impl LiveGrid {
    /// Opens a session for the server's example of the European grid.
    pub(crate) async fn open(client: Client) -> Result<Self, DemoError> {
        let grid: Grid = client.get("/examples/case9241pegase.json").await?.json().await?;
        let path = "/api/v1/sessions?live=true";
        let session = client.post(path, &grid).await?.json().await?;
        Ok(Self { client, session, grid })
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn grid(&self) -> &Grid {
        &self.grid
    }

    pub(crate) fn path(&self, endpoint: &str) -> String {
        format!("/api/v1/sessions/{}/{endpoint}", self.session.session_id)
    }

    /// Sends an agent's value for the injection at `bus`.
    pub(crate) async fn report(
        &self,
        agent: &str,
        bus: usize,
        value: f64,
    ) -> Result<(), DemoError> {
        let costs = json!({"indices": [bus], "values": [value]});
        let report = json!({"type": "cost_report", "node_id": agent, "local_costs": costs});
        self.client.post(&self.path("costs"), &report).await?.json::<IgnoredAny>().await?;
        Ok(())
    }

    /// Sets the injection that the reports must lead to, in the copy only.
    pub(crate) fn expect_injection(&mut self, bus: usize, value: f64) {
        self.grid.injections[bus] = value;
    }

    /// Has the server check `probes` random rows, and returns whether they pass.
    pub(crate) async fn verify(&self, probes: usize) -> Result<bool, DemoError> {
        let request = json!({"session_id": self.session.session_id, "probe_count": probes});
        let result: Value = self.client.post("/api/v1/verify", &request).await?.json().await?;
        Ok(result["verified"] == true)
    }

    /// Multiplies a line's susceptance by `factor`, and returns the resulting version.
    pub(crate) async fn scale_line(
        &mut self,
        line: usize,
        factor: f64,
    ) -> Result<Value, DemoError> {
        let weight = &mut self.grid.edges.weight[line];
        *weight *= factor;
        let update = json!({"edge_updates": [{"edge": line, "weight": weight}]});
        let mut response: Value =
            self.client.post(&self.path("costs"), &update).await?.json().await?;
        Ok(response["system_version"].take())
    }

    /// Waits until all changes are solved, and returns all of `x`.
    pub(crate) async fn solution(&self) -> Result<Solution, DemoError> {
        self.client.get(&self.path("solution")).await?.json().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn residual_detects_a_wrong_solution_and_a_missed_update() {
        let body = json!({"vector": [2, 2], "edges": {
            "name": ["a", "b"], "from": [0, 1], "to": [1, null],
            "weight": [1, 4], "offset": [1, 0], "limit": [null, null],
        }});
        let mut grid: Grid = serde_json::from_value(body).unwrap();
        assert_eq!(grid.relative_residual(&[2.0, 1.0]), 0.0);
        assert!(grid.relative_residual(&[2.000_001, 1.0]) > TOLERANCE);
        grid.edges.weight[0] *= 1.01;
        assert!(grid.relative_residual(&[2.0, 1.0]) > TOLERANCE);
    }
}
