//! The rate limit on repeated log lines.

use std::collections::BTreeMap;

/// Maximum number of lines per window for one kind of event and one subject.
const MAX_PER_SUBJECT: u32 = 5;
/// Maximum number of lines per window for one kind of event. It also bounds the number of subjects.
const MAX_PER_KIND: u32 = 1_000;

/// The lines of the current window, by kind of event.
#[derive(Debug, Default)]
pub(crate) struct Repeats(BTreeMap<&'static str, Lines>);

#[derive(Debug, Default)]
struct Lines {
    by_subject: BTreeMap<String, u32>,
    written: u32,
    suppressed: u64,
}

impl Repeats {
    /// Counts a line about `subject`, such as a session or a client, and returns whether to write it.
    pub(crate) fn admit(&mut self, kind: &'static str, subject: String) -> bool {
        let lines = self.0.entry(kind).or_default();
        if lines.written < MAX_PER_KIND
            && let count = lines.by_subject.entry(subject).or_default()
            && *count < MAX_PER_SUBJECT
        {
            *count += 1;
            lines.written += 1;
            return true;
        }
        lines.suppressed += 1;
        false
    }

    /// Starts a new window. Returns the number of suppressed lines of each kind that had any.
    pub(crate) fn end_window(&mut self) -> Vec<(&'static str, u64)> {
        let lines = std::mem::take(&mut self.0).into_iter();
        lines
            .map(|(kind, lines)| (kind, lines.suppressed))
            .filter(|(_, count)| *count > 0)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_is_bounded_and_hides_no_other_kind_or_subject() {
        let mut repeats = Repeats::default();
        let mut admitted = |kind, subject: fn(u32) -> u32| {
            (0..10_000).filter(|line| repeats.admit(kind, subject(*line).to_string())).count()
        };
        assert_eq!(admitted("denied", |_| 1), 5);
        assert_eq!(admitted("denied", |_| 2), 5);
        assert_eq!(admitted("ended", |line| line), 1_000);
        assert_eq!(repeats.end_window(), [("denied", 19_990), ("ended", 9_000)]);
        assert!(repeats.admit("denied", "1".to_owned()));
        assert_eq!(repeats.end_window(), []);
    }
}
