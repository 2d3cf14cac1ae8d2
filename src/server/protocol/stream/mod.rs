//! The stream of a session: its frames, their encodings, and what a subscriber can select.

pub mod follow;
pub mod format;
pub mod frame;
pub mod frame_encoder;
pub mod ndjson;
pub mod options;
pub mod published_frames;
pub mod sse;
pub mod watch;
