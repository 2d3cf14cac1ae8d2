//! The wire protocol: request and response types, their parsers and serializers, and their
//! conversions to and from domain types. This layer does no I/O.

#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod access_file;
pub mod accuracy;
pub mod agents;
pub mod backup;
pub mod block;
pub mod byte_size;
pub mod certificate;
pub mod certification;
pub mod cluster;
pub mod costs;
pub mod duration;
pub mod edges;
pub mod entries;
pub mod feeds;
pub mod follow;
pub mod frame;
pub mod frame_encoder;
pub mod id;
pub mod json;
pub mod keys;
mod limits;
pub mod matrix;
pub mod ndjson;
pub mod network;
pub mod options;
pub mod outputs;
pub mod parse;
pub mod picture;
pub mod problem;
pub mod published_frames;
pub mod record;
pub mod request_encoder;
pub mod schema;
pub mod sensitivities;
pub mod socket;
pub mod solution;
pub mod solve;
pub mod spelling;
pub mod sse;
pub mod status;
pub mod stream_format;
pub mod stream_options;
pub mod system;
pub mod timestamp;
pub mod upload;
pub mod validators;
pub mod verification;
pub mod warning;
pub mod watch;
pub mod what_if;
