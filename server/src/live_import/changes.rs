//! The watch on all keys of the source. It is read while a snapshot loads too, so that a compaction
//! in that time does not start the import again.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorra_core::limits::IMPORT_STEP_BYTES;
use quorra_core::store::v3::Pair;
use quorra_net::proto::{EventType, WatchResponse};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::Stop;
use super::source::Source;
use crate::grpc::Call;

/// What may wait to be applied. Beyond it the source has to keep the events.
const QUEUE_BYTES: u32 = 64 << 20;

/// The whole revisions of one response, and the source's revision then.
type Received = Result<(Vec<Pair>, i64, OwnedSemaphorePermit), Stop>;

pub(super) struct Changes {
    /// The first revision that it delivers.
    pub(super) start: i64,
    /// The newest revision that the source has reported.
    pub(super) source_revision: i64,
    reader: JoinHandle<()>,
    received: UnboundedReceiver<Received>,
    pending: VecDeque<Pair>,
}

impl Changes {
    pub(super) async fn open(source: &Source, start: i64) -> Result<Self, String> {
        let call = source.watch(Bytes::from_static(&[0]), start).await?;
        let (sender, received) = unbounded_channel();
        let reader = tokio::spawn(read(call, source.endpoint().to_string(), sender));
        Ok(Self { start, source_revision: start - 1, reader, received, pending: VecDeque::new() })
    }

    /// The next whole revisions after this one. Empty if none arrives in time.
    pub(super) async fn after(
        &mut self,
        revision: i64,
        patience: Duration,
    ) -> Result<Vec<Pair>, Stop> {
        let (mut pairs, mut bytes) = (Vec::<Pair>::new(), 0);
        loop {
            while let Some(pair) = self.pending.front() {
                if bytes >= IMPORT_STEP_BYTES
                    && pairs.last().is_some_and(|it| it.mod_revision < pair.mod_revision)
                {
                    return Ok(pairs);
                }
                let pair = self.pending.pop_front().filter(|pair| pair.mod_revision > revision);
                bytes += pair.as_ref().map_or(0, Pair::bytes);
                pairs.extend(pair);
            }
            if !pairs.is_empty() && self.received.is_empty() {
                return Ok(pairs);
            }
            let Ok(received) = timeout(patience, self.received.recv()).await else {
                return Ok(pairs);
            };
            let (more, source_revision, _room) = received.ok_or(Stop::Interrupted)??;
            self.source_revision = self.source_revision.max(source_revision);
            self.pending.extend(more);
        }
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

async fn read(mut call: Call, endpoint: String, sender: UnboundedSender<Received>) {
    let room = Arc::new(Semaphore::new(QUEUE_BYTES as usize));
    let ended = |reason: &str| {
        Stop::Failed(format!("the watch on the source {endpoint} has ended: {reason}"))
    };
    let stop = loop {
        let response = match call.next::<WatchResponse>().await {
            Ok(Some(WatchResponse { compact_revision: revision @ 1.., .. })) => {
                break Stop::Outdated(format!(
                    "the source was compacted at revision {revision}, which was not copied yet"
                ));
            }
            Ok(Some(response)) if response.canceled => break ended(&response.cancel_reason),
            Ok(Some(response)) => response,
            Ok(None) => break ended("the source has closed it"),
            Err(status) => break ended(&status.message),
        };
        let pairs = Vec::from_iter(response.events.into_iter().map(|event| {
            let kv = event.kv.unwrap_or_default();
            let deletion = Pair { key: kv.key, mod_revision: kv.mod_revision, ..Pair::default() };
            let (value, create_revision, version, lease) =
                (kv.value, kv.create_revision, kv.version, kv.lease);
            match event.kind {
                EventType::DELETE => deletion,
                _ => Pair { value, create_revision, version, lease, ..deletion },
            }
        }));
        let bytes = u32::try_from(pairs.iter().map(Pair::bytes).sum::<usize>()).unwrap_or(u32::MAX);
        let Ok(permit) = Arc::clone(&room).acquire_many_owned(bytes.min(QUEUE_BYTES)).await else {
            return;
        };
        let _dropped =
            sender.send(Ok((pairs, response.header.unwrap_or_default().revision, permit)));
    };
    let _dropped = sender.send(Err(stop));
}
