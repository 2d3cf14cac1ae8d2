//! Errors that no residual shows: behind weak links, and in blocks that are nearly singular.
//!
//! All entries and solutions are exact in double precision. Apart from its hidden part, each system
//! is an expander, so the solver iterates.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use crate::advanced::random::{uniform, uniform_index};
use crate::advanced::{LinearSystem, Mode, SolverExt};
use crate::{Matrix, MethodName, Options, Solver, Update};

const VISIBLE: usize = 3_000;
/// The expander's factor does not fit, so no bound comes from one.
const MAX_MEMORY_BYTES: u64 = 2 << 20;

type Entries = Vec<(usize, usize, f64)>;

fn connect(entries: &mut Entries, i: usize, j: usize, weight: f64) {
    entries.extend([(i, i, weight), (j, j, weight), (i, j, -weight), (j, i, -weight)]);
}

fn expander(rng: &mut ChaCha8Rng) -> Entries {
    let mut entries = Vec::from_iter((0..VISIBLE).map(|node| (node, node, 1.0)));
    for node in (0..VISIBLE).flat_map(|node| [node; 3]) {
        connect(&mut entries, node, uniform_index(rng, VISIBLE), 1.0);
    }
    entries
}

#[derive(Debug, Clone, Copy)]
enum Hidden {
    /// A path whose end is grounded by the gap.
    WeakGround,
    /// A path that the gap links to the expander.
    WeakLink,
    /// A directed cycle that leaks the gap.
    ClosedClass,
    /// A block of equal entries, which is not dominant, with the gap taken from its diagonal.
    DenseBlock,
}

impl Hidden {
    const ALL: [Self; 4] = [Self::WeakGround, Self::WeakLink, Self::ClosedClass, Self::DenseBlock];

    /// Returns the entries that `size` hidden unknowns add.
    fn entries(self, size: usize, gap: f64) -> Entries {
        let nodes = VISIBLE..VISIBLE + size;
        let mut entries = vec![];
        match self {
            Self::WeakGround | Self::WeakLink => {
                nodes.skip(1).for_each(|node| connect(&mut entries, node - 1, node, 1.0));
                entries.push((VISIBLE, VISIBLE, gap));
                if let Self::WeakLink = self {
                    entries.extend([(0, 0, gap), (0, VISIBLE, -gap), (VISIBLE, 0, -gap)]);
                }
            }
            Self::ClosedClass => {
                for node in nodes {
                    let next = VISIBLE + (node + 1 - VISIBLE) % size;
                    entries.extend([(node, node, 1.0), (node, next, -1.0)]);
                }
                entries.push((VISIBLE, VISIBLE, gap));
            }
            Self::DenseBlock => {
                let (first, second) = (VISIBLE, VISIBLE + 1);
                entries.extend([(first, first, 1.5), (first, second, -1.5)]);
                entries.extend([(second, first, -1.5), (second, second, 1.5 - gap)]);
                entries.extend(nodes.skip(2).map(|node| (node, node, 1.0)));
            }
        }
        entries
    }
}

/// Returns the system whose solution is 1 everywhere.
fn system(visible: &Entries, hidden: &Entries, size: usize) -> LinearSystem {
    let entries = visible.iter().chain(hidden).copied();
    let a = Matrix::from_triplets(VISIBLE + size, entries).into_csr().unwrap();
    let b = Vec::from_iter(a.outer_iterator().map(|row| row.data().iter().sum::<f64>()));
    LinearSystem::new(a, b).unwrap()
}

/// Checks the bound against the solution `expected`, and returns whether there is one.
#[track_caller]
fn check(solver: &mut Solver, expected: impl Fn(usize) -> f64, case: &str) -> bool {
    let x = solver.x().unwrap().to_vec();
    assert_ne!(solver.selection().method, MethodName::Direct, "{case}");
    let errors = x.iter().enumerate().map(|(row, x)| (x - expected(row)).abs());
    let error = errors.fold(0.0, f64::max);
    let bound = solver.error_bound();
    assert!(error <= bound.absolute, "{case}: the error is {error:e}, but the bound {bound}");
    bound.absolute.is_finite()
}

fn options() -> Options {
    Options { max_memory_bytes: MAX_MEMORY_BYTES, ..Options::default() }
}

fn random_gap(rng: &mut ChaCha8Rng) -> f64 {
    0.5_f64.powi(20 + uniform_index(rng, 20) as i32)
}

