//! The number of validator signatures that a quorum certificate requires.

/// Returns the quorum size `⌊2n/3⌋ + 1` for n validators.
///
/// If fewer than a third are Byzantine, the honest validators alone form a quorum, and any two
/// quorums share an honest validator.
///
/// Source: Castro and Liskov, *Practical Byzantine Fault Tolerance*, OSDI 1999.
pub fn quorum_size(validators: usize) -> usize {
    2 * validators / 3 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn honest_nodes_form_a_quorum_and_quorums_share_an_honest_node() {
        for validators in 1..=100 {
            let quorum = quorum_size(validators);
            let byzantine = (validators - 1) / 3;
            assert!(quorum <= validators - byzantine);
            assert!(2 * quorum - validators > byzantine);
        }
    }
}
