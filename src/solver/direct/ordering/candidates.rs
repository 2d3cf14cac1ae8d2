//! The choice between minimum degree and the two nested dissections. A dissection is computed only if
//! the factorization is expensive enough to pay for it.

use std::ops::Range;

use super::{Graph, dissection, elimination_tree, postorder, sort_by_keys};
use crate::direct::{FactorError, FactorOptions};

/// The operations per edge of the graph above which a dissection is tried.
struct Thresholds {
    levels: f64,
    multilevel: f64,
}

/// Dissection by levels costs about 2,000, and on 2D meshes saves half of the operations. The
/// multilevel one costs 12,000 to 20,000, and on tetrahedral meshes saves 60%. It also saves a quarter of the
/// memory and of each solve, so it is tried as soon as two or three factorizations would repay it.
const SINGLE_FACTORIZATION: Thresholds = Thresholds { levels: 4_000.0, multilevel: 10_000.0 };
/// A live system also gains a sixth or more in every solve.
const LIVE_SYSTEM: Thresholds = Thresholds { levels: 500.0, multilevel: 5_000.0 };

/// The operations of dissection by levels, relative to those of minimum degree, that indicate an
/// irregular mesh. They are 0.2 to 0.4 on seven-point grids, where levels are the best separators, 0.5
/// to 1.1 on hexahedra and tetrahedra, and above 3 on random graphs, where minimum degree is best.
const IRREGULAR_MESH: Range<f64> = 0.4..2.0;

/// An elimination order in postorder, and its elimination tree.
pub(super) type Elimination = (Vec<u32>, Vec<u32>);

/// Returns the order of `graph` with the fewest operations. `by_degree` is that of minimum degree,
/// which takes `degree_flops`. Each node stands for `group_size` unknowns. The factorization takes `relative_cost`
/// times as many operations as a real symmetric one.
pub(super) fn best(
    graph: &Graph,
    stages: &[u32],
    (by_degree, degree_flops): (Vec<u32>, f64),
    group_size: f64,
    relative_cost: f64,
    options: FactorOptions,
) -> Result<Elimination, FactorError> {
    let thresholds = if options.expects_updates { LIVE_SYSTEM } else { SINGLE_FACTORIZATION };
    let per_edge = |flops: f64| flops * group_size.powi(3) / graph.neighbors.len() as f64;
    let arrange = |order: Vec<u32>| postorder(graph, &sort_by_keys(&order, stages));
    let evaluate = |order: Vec<u32>| {
        let elimination = arrange(order);
        (count_flops(graph, &elimination), elimination)
    };

    let mut dissections = vec![];
    if per_edge(degree_flops) > thresholds.levels {
        let (level_flops, by_levels) = evaluate(dissection::order(graph.lists()));
        dissections.push((level_flops, by_levels));

        let is_irregular_mesh = IRREGULAR_MESH.contains(&(level_flops / degree_flops));
        let least_flops = relative_cost * level_flops.min(degree_flops);
        if is_irregular_mesh && per_edge(least_flops) > thresholds.multilevel {
            #[cfg(not(target_family = "wasm"))]
            dissections.push(evaluate(super::multilevel::order(graph.lists())?));
        }
    }

    let better = dissections.into_iter().filter(|(flops, _)| *flops < degree_flops);
    let best = better.min_by(|(one, _), (other, _)| one.total_cmp(other));
    Ok(best.map_or_else(|| arrange(by_degree), |(_, elimination)| elimination))
}

/// Returns the operations of a symmetric factorization, if each node is one unknown.
fn count_flops(graph: &Graph, (order, parents): &Elimination) -> f64 {
    let widths = vec![1; order.len()];
    let counts = elimination_tree::column_counts(&graph.permuted(order), parents, &widths);
    counts.iter().map(|&count| f64::from(count + 1).powi(2)).sum()
}
