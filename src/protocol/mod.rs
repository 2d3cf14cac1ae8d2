//! The wire: what clients send and what they are sent, as types that exist to be serialised. Each
//! type converts to and from the domain in its own file. No I/O.

pub mod access_file;
pub mod agents;
pub mod announcement;
pub mod certificate;
pub mod certification;
pub mod costs;
pub mod duration;
pub mod entries;
pub mod feeds;
pub mod frame;
pub mod frame_text;
pub mod json;
pub mod keys;
pub mod matrix;
pub mod ndjson;
pub mod options;
pub mod picture;
pub mod problem;
pub mod record;
pub mod request_text;
pub mod schema;
pub mod socket;
pub mod solve;
pub mod spelling;
pub mod sse;
pub mod status;
pub mod stream_format;
pub mod stream_options;
pub mod timestamp;
pub mod upload;
pub mod validators;
pub mod verification;
pub mod warning;
