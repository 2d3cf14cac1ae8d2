//! The formats in which sessions are stored: the records of the store, and backups.

pub mod backup;
pub mod record;
