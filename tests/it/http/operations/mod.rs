//! Tests of what an operator uses: monitoring, recording and graceful shutdown.

pub(super) mod drain;
mod monitoring;
mod recording;
