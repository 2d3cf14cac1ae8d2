//! The single-server counterparts of the cluster tests in `tests/tools/http/swarm/`.

mod reports;
