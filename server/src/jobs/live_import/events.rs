//! Receives and buffers the responses of a watch on the source, the etcd cluster that a live import copies.

use std::sync::Arc;
use std::time::{Duration, Instant};

use prost::Message;
use quorra_net::procedures::import;
use quorra_net::proto::WatchResponse;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::transport::grpc::Call;
use crate::transport::grpc::busy_link::StreamWait;

/// The limit on buffered events. Beyond it, backpressure leaves them at the source.
const QUEUE_BYTES: u32 = 64 << 20;
/// How often the import is told that a slow link delays the next response.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

type Received = Result<(WatchResponse, OwnedSemaphorePermit), String>;

/// A task that is canceled when this is dropped.
pub(super) struct Task<T>(pub(super) JoinHandle<T>);

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

pub(crate) struct Events {
    _reader: Task<()>,
    received: UnboundedReceiver<Received>,
}

impl Events {
    pub(super) fn read(call: Call) -> Self {
        let (sender, received) = unbounded_channel();
        Self { _reader: Task(tokio::spawn(read(call, sender))), received }
    }
}

impl import::Events for Events {
    async fn next(&mut self) -> Result<WatchResponse, String> {
        let received = self.received.recv().await.ok_or("the source has closed it")?;
        received.map(|(response, _room)| response)
    }
}

async fn read(mut call: Call, sender: UnboundedSender<Received>) {
    let room = Arc::new(Semaphore::new(QUEUE_BYTES as usize));
    let (opened, mut wait) = (Instant::now(), StreamWait::default());
    loop {
        let response = match timeout(PROGRESS_INTERVAL, call.next::<WatchResponse>()).await {
            Ok(Ok(Some(response))) => response,
            Ok(Ok(None)) => return,
            Ok(Err(status)) => return drop(sender.send(Err(status.message.into()))),
            Err(_) => {
                let link = call.received_by_connection();
                if !wait.is_delayed(opened.elapsed(), call.received_bytes(), link) {
                    continue;
                }
                // An empty fragment restarts the import's timeout for a silent watch.
                WatchResponse { fragment: true, ..WatchResponse::default() }
            }
        };
        let bytes = response.encoded_len() + size_of_val(response.events.as_slice());
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(QUEUE_BYTES);
        let Ok(permit) = Arc::clone(&room).acquire_many_owned(bytes).await else { return };
        let _dropped = sender.send(Ok((response, permit)));
    }
}
