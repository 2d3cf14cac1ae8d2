//! The iterations in single precision. The solution is chosen first, and the entries have so few
//! bits that `b = A x` is exact.

use std::collections::BTreeMap;

use super::support::*;
use crate::advanced::LinearSystem;
use crate::{BoundKind, Matrix, MethodName, Options, PreconditionerName, Solver, Update, gallery};

// The two methods that iterate on a copy of `A` in single precision.
const SWEEPS: (MethodName, PreconditionerName) =
    (MethodName::GaussSeidel, PreconditionerName::None);
const SSOR: (MethodName, PreconditionerName) = (MethodName::Cg, PreconditionerName::Ssor);

/// A matrix and the exact solution, from which `b` follows.
#[derive(Clone)]
struct Case {
    entries: BTreeMap<(usize, usize), f64>,
    x: Vec<f64>,
}

impl Case {
    /// Sums `terms` into a matrix, and chooses a solution of small integers.
    fn new(rng: &mut TestRng, n: usize, terms: Vec<(usize, usize, f64)>) -> Self {
        let mut entries = BTreeMap::new();
        for (i, j, a) in terms {
            *entries.entry((i, j)).or_default() += a;
        }
        Self { entries, x: Vec::from_iter((0..n).map(|_| 1.0 + rng.below(64) as f64)) }
    }

    /// Returns the matrix `I − damping · P`, where page `j` divides its rank among `links[j]`. The
    /// shares are rounded down to 16 bits.
    fn page_rank(rng: &mut TestRng, links: &[Vec<usize>], damping: f64) -> Self {
        let mut terms = vec![];
        for (page, targets) in links.iter().enumerate() {
            let share = (damping / targets.len() as f64 * 65_536.0).floor() / 65_536.0;
            terms.extend(targets.iter().map(|&target| (target, page, -share)));
            terms.push((page, page, 1.0));
        }
        Self::new(rng, links.len(), terms)
    }

    /// Node `k` is grounded by the conductance `grounds[k]`.
    fn laplacian(rng: &mut TestRng, n: usize, edges: &[[usize; 2]], grounds: &[f64]) -> Self {
        let mut terms = vec![];
        for &[i, j] in edges {
            let weight = 1.0 + ((i ^ j) % 7) as f64;
            terms.extend([(i, i, weight), (j, j, weight), (i, j, -weight), (j, i, -weight)]);
        }
        for (node, &ground) in grounds.iter().enumerate() {
            terms.push((node, node, ground));
        }
        Self::new(rng, n, terms)
    }

    fn system(&self) -> LinearSystem {
        let mut b = vec![0.0; self.x.len()];
        self.entries.iter().for_each(|(&(i, j), a)| b[i] += a * self.x[j]);
        let a = Matrix::from_triplets(b.len(), self.entries.iter().map(|(&(i, j), &a)| (i, j, a)));
        LinearSystem::new(a.into_csr().unwrap(), b).unwrap()
    }

    /// Changes the system of `solver` from this one to `next`. Returns how often the solver has
    /// set up its copy of `A` again.
    fn change_to(&mut self, next: Self, solver: &mut Solver) -> usize {
        let mut update = Update::new();
        for &(i, j) in self.entries.keys() {
            update.set_entry(i, j, 0.0);
        }
        for (&(i, j), &a) in &next.entries {
            update.set_entry(i, j, a);
        }
        for (i, &b) in next.system().b().iter().enumerate() {
            update.set_b(i, b);
        }
        solver.apply(&update).unwrap();

        *self = next;
        setups(&run(solver)).filter(|setup| setup.contains("sorted copy")).count()
    }

    /// Asserts that the error is within both its bound and `max_error`. Returns the kind of bound.
    fn check(&self, solver: &mut Solver, max_error: f64) -> BoundKind {
        solver.settle().unwrap();
        let error = max_difference(&solver.iterate(), &self.x);
        let bound = solver.error_bound();
        assert!(error <= bound.absolute.min(max_error), "{error:e}, {bound:?}");
        bound.kind
    }
}

fn method(solver: &Solver) -> (MethodName, PreconditionerName) {
    (solver.selection().method, solver.selection().preconditioner)
}

/// Returns the links of each page. The graph has hubs, dangling and isolated pages, and closed cycles.
fn web(rng: &mut TestRng, n: usize) -> Vec<Vec<usize>> {
    // Pages come in groups of five. A group has no links, is a cycle, or has random links, the first
    // of which leads to one of the hubs 10, 11 and 12.
    let links = |page: usize| match page / 5 % 4 {
        0 => vec![],
        1 => vec![page / 5 * 5 + (page + 1) % 5],
        _ => Vec::from_iter(
            (0..=rng.below(8)).map(|k| 10 + rng.below(if k == 0 { 3 } else { n - 10 })),
        ),
    };
    (0..n).map(links).collect()
}

