//! Selection of the items with the largest scores.

/// Returns the keys of the `count` largest scores, in descending order of score. Of equal scores, the
/// one with the smaller key comes first. O(m + `count` log `count`) for m scores.
pub(super) fn largest<Key: Ord>(mut scores: Vec<(Key, f64)>, count: usize) -> Vec<Key> {
    let by_rank = |(key, score): &(Key, f64), (other_key, other_score): &(Key, f64)| {
        other_score.total_cmp(score).then_with(|| key.cmp(other_key))
    };

    if count < scores.len() {
        scores.select_nth_unstable_by(count, by_rank);
        scores.truncate(count);
    }
    scores.sort_unstable_by(by_rank);
    scores.into_iter().map(|(key, _)| key).collect()
}
