//! A live import's watch on all keys of the *source*, the etcd cluster that is being copied.
//!
//! Its events are received even while a snapshot loads. Otherwise a compaction of the source in that time
//! would force the import to start again.

use std::collections::VecDeque;

use bytes::Bytes;
use quorra_core::limits::IMPORT_STEP_BYTES;
use quorra_core::store::v3::Pair;
use quorra_core::time::Duration;

use super::concurrency::within;
use super::source::pair_of;
use super::{Connection, Environment, Events, Source, Stop};
use crate::proto::{EventType, WatchResponse};

pub(super) struct Changes<'a, E: Environment> {
    /// The first revision that it delivers.
    pub(super) start: i64,
    /// The newest revision that the source has reported.
    pub(super) source_revision: i64,
    env: &'a E,
    endpoint: String,
    events: <E::Connection as Connection>::Events,
    /// The changes that were received but not returned yet. They always form complete revisions.
    pending: VecDeque<Pair>,
    /// The changes of a fragmented response, until its last fragment has arrived.
    fragments: Vec<Pair>,
}

impl<'a, E: Environment> Changes<'a, E> {
    pub(super) async fn open(source: &Source<'a, E>, start: i64) -> Result<Self, Stop> {
        let events = source.watch(Bytes::from_static(&[0]), start).await?;
        let (pending, fragments) = Default::default();
        let (env, endpoint) = (source.env(), source.connection().endpoint());
        Ok(Self { start, source_revision: start - 1, env, endpoint, events, pending, fragments })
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
            let patience = if pairs.is_empty() { patience } else { Duration::ZERO };
            match within(self.env, patience, self.events.next()).await {
                Some(received) => self.receive(received)?,
                None => return Ok(pairs),
            }
        }
    }

    fn receive(&mut self, received: Result<WatchResponse, String>) -> Result<(), Stop> {
        let response = match received {
            Ok(WatchResponse { compact_revision: revision @ 1.., .. }) => {
                return Err(Stop::Outdated(format!(
                    "the source was compacted at revision {revision}, which was not copied yet"
                )));
            }
            Ok(response) if !response.canceled => response,
            Ok(WatchResponse { cancel_reason: reason, .. }) | Err(reason) => {
                let endpoint = &self.endpoint;
                return Err(
                    format!("the watch on the source {endpoint} has ended: {reason}").into()
                );
            }
        };
        let revision = response.header.unwrap_or_default().revision;
        self.source_revision = self.source_revision.max(revision);
        self.fragments.extend(response.events.into_iter().map(|event| {
            let pair = pair_of(event.kv.unwrap_or_default());
            match event.kind {
                EventType::DELETE => {
                    Pair { key: pair.key, mod_revision: pair.mod_revision, ..Pair::default() }
                }
                _ => pair,
            }
        }));
        if !response.fragment {
            self.pending.extend(std::mem::take(&mut self.fragments));
        }
        Ok(())
    }
}
