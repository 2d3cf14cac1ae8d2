//! Delivery of a session's frames to its subscribers: publishing, conflation for slow subscribers,
//! and resumption after a lost connection.

#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod frame_channel;
mod frame_history;
mod latest_state;
pub mod outbound_queue;

pub mod position;
pub mod publisher;
mod retained_frames;
mod selection;