#[test]
fn bound_of_a_single_solve_covers_a_hidden_part() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut bounded = 0;
    for hidden in Hidden::ALL.into_iter().flat_map(|hidden| [hidden; 12]) {
        let size = if uniform(&mut rng) < 0.5 { 2 } else { 2 + uniform_index(&mut rng, 30) };
        let gap = random_gap(&mut rng);
        let system = system(&expander(&mut rng), &hidden.entries(size, gap), size);
        let mut solver = Solver::open(system, None, None, options(), Mode::Once).unwrap();
        let case = format!("{hidden:?} of {size} with the gap {gap:e}");
        bounded += usize::from(check(&mut solver, |_| 1.0, &case));
    }
    assert!(bounded >= 24, "only {bounded} of 48 solutions have a bound");
}

#[test]
fn bound_of_a_live_system_covers_a_part_that_an_update_hides() {
    let mut rng = ChaCha8Rng::seed_from_u64(2);
    let mut bounded = 0;
    for sign in [1.0, -1.0].into_iter().flat_map(|sign| [sign; 12]) {
        let (first, second) = (VISIBLE, VISIBLE + 1);
        let block = vec![
            (first, first, 2.0),
            (first, second, 1.0),
            (second, first, 1.0),
            (second, second, 2.0),
        ];
        let before = system(&expander(&mut rng), &block, 2);
        let mut solver = Solver::open(before, None, None, options(), Mode::Live).unwrap();
        assert!(check(&mut solver, |_| 1.0, "before the update"));

        // The block's solution moves from (1, 1) to (2, 0), but the residual only by the gap.
        let gap = sign * random_gap(&mut rng);
        let mut update = Update::new();
        update.set_entry(first, first, 1.5).set_entry(first, second, 1.5);
        update.set_entry(second, first, 1.5).set_entry(second, second, 1.5 + gap);
        solver.apply(&update).unwrap();

        let expected = |row: usize| row.checked_sub(VISIBLE).map_or(1.0, |row| [2.0, 0.0][row]);
        bounded += usize::from(check(&mut solver, expected, &format!("the gap {gap:e}")));
    }
    assert!(bounded >= 12, "only {bounded} of 24 solutions have a bound");
}

#[test]
fn bound_follows_a_link_that_updates_weaken_and_restore() {
    let mut rng = ChaCha8Rng::seed_from_u64(3);
    let mut bounded = 0;
    for _ in 0..8 {
        let before = system(&expander(&mut rng), &Hidden::WeakGround.entries(2, 1.0), 2);
        let mut solver = Solver::open(before, None, None, options(), Mode::Live).unwrap();
        assert!(check(&mut solver, |_| 1.0, "before the updates"));

        // The path has the potential `b / gap`, so halving both changes nothing, and doubling `b` doubles it.
        let weak = random_gap(&mut rng);
        for (gap, potential) in [(0.5, 1.0), (weak, 2.0), (weak / 2.0, 4.0), (1.0, 1.0)] {
            let mut update = Update::new();
            update.set_entry(VISIBLE, VISIBLE, 1.0 + gap).set_b(VISIBLE, gap * potential);
            solver.apply(&update).unwrap();
            let expected = |row: usize| if row < VISIBLE { 1.0 } else { potential };
            bounded += usize::from(check(&mut solver, expected, &format!("the gap {gap:e}")));
        }
        assert!(solver.error_bound().absolute < 1e-3, "{}", solver.error_bound());
    }
    assert!(bounded >= 16, "only {bounded} of 32 solutions have a bound");
}

#[test]
fn nearly_singular_block_does_not_hide_a_singular_one() {
    let singular = [[1.125, 0.25, -0.875], [0.25, 0.75, 0.5], [-0.875, 0.5, 1.375]];
    let mut solved = 0;
    for gap in (30..48).map(|exponent| 0.5_f64.powi(exponent)) {
        let mut entries = vec![(3, 3, 2.0 + gap), (3, 4, -2.0), (4, 3, -2.0), (4, 4, 2.0)];
        entries.extend((0..9).map(|index| (index / 3, index % 3, singular[index / 3][index % 3])));
        let b = vec![0.875, -0.5, -1.375, gap, 0.0];
        let mut solver =
            Solver::new(Matrix::from_triplets(5, entries), b, Options::default()).unwrap();
        // Where the rank is ambiguous, an error is right too.
        if solver.x().is_ok() {
            assert!(!solver.accuracy().unwrap().undetermined.is_empty(), "the gap {gap:e}");
            solved += 1;
        }
    }
    assert!(solved >= 6, "only {solved} of 18 systems were solved");
}
