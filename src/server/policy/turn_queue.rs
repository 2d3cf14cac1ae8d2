//! A queue in which urgent jobs go first, but cannot starve the others.

use std::collections::VecDeque;

/// Two FIFO queues that take turns. An urgent job waits for at most one ordinary job per urgent one,
/// however many there are.
#[derive(Debug)]
pub struct TurnQueue<Job> {
    urgent: VecDeque<Job>,
    ordinary: VecDeque<Job>,
    was_urgent: bool,
}

impl<Job> Default for TurnQueue<Job> {
    fn default() -> Self {
        Self { urgent: VecDeque::new(), ordinary: VecDeque::new(), was_urgent: false }
    }
}

impl<Job> TurnQueue<Job> {
    pub fn len(&self) -> usize {
        self.urgent.len() + self.ordinary.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn push(&mut self, job: Job) {
        self.ordinary.push_back(job);
    }

    /// Makes the last matching job urgent, unless that would delay it. O(later jobs).
    pub fn expedite(&mut self, is_match: impl Fn(&Job) -> bool) {
        let index = self.ordinary.iter().rposition(is_match);
        let index = index.filter(|index| *index > self.urgent.len());
        self.urgent.extend(index.and_then(|index| self.ordinary.remove(index)));
    }

    pub fn pop(&mut self) -> Option<Job> {
        self.was_urgent = !self.urgent.is_empty() && (!self.was_urgent || self.ordinary.is_empty());
        if self.was_urgent { self.urgent.pop_front() } else { self.ordinary.pop_front() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urgent_jobs_alternate_with_the_others_and_are_never_delayed() {
        let mut queue = TurnQueue::default();
        for job in 0..8 {
            queue.push(job);
        }
        for urgent in [7, 5, 6, 1, 9] {
            queue.expedite(|job| *job == urgent);
        }
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| queue.pop())), [7, 0, 5, 1, 6, 2, 3, 4]);
    }
}
