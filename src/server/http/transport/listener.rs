//! Accepts connections, and serves them on the event loops that also run the node's sessions.
//!
//! `actix-server` would use threads of its own, so that every request would change threads twice.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use actix_service::{Service, ServiceFactory};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use weir_runtime::clock::Clock;
use weir_runtime::tasks::{Spawner, race};

/// Pause after a failure to accept, such as a lack of file descriptors.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Time that open connections have to finish at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

type Accepted = (std::net::TcpStream, OwnedSemaphorePermit);

/// Serves up to `capacity` concurrent connections until `shutdown` resolves. Each event loop calls
/// `service` once. The receiver gets the result when the connections are closed.
pub(crate) fn spawn<S: ServiceFactory<TcpStream, Config = ()> + 'static>(
    listener: std::net::TcpListener,
    event_loops: &[Spawner],
    capacity: u32,
    service: impl Fn() -> S + Clone + Send + 'static,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> oneshot::Receiver<io::Result<()>> {
    let senders = Vec::from_iter(event_loops.iter().map(|event_loop| {
        let (sender, sockets) = mpsc::unbounded_channel();
        let service = service.clone();
        event_loop.spawn(move || serve(service(), sockets));
        sender
    }));
    let (done, result) = oneshot::channel();
    event_loops[0].spawn(move || async move {
        let permits = Arc::new(Semaphore::new(capacity as usize));
        let shutdown = futures_util::FutureExt::map(shutdown, Ok);
        let result = race(shutdown, accept(listener, &permits, &senders)).await;
        Clock::system().timeout(SHUTDOWN_TIMEOUT, permits.acquire_many(capacity)).await;
        drop(senders);
        let _ = permits.acquire_many(capacity).await;
        let _ = done.send(result);
    });
    result
}

/// Hands connections to the event loops in turn.
async fn accept(
    listener: std::net::TcpListener,
    permits: &Arc<Semaphore>,
    event_loops: &[mpsc::UnboundedSender<Accepted>],
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    for event_loop in event_loops.iter().cycle() {
        let permit = Arc::clone(permits).acquire_owned().await.map_err(io::Error::other)?;
        match listener.accept().await.and_then(|(socket, _)| socket.into_std()) {
            Ok(socket) => event_loop.send((socket, permit)).map_err(io::Error::other)?,
            Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
            Err(_) => Clock::system().sleep(RETRY_DELAY).await,
        }
    }
    Ok(())
}

/// Serves each socket in its own task. Aborts these tasks when the channel closes.
async fn serve<S: ServiceFactory<TcpStream, Config = ()> + 'static>(
    factory: S,
    mut sockets: mpsc::UnboundedReceiver<Accepted>,
) {
    let Ok(service) = factory.new_service(()).await else { return };
    let mut connections = JoinSet::new();
    while let Some((socket, permit)) = sockets.recv().await {
        while connections.try_join_next().is_some() {}
        let Ok(socket) = TcpStream::from_std(socket) else { continue };
        let connection = Box::pin(service.call(socket));
        connections.spawn_local(async move {
            let _ = connection.await;
            drop(permit);
        });
    }
}