/// Returns rings with random chords. Node `i` belongs to the component `i % parts`.
fn rings(rng: &mut TestRng, n: usize, parts: usize) -> Vec<[usize; 2]> {
    (0..n)
        .flat_map(|i| [1, 1 + rng.below(n / parts - 1)].map(|k| [i, (i + k * parts) % n]))
        .collect()
}

/// Applies small updates that spread over all rows, with and without new entries. The true residual
/// comes from the client's own copy of the system.
#[test]
fn routine_updates_meet_their_limit_without_allocating_a_vector() {
    // The last batch of rows, and its last slice, are incomplete.
    const ORDER: usize = 5_003;
    const CHANGE: f64 = 1e-4;
    let rng = &mut TestRng::seeded(1);
    let system = gallery::diagonally_dominant(ORDER, 5 * ORDER, 1).unwrap();
    let mut solver = live_solver(&system, Options::default());
    assert_eq!(method(&solver), SWEEPS);

    let mut rows = Vec::from_iter((0..ORDER).map(|row| Vec::from_iter(system.rows().entries(row))));
    let mut b = system.b().to_vec();
    let mut allocated = vec![];
    for step in 0..60 {
        let mut update = Update::new();
        for row in (step..ORDER).step_by(97).chain([ORDER - 1]) {
            let col = if step % 10 == 9 { rng.below(ORDER) } else { row };
            update.add_entry(row, col, CHANGE).add_b(row, CHANGE);
            rows[row].push((col as u32, CHANGE));
            b[row] += CHANGE;
        }
        solver.apply(&update).unwrap();
        allocated.push(allocation_counter::measure(|| solver.settle().unwrap()).bytes_total);

        let x = solver.iterate();
        let residuals = rows.iter().zip(&b).map(|(entries, b)| {
            b - entries.iter().map(|&(col, a)| a * x[col as usize]).sum::<f64>()
        });
        let residuals = Vec::from_iter(residuals);
        let norm = residuals.iter().map(|r| r * r).sum::<f64>().sqrt();
        assert!(max_abs(&residuals) <= 2e-4 * CHANGE, "step {step}");
        assert!((solver.residual_norm() - norm).abs() <= 1e-12, "step {step}");
        assert_eq!(solver.error_bound().kind, BoundKind::Proven);
    }

    allocated.sort_unstable();
    assert!(allocated[allocated.len() / 2] < ORDER as u64, "{allocated:?}");
}

/// Inserts and removes links and edges. The copy must follow exactly, or iterations would be lost.
pub(super) fn check_edits(n: usize, steps: usize) {
    let rng = &mut TestRng::seeded(1);
    let mut links = web(rng, n);
    let mut edges = rings(rng, n, 1);
    // A factor does not fit, so every version iterates.
    let options = Options { max_memory_bytes: 1_000 * n as u64, ..Options::default() };

    for expected in [SWEEPS, SSOR] {
        let mut next_case = || {
            links[rng.below(n)].push(rng.below(n));
            links[rng.below(n)].pop();
            edges[2 * rng.below(n) + 1] = [rng.below(n), rng.below(n)];
            if expected == SWEEPS {
                Case::page_rank(rng, &links, 0.85)
            } else {
                Case::laplacian(rng, n, &edges, &[1.0])
            }
        };

        let mut case = next_case();
        let mut setups = 0;
        let mut solver = live_solver(&case.system(), options.clone());
        for _ in 0..steps {
            let before = solver.iterations();
            setups += case.change_to(next_case(), &mut solver);
            case.check(&mut solver, 1e-3);
            let mut fresh = cold_solver(&case.system(), options.clone());
            finish(&mut fresh);
            assert!(solver.iterations() - before <= fresh.iterations() * 5 / 4 + 2, "{expected:?}");
        }

        assert_eq!(method(&solver), expected);
        assert!(setups <= 1 + steps / 20, "{setups} setups");
    }
}

#[test]
fn copy_follows_inserted_and_removed_entries_without_a_new_setup() {
    check_edits(6_000, 25);
}

#[test]
fn proven_bounds_hold_on_web_graphs_with_any_damping_and_row_scale() {
    for (seed, damping) in (0..12).zip([0.5, 0.85, 0.97, 0.999].repeat(3)) {
        let rng = &mut TestRng::seeded(seed);
        let n = 1_000;
        let mut links = web(rng, n);
        let exponent = [0, 10, 60][seed as usize / 4];
        let scales =
            Vec::from_iter((0..n).map(|_| 2f64.powi(exponent * (rng.below(3) as i32 - 1))));
        let mut next_case = || {
            links[rng.below(n)].push(rng.below(n));
            let mut case = Case::page_rank(&mut TestRng::seeded(seed), &links, damping);
            case.x[rng.below(n)] += 1.0;
            if exponent > 0 {
                // The rows of the transpose are dominant at any scale.
                case.entries =
                    case.entries.iter().map(|(&(i, j), a)| ((j, i), a * scales[j])).collect();
            }
            case
        };
        let mut case = next_case();
        let mut solver = cold_solver(&case.system(), Options::default());
        for _ in 0..10 {
            let kind = case.check(&mut solver, 1e-2);
            assert_eq!(kind, BoundKind::Proven, "seed {seed}");
            case.change_to(next_case(), &mut solver);
        }
        assert_eq!(method(&solver) == SWEEPS, exponent < 60 && damping < 0.98, "seed {seed}");
    }
}

