//! Small values that occur in many documents, flags and settings.

pub mod accuracy;
pub mod byte_size;
pub mod duration;
pub mod id;
pub mod printable;
pub mod provenance;
pub mod timestamp;

pub use weir_certificate::keys;
