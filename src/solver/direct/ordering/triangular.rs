//! Block triangular form. Only its diagonal blocks are factorized, so the other entries cause no
//! fill.
//!
//! Source: Tarjan 1972; Duff and Reid, *An implementation of Tarjan's algorithm for the block
//! triangularization of a matrix*, ACM TOMS 4 (1978).

use super::NONE;
use crate::sparse::pattern::Adjacency;

/// Returns the earliest stage in which each unknown can be solved for. A row has entries only in its
/// own strongly connected component and in earlier stages. O(nnz).
pub(super) fn stages(rows: Adjacency) -> Vec<u32> {
    let (mut stages, mut lowlinks) = (vec![NONE; rows.count()], vec![NONE; rows.count()]);
    // The nodes whose component is incomplete. A lowlink is an index into this stack.
    let mut open = vec![];
    // Each node of the search path with its index, its remaining edges and its stage so far.
    let mut path = vec![];
    for root in 0..rows.count() {
        let mut next = Some(root).filter(|_| stages[root] == NONE);
        loop {
            if let Some(node) = next.take() {
                lowlinks[node] = open.len() as u32;
                path.push((node, lowlinks[node], rows.cols(node), 0));
                open.push(node);
            }
            let Some((node, index, edges, stage)) = path.last_mut() else { break };
            match edges.first().map(|&other| other as usize) {
                Some(other) if lowlinks[other] == NONE => next = Some(other),
                Some(other) => {
                    match stages[other] {
                        NONE => lowlinks[*node] = lowlinks[*node].min(lowlinks[other]),
                        earlier => *stage = (earlier + 1).max(*stage),
                    }
                    *edges = &edges[1..];
                }
                None => {
                    let stage = *stage;
                    if lowlinks[*node] == *index {
                        open.drain(*index as usize..).for_each(|member| stages[member] = stage);
                    }
                    path.pop();
                    path.last_mut().into_iter().for_each(|parent| parent.3 = stage.max(parent.3));
                }
            }
        }
    }
    stages
}
