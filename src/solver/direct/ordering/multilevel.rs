//! Multilevel nested dissection, which finds each separator on a coarsened graph and refines it. On
//! tetrahedral meshes its factor takes less than half the operations of the other orderings.
//!
//! Source: Karypis and Kumar, *A fast and high quality multilevel scheme for partitioning irregular
//! graphs*, SIAM J. Sci. Comput. 20 (1998).

use feral_metis::{CscPattern, MetisOptions, metis_order_full};

use super::{Graph, leaves, select};
use crate::direct::FactorError;
use crate::sparse::pattern::Adjacency;

/// The initial bisections and the passes of refinement. The defaults, 7 and 10, take a quarter longer
/// and give no less fill.
const BISECTIONS: u32 = 2;
const REFINEMENT_PASSES: u32 = 4;

/// Returns an elimination order for an undirected graph with sorted lists.
///
/// # Errors
/// Fails if the graph has 2³¹ edges or more.
pub(super) fn order(graph: Adjacency) -> Result<Vec<u32>, FactorError> {
    // The library makes a pass over the graph for each component, such as an isolated node.
    let leaves::Split { leaves, core, core_edges } = leaves::split(graph);
    let earlier_edges = Graph::transposed(core_edges.lists());
    let edges = Graph::from_lists(core.len(), |node, list| {
        list.extend(earlier_edges.lists().cols(node));
        list.extend(core_edges.lists().cols(node));
    });

    let pointers = bytemuck::cast_slice(&edges.pointers);
    let neighbors = bytemuck::cast_slice(&edges.neighbors);
    let pattern = CscPattern::new(core.len(), pointers, neighbors).ok_or(FactorError::TOO_LARGE)?;
    let options =
        MetisOptions { niparts: BISECTIONS, fm_passes: REFINEMENT_PASSES, ..Default::default() };
    let (core_order, ..) =
        metis_order_full(&pattern, &options).map_err(|_| FactorError::TOO_LARGE)?;

    Ok([leaves, select(&core, bytemuck::cast_slice(&core_order))].concat())
}
