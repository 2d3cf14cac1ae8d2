//! Tests of updates, of those who send them, and of reads that wait for them.

mod agents;
mod costs;
mod feeds;
mod inputs;
mod reads;
mod replacements;
mod reports;
mod signatures;
mod unknown_fields;
mod unsolved_reads;
mod waits;
