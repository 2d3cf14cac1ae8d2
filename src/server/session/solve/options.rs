//! Changes of a live session's options. They run on the worker, because it checks the limits and accounts for
//! the stored bytes. `state/options.rs` stores the result.

use weir_protocol::live_options::{LiveOptions, OptionChanges};

use crate::error::NodeError;
use crate::solve::Solve;

impl Solve {
    /// Applies `changes`, and returns the new options.
    ///
    /// # Errors
    /// Fails, and changes nothing, if a history does not fit into the limits on stored bytes.
    pub(super) fn change_options(
        &mut self,
        changes: OptionChanges,
    ) -> Result<LiveOptions, NodeError> {
        let options = self.options.with(changes);
        if let Some(stored) = self.stored.upgrade() {
            stored.admit_growth_to(self.stored_size() + options.reserved_bytes())?;
        }
        if options.alarms.dead_band != self.options.alarms.dead_band {
            self.monitor.invalidate();
        }
        self.options = options;
        self.record_stored_size();
        Ok(options)
    }
}
