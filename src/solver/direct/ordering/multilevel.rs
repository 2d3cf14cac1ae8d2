//! Multilevel nested dissection, which finds each separator on a coarsened graph and refines it. On
//! tetrahedral meshes its factor takes less than half the operations of the other orderings.
//!
//! Source: Karypis and Kumar, *A fast and high quality multilevel scheme for partitioning irregular
//! graphs*, SIAM J. Sci. Comput. 20 (1998).

use feral_metis::{CscPattern, MetisOptions, metis_order_full};

use super::{Graph, leaves, select};
use crate::direct::FactorError;
use crate::sparse::pattern::Adjacency;

/// The number of bisections that are tried on the coarsest graph. The library's defaults for this and
/// for [`REFINEMENT_PASSES`], 7 and 10, take a quarter longer and give no less fill.
const BISECTIONS: u32 = 2;
/// The number of passes that improve the separator on each finer graph.
const REFINEMENT_PASSES: u32 = 4;

/// Returns an elimination order for an undirected graph with sorted lists.
///
/// # Errors
/// Fails if the graph has 2³¹ edges or more.
pub(super) fn order(graph: Adjacency) -> Result<Vec<u32>, FactorError> {
    // The trees that hang from the graph cause no fill, so only its core is dissected. That also
    // removes the isolated nodes, for each of which the library would make a pass over the graph.
    let leaves::Split { leaves, core, core_edges } = leaves::split(graph);
    let core_graph = with_both_directions(core_edges.lists());

    // The library takes and returns its indices as `i32`.
    let pointers = bytemuck::cast_slice(&core_graph.pointers);
    let neighbors = bytemuck::cast_slice(&core_graph.neighbors);
    let pattern = CscPattern::new(core.len(), pointers, neighbors).ok_or(FactorError::TOO_LARGE)?;
    let options =
        MetisOptions { niparts: BISECTIONS, fm_passes: REFINEMENT_PASSES, ..Default::default() };
    let (positions_in_core, ..) =
        metis_order_full(&pattern, &options).map_err(|_| FactorError::TOO_LARGE)?;

    let core_order = select(&core, bytemuck::cast_slice(&positions_in_core));
    Ok([leaves, core_order].concat())
}

/// Returns the sorted lists of all neighbors, given those of the `later` neighbors of each node.
fn with_both_directions(later: Adjacency) -> Graph {
    let earlier = Graph::transposed(later);
    Graph::from_lists(later.count(), |node, neighbors| {
        neighbors.extend(earlier.lists().cols(node));
        neighbors.extend(later.cols(node));
    })
}
