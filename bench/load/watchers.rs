//! Watchers that count their events. A load is over only when all of its events have arrived.

use bytes::Bytes;
use quorra::transport::grpc::{Call, Connection};
use quorra_net::proto::{WatchCreateRequest, WatchRequest, WatchRequestKind, WatchResponse};
use serde::Deserialize;
use tokio::sync::watch::{Receiver, Sender, channel};
use tokio::time::timeout;

use crate::Failure;
use crate::requests::{PATIENCE, failure, key};

const WATCHERS_PER_STREAM: usize = 1_000;
const LAG_EVENTS_MAX: usize = 15_000;

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Watchers {
    /// The number of watchers of all keys. Each uses `prev_kv` and its own stream, as a Kubernetes API server
    /// does.
    pub(crate) all_keys: usize,
    /// The number of watchers of a single key. They are spread evenly over the keys.
    one_key: usize,
}

/// The number of events that have arrived.
#[derive(Clone)]
pub(crate) struct Watching(Receiver<usize>);

impl Watchers {
    /// The number of watchers that watch the key `number`.
    pub(crate) fn of_key(self, number: usize, keys: usize) -> usize {
        self.all_keys + self.one_key / keys + usize::from(number < self.one_key % keys)
    }

    /// Creates the watchers, and returns when the servers have confirmed all of them.
    pub(crate) async fn create(
        self,
        connections: &[Connection],
        keys: usize,
    ) -> Result<Watching, Failure> {
        let one = |number| WatchCreateRequest { key: key(number % keys), ..Default::default() };
        let all = [WatchCreateRequest { range_end: Bytes::from("\0"), prev_kv: true, ..one(0) }];
        let singles = Vec::from_iter((0..self.one_key).map(one));
        let streams =
            std::iter::repeat_n(&all[..], self.all_keys).chain(singles.chunks(WATCHERS_PER_STREAM));
        let (events, watching) = channel(0);
        for (watchers, connection) in streams.zip(connections.iter().cycle()) {
            let mut call =
                connection.call("etcdserverpb.Watch/Watch", &[]).await.map_err(failure)?;
            for watcher in watchers {
                let request = Some(WatchRequestKind::Create(watcher.clone()));
                call.send(&WatchRequest { request }, false).map_err(failure)?;
            }
            for _ in watchers {
                let response = call.next::<WatchResponse>().await.map_err(failure)?;
                response.filter(|it| it.created && !it.canceled).ok_or("a watch was refused")?;
            }
            tokio::spawn(count(call, events.clone()));
        }
        Ok(Watching(watching))
    }
}

async fn count(mut call: Call, events: Sender<usize>) {
    loop {
        match call.next::<WatchResponse>().await {
            Ok(Some(response)) => events.send_modify(|count| *count += response.events.len()),
            end => return eprintln!("a watch stream has ended: {end:?}"),
        }
    }
}

impl Watching {
    /// Waits while the watchers lag so far that a compaction could cancel them.
    pub(crate) async fn keep_up(&mut self, caused: usize) -> Result<(), Failure> {
        let is_near = |count: &usize| count + LAG_EVENTS_MAX >= caused;
        if !is_near(&self.0.borrow()) {
            timeout(PATIENCE, self.0.wait_for(is_near)).await??;
        }
        Ok(())
    }

    pub(crate) async fn wait_for(mut self, expected: usize) -> Result<(), Failure> {
        _ = timeout(PATIENCE, self.0.wait_for(|count| *count >= expected)).await;
        match *self.0.borrow() {
            count if count == expected => Ok(()),
            count => Err(format!("the watchers received {count} of {expected} events").into()),
        }
    }
}
