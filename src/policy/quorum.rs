//! How many validators make a certificate.

/// `⌊2n/3⌋ + 1` of n. While fewer than a third lie, the honest ones alone are a quorum, and any two quorums share one
/// of them.
///
/// Source: Castro and Liskov, *Practical Byzantine Fault Tolerance*, OSDI 1999.
pub fn quorum_of(validators: usize) -> usize {
    2 * validators / 3 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn liars_can_neither_block_a_quorum_nor_be_all_that_two_quorums_share() {
        for validators in 1..=100 {
            let (quorum, liars) = (quorum_of(validators), (validators - 1) / 3);
            assert!(quorum <= validators - liars);
            assert!(2 * quorum - validators > liars);
        }
    }
}
