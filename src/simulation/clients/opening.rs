//! The opening of a live session by a client that does not subscribe at the same time.

use std::time::Duration;

use weir_node::NewSession;
use weir_policy::ids::SessionId;
use weir_runtime::clock::Clock;
use weir_runtime::traced_message::Label;
use weir_session::prepared::PreparedSession;

use crate::clients::pool::MachinePool;

const RETRY_DELAY: Duration = Duration::from_millis(10);

/// Opens the session that `prepare` builds, and retries until a node accepts it.
pub(crate) async fn open_session(
    machines: &MachinePool,
    clock: &Clock,
    prepare: &dyn Fn() -> PreparedSession,
) -> SessionId {
    loop {
        let process = machines.process().await;
        let PreparedSession { solver, stream, warnings } = prepare();
        let open = process.node.open(NewSession { solver, stream, warnings, subscriber: None });
        let request = machines.request(&process, None, || Label::new("Open"), open);
        if let Some(Ok(opened)) = request.await {
            machines.record_creation(opened.session);
            return opened.session;
        }
        clock.sleep(RETRY_DELAY).await;
    }
}
