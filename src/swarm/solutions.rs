//! Has equal solutions from a peer held once. A thousand slow readers of one session would hold a thousand copies of its
//! `x` otherwise.

use std::sync::{Arc, Weak};

use crate::protocol::frame::FrameBody;
use crate::swarm::message::Answer;

/// A shorter `x` is not worth the search.
const UNKNOWNS_MIN: usize = 1_024;

/// The solutions that have come over one connection, and that somebody still holds.
#[derive(Debug, Default)]
pub struct HeldSolutions(Vec<Weak<Vec<f64>>>);

impl HeldSolutions {
    /// Replaces each `x` of an answer by an equal one that is held already. Linear in what is held, at worst.
    pub fn share(&mut self, answer: &mut Answer) {
        if let Answer::Reading(reading) = answer {
            reading.state.iter_mut().for_each(|state| self.share_x(&mut state.x));
        }
        if let Answer::Frames(frames) = answer {
            for frame in frames.iter_mut().filter_map(Arc::get_mut) {
                if let FrameBody::Solution(it) | FrameBody::Snapshot(it) = &mut frame.body {
                    self.share_x(&mut it.x);
                }
            }
        }
    }

    fn share_x(&mut self, x: &mut Arc<Vec<f64>>) {
        if x.len() < UNKNOWNS_MIN {
            return;
        }
        self.0.retain(|held| held.strong_count() > 0);
        let bits = |value: &f64| value.to_bits();
        let mut held = self.0.iter().rev().filter_map(Weak::upgrade);
        match held.find(|held| held.iter().map(bits).eq(x.iter().map(bits))) {
            Some(held) => *x = held,
            None => self.0.push(Arc::downgrade(x)),
        }
    }
}
