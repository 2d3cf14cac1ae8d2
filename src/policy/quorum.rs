//! How many validators make a certificate.

/// `⌊2n/3⌋ + 1` of n. While fewer than a third lie, the honest ones alone are a quorum, and any two quorums share one
/// of them.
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
            let (quorum, byzantine) = (quorum_size(validators), (validators - 1) / 3);
            assert!(quorum <= validators - byzantine);
            assert!(2 * quorum - validators > byzantine);
        }
    }
}
