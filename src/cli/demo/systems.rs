//! The systems used by the demo. The power grids are embedded in the binary, so the demo works
//! without the repository.

use weir_formats::matrix_market::{ReadLimits, read_b, read_matrix};
use weir_solver::advanced::LinearSystem;
use weir_solver::gallery::{self, GalleryError};

/// A power grid embedded from the Matrix Market files in `scenarios/systems/`.
#[derive(Debug, Clone, Copy)]
pub struct Grid {
    pub name: &'static str,
    pub title: &'static str,
    pub matrix: &'static [u8],
    pub b: &'static [u8],
}

pub const IEEE_118: Grid = Grid {
    name: "ieee118",
    title: "The IEEE 118-bus power grid",
    matrix: include_bytes!("../../../scenarios/systems/ieee118.mtx"),
    b: include_bytes!("../../../scenarios/systems/ieee118_b.mtx"),
};

pub const PEGASE_9241: Grid = Grid {
    name: "case9241pegase",
    title: "The European high-voltage grid, 9,241 buses",
    matrix: include_bytes!("../../../scenarios/systems/case9241pegase.mtx"),
    b: include_bytes!("../../../scenarios/systems/case9241pegase_b.mtx"),
};

impl Grid {
    /// Parses a bundled power grid's Matrix Market files into `A` and `b` on the client side, so
    /// that solutions are checked independently of the server's copy.
    pub fn system(&self) -> LinearSystem {
        const BUNDLED: &str = "the bundled files are valid";
        let matrix = read_matrix(self.matrix, ReadLimits::default()).expect(BUNDLED);
        let b = read_b(self.b, matrix.rows).expect(BUNDLED);
        LinearSystem::assemble(matrix.rows, matrix.cols, matrix.arrays, b).expect(BUNDLED)
    }

    /// Builds the multipart body that `curl -F matrix=@… -F vector=@…` would send, with an optional
    /// `options` part.
    pub fn multipart_body(&self, options: Option<&str>) -> Vec<u8> {
        let mut body = vec![];
        append_part(&mut body, "matrix", self.matrix);
        append_part(&mut body, "vector", self.b);
        if let Some(options) = options {
            append_part(&mut body, "options", options.as_bytes());
        }
        body.extend_from_slice(format!("--{BOUNDARY}--\r\n").as_bytes());
        body
    }
}

const BOUNDARY: &str = "weir-demo-8f2c61d0";

/// Returns the `Content-Type` for [`Grid::multipart_body`].
pub fn multipart_content_type() -> String {
    format!("multipart/form-data; boundary={BOUNDARY}")
}

fn append_part(form: &mut Vec<u8>, name: &str, content: &[u8]) {
    let head = format!(
        "--{BOUNDARY}\r\ncontent-disposition: form-data; name=\"{name}\"; filename=\"{name}\"\r\n\
         content-type: application/octet-stream\r\n\r\n"
    );
    form.extend_from_slice(head.as_bytes());
    form.extend_from_slice(content);
    form.extend_from_slice(b"\r\n");
}

/// Builds the Poisson problem `−Δu = f` on a `side` × `side` grid.
///
/// # Errors
/// Returns an error if `side` is out of range.
pub fn poisson(side: usize) -> Result<LinearSystem, GalleryError> {
    gallery::poisson_2d(side, 1)
}

/// Computes `‖b − A x‖₂ / ‖b‖₂` with a naive loop that shares no code with the solver. Returns
/// infinity if `x` has the wrong length.
pub fn relative_residual(system: &LinearSystem, x: &[f64]) -> f64 {
    if x.len() != system.order() {
        return f64::INFINITY;
    }
    let rows = system.rows();
    let (mut residual, mut magnitude) = (0.0, 0.0);
    for (row, b) in system.b().iter().enumerate() {
        let (cols, values) = rows.row(row);
        let product: f64 = cols.iter().zip(values).map(|(&col, a)| a * x[col as usize]).sum();
        residual += (b - product).powi(2);
        magnitude += b.powi(2);
    }
    (residual / magnitude).sqrt()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn residual_check_detects_a_wrong_solution() {
        let (system, x) = gallery::with_known_solution(poisson(12).unwrap(), 3);
        assert!(relative_residual(&system, &x) < 1e-14);
        let mut wrong = x.clone();
        wrong[40] += 1e-3;
        assert!(relative_residual(&system, &wrong) > 1e-5);
        assert_eq!(relative_residual(&system, &x[1..]), f64::INFINITY);
    }

    #[test]
    fn bundled_grids_parse() {
        assert_eq!(IEEE_118.system().order(), 117);
        assert_eq!(PEGASE_9241.system().order(), 9_240);
    }
}
