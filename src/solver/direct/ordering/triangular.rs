//! Block triangular form. Only its diagonal blocks are factorized, so the other entries cause no
//! fill.
//!
//! Source: Tarjan 1972; Duff and Reid, *An implementation of Tarjan's algorithm for the block
//! triangularization of a matrix*, ACM TOMS 4 (1978).

use super::NONE;
use crate::sparse::pattern::Adjacency;

/// A node on the path of the depth-first search.
struct Visit<'a> {
    node: usize,
    /// Its index in the stack of open nodes.
    index: u32,
    /// The edges that remain to be followed.
    edges: &'a [u32],
    /// The stage that the edges so far require.
    stage: u32,
}

/// Returns the earliest stage in which each unknown can be solved for. A row has entries only in its
/// own strongly connected component and in earlier stages. O(nnz).
pub(super) fn stages(rows: Adjacency) -> Vec<u32> {
    let mut stages = vec![NONE; rows.count()];
    let mut lowlinks = vec![NONE; rows.count()];
    // The nodes whose component is incomplete. A lowlink is an index into this stack.
    let mut open = vec![];
    let mut path = vec![];

    for root in 0..rows.count() {
        let mut next = Some(root).filter(|_| stages[root] == NONE);
        loop {
            if let Some(node) = next.take() {
                lowlinks[node] = open.len() as u32;
                path.push(Visit { node, index: lowlinks[node], edges: rows.cols(node), stage: 0 });
                open.push(node);
            }
            let Some(Visit { node, index, edges, stage }) = path.last_mut() else { break };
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
                    if let Some(parent) = path.last_mut() {
                        parent.stage = stage.max(parent.stage);
                    }
                }
            }
        }
    }

    stages
}
