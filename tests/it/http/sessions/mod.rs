//! Tests of the names, the status and the persistence of sessions.

mod acknowledgements;
mod alarms;
mod backup;
mod damage;
mod full_disk;
mod history;
mod live_options;
mod names;
mod persistence;
mod session_status;
mod swarm;
mod upgrades;
