//! The manual's example of an edge table.

/// Returns the edge table of the manual's example.
pub(crate) fn example_edges() -> &'static str {
    let (_, rest) = include_str!("../../../docs/solver/command-line.md")
        .split_once("edges.csv <<END\n")
        .unwrap();
    rest.split_once("END").unwrap().0
}

/// The potentials of battery, lamp and motor when 1 A divides between paths of 6 Ω and 4 Ω.
pub(crate) const EXAMPLE_POTENTIALS: [f64; 3] = [2.4, 1.6, 1.8];
