//! Finite element models without supports. They can move as rigid bodies, so their stiffness
//! matrices are singular up to rounding.

use super::*;

/// Young's modulus of steel, in Pa.
const YOUNGS_MODULUS: f64 = 2.1e11;
/// In m/s².
const GRAVITY: f64 = 9.81;
/// The mass at each node of a plane structure, in kg.
const NODE_MASS: f64 = 4.7;

/// Returns an Euler-Bernoulli steel beam without supports, under its own weight. Each node has a
/// deflection and a rotation.
fn free_beam(elements: usize) -> LinearSystem {
    const LENGTH: f64 = 7.3;
    const MASS_PER_LENGTH: f64 = 78.5;
    const SECOND_MOMENT_OF_AREA: f64 = 8.3e-6;

    let n = 2 * elements + 2;
    // The stiffness matrix and the load vector of one element of length `h`, up to their factors.
    let h = LENGTH / elements as f64;
    let stiffness = [
        [12.0, 6.0 * h, -12.0, 6.0 * h],
        [6.0 * h, 4.0 * h * h, -6.0 * h, 2.0 * h * h],
        [-12.0, -6.0 * h, 12.0, -6.0 * h],
        [6.0 * h, 2.0 * h * h, -6.0 * h, 4.0 * h * h],
    ];
    let load = [0.5, h / 12.0, 0.5, -h / 12.0];
    let stiffness_factor = YOUNGS_MODULUS * SECOND_MOMENT_OF_AREA / h.powi(3);

    let mut a = vec![vec![0.0; n]; n];
    let mut b = vec![0.0; n];
    for element in 0..elements {
        let first = 2 * element;
        for (i, stiffness_row) in stiffness.iter().enumerate() {
            b[first + i] -= GRAVITY * MASS_PER_LENGTH * h * load[i];
            for (j, &entry) in stiffness_row.iter().enumerate() {
                a[first + i][first + j] += stiffness_factor * entry;
            }
        }
    }
    system_from_dense(&a, b)
}

/// Returns a plane truss of irregular triangles without supports, under its own weight.
fn free_truss(nodes: usize) -> LinearSystem {
    const CROSS_SECTION: f64 = 3.1e-4;
    let mut rng = TestRng::seeded(4);
    let place = |node| [0.9 * node as f64 + 0.1 * rng.number(), 1.3 * (node % 2) as f64];
    let places = Vec::from_iter((0..nodes).map(place));
    let mut a = vec![vec![0.0; 2 * nodes]; 2 * nodes];

    // A bar joins each node `p` to the next two. Node `p` has the displacements `2 p` and `2 p + 1`.
    for p in 0..nodes {
        for q in p + 1..nodes.min(p + 3) {
            let [dx, dy] = [0, 1].map(|axis| places[q][axis] - places[p][axis]);
            let stiffness = YOUNGS_MODULUS * CROSS_SECTION / dx.hypot(dy).powi(3);
            let terms = [(2 * p, -dx), (2 * p + 1, -dy), (2 * q, dx), (2 * q + 1, dy)];
            for (i, u) in terms {
                for (j, v) in terms {
                    a[i][j] += stiffness * (u * v);
                }
            }
        }
    }
    system_from_dense(&a, [0.0, -GRAVITY * NODE_MASS].repeat(nodes))
}

/// Returns a steel beam in plane stress without supports, under its own weight. The mesh has
/// `length` × `height` nodes and linear triangles.
fn free_solid_beam(length: usize, height: usize) -> LinearSystem {
    let dx = 0.23;
    let dy = 0.11;
    let poisson_ratio = 0.3;
    let modulus = YOUNGS_MODULUS / (1.0 - poisson_ratio * poisson_ratio);
    // The gradients of the three shape functions of a triangle.
    let gradients = [[-1.0 / dx, -1.0 / dy], [1.0 / dx, 0.0], [0.0, 1.0 / dy]];

    let mut entries = vec![];
    for cell in (0..(length - 1) * height).filter(|cell| (cell + 1) % height != 0) {
        let far = cell + height + 1;
        // A cell has two triangles. `p` and `q` run over the six displacements of one, so that
        // `p / 2` is a corner and `p % 2` an axis.
        for nodes in [[cell, cell + height, cell + 1], [far, far - height, far - 1]] {
            for (p, q) in (0..6).flat_map(|p| (0..6).map(move |q| (p, q))) {
                let g = gradients[p / 2];
                let h = gradients[q / 2];
                let i = p % 2;
                let j = q % 2;
                let normal = g[i] * (modulus * if i == j { 1.0 } else { poisson_ratio }) * h[j];
                let shear = g[1 - i] * (modulus * (1.0 - poisson_ratio) / 2.0) * h[1 - j];
                // As in a finite element code, rounding leaves `A` slightly asymmetric.
                let value = (normal + shear) * dx * dy / 2.0;
                entries.push((2 * nodes[p / 2] + i, 2 * nodes[q / 2] + j, value));
            }
        }
    }

    let a = Matrix::from_triplets(2 * length * height, entries);
    a.into_system([0.0, -GRAVITY * NODE_MASS].repeat(length * height)).unwrap()
}

#[test]
fn unsupported_structure_under_gravity_is_reported_as_singular() {
    let beams = [3, 20, 150].map(|elements| ("beam", free_beam(elements)));
    let trusses = [4, 30, 200].map(|nodes| ("truss", free_truss(nodes)));
    let solids = [(20, 5), (80, 10), (100, 10), (120, 12), (130, 12), (60, 20)]
        .map(|(x, y)| ("solid beam", free_solid_beam(x, y)));
    for (name, system) in beams.into_iter().chain(trusses).chain(solids) {
        for mut solver in [cold_solver, unsolved].map(|open| open(&system, Options::default())) {
            let context = format!("{name} with {} unknowns", system.order());
            let error = settle(&mut solver).expect_err(&context);
            assert!(error.to_string().contains("singular"), "{context}: {error:?}");
        }
    }
}