#[test]
fn anderson_acceleration_removes_the_slow_mode_of_page_rank() {
    let mut solver = cold_solver(&gallery::page_rank(12, 50_000, 1).unwrap(), Options::default());
    finish(&mut solver);
    // Plain sweeps need more than 50.
    assert!(method(&solver) == SWEEPS && solver.iterations() < 20, "{}", solver.iterations());
}

#[test]
fn weak_grounds_of_several_components_cost_no_iterations() {
    let rng = &mut TestRng::seeded(2);
    let n = 8_000;
    let edges = rings(rng, n, 8);
    let case = Case::laplacian(rng, n, &edges, &Vec::from_iter((0..8).map(|k| 2f64.powi(3 - k))));
    let textbook =
        Options { preconditioner: Some(PreconditionerName::Ssor), ..options_for(MethodName::Cg) };
    let [selected_iterations, textbook_iterations] =
        [Options::default(), textbook].map(|options| {
            let mut solver = cold_solver(&case.system(), options);
            case.check(&mut solver, 1e-2);
            assert_eq!(method(&solver), SSOR);
            solver.iterations()
        });
    assert!(selected_iterations < 35, "{selected_iterations}");
    assert!(
        textbook_iterations > 2 * selected_iterations,
        "{selected_iterations}, {textbook_iterations}"
    );
}

#[test]
fn double_precision_takes_over_where_single_precision_cannot_serve() {
    let rng = &mut TestRng::seeded(3);
    let n = 4_000;
    let links = web(rng, n);
    let edges = rings(rng, n, 1);
    let mut case = Case::page_rank(rng, &links, 0.85);
    let mut solver =
        cold_solver(&case.system(), Options { tolerance: 1e-14, ..Options::default() });
    case.check(&mut solver, 1e-9);
    assert_ne!(method(&solver), SWEEPS);

    let mut solver = live_solver(&case.system(), Options::default());
    let mut next = Case::page_rank(rng, &links, 0.85);
    // This row is beyond the range of single precision.
    next.entries.range_mut((10, 0)..(11, 0)).for_each(|(_, a)| *a *= 2f64.powi(140));
    case.change_to(next, &mut solver);
    case.check(&mut solver, 1e-3);
    assert_ne!(method(&solver), SWEEPS);

    // Rounding to single precision removes this ground.
    let case = Case { x: vec![1.0; n], ..Case::laplacian(rng, n, &edges, &[2f64.powi(-22)]) };
    let mut solver = cold_solver(&case.system(), Options { tolerance: 1e-4, ..Options::default() });
    case.check(&mut solver, 1e-2);
    assert_ne!(method(&solver), SSOR);
}

#[test]
fn thread_count_changes_no_bit() {
    for system in
        [gallery::page_rank(16, 600_000, 1), gallery::poisson_3d(45, 1)].map(Result::unwrap)
    {
        let [one, three] = [1, 3].map(|threads| {
            let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
            pool.install(|| live_solver(&system, Options::default()).iterate())
        });
        assert!(one == three);
    }
}

#[test]
fn multigrid_solves_a_mesh_with_some_positive_entries_unless_it_is_shifted() {
    // The Laplacian of fourth order.
    let side = 26_usize;
    let order = side.pow(3);
    let stencil = [1.0, -16.0, 30.0, -16.0, 1.0];
    for (shift, is_definite) in [(0.0, true), (-2.0, false)] {
        let mut terms = Vec::from_iter((0..order).map(|row| (row, row, shift)));
        for row in 0..order {
            for stride in [1, side, side * side] {
                let position = row / stride % side;
                for (k, &value) in stencil.iter().enumerate() {
                    if (2..side + 2).contains(&(position + k)) {
                        terms.push((row, row + k * stride - 2 * stride, value));
                    }
                }
            }
        }
        let case = Case::new(&mut TestRng::seeded(4), order, terms);
        let mut solver = cold_solver(&case.system(), Options::default());
        case.check(&mut solver, 1e-3);
        assert_eq!(solver.selection().preconditioner == PreconditionerName::Amg, is_definite);
        assert!(!is_definite || solver.iterations() < 20);
    }
}
