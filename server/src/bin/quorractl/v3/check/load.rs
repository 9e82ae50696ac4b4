//! The load generator: concurrent writers, optionally rate-limited, that record each write's latency.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use quorra_net::proto::{PutRequest, PutResponse};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep_until};

use super::super::client::{Client, Kind};

/// The interval between progress reports.
const TICK: Duration = Duration::from_millis(500);

/// What is written.
#[derive(Clone, Debug)]
pub(super) struct Load {
    /// What every key begins with.
    pub(super) prefix: String,
    /// The length of a key after the prefix.
    pub(super) key_bytes: usize,
    /// The length of a value.
    pub(super) value_bytes: usize,
    /// How many writes.
    pub(super) count: u64,
    /// Writes per second. `None` means unlimited.
    pub(super) rate: Option<u32>,
}

/// The results of a run.
#[derive(Debug, Default)]
pub(super) struct Measured {
    /// The latency of each successful write, in seconds.
    times: Vec<f64>,
    /// How often each error came.
    pub(super) errors: BTreeMap<String, u64>,
    total: Duration,
}

impl Load {
    /// Writes until all is written, or Ctrl-C; `progress` is told how far it is.
    pub(super) async fn run(
        self,
        client: &Client,
        clients: usize,
        progress: impl Fn(u64, u64),
    ) -> io::Result<Measured> {
        let (start, load) = (Instant::now(), Arc::new(self));
        let next = Arc::new(AtomicU64::new(0));
        let mut writers = JoinSet::new();
        for _ in 0..clients {
            writers.spawn(load.clone().write(client.apart(), next.clone(), start));
        }
        let mut measured = Measured::default();
        let mut ticks = interval(TICK);
        loop {
            let ended = tokio::select! {
                ended = writers.join_next() => ended,
                _ = ticks.tick() => {
                    progress(next.load(Ordering::Relaxed).min(load.count), load.count);
                    continue;
                }
                interrupted = tokio::signal::ctrl_c() => {
                    interrupted?;
                    // Keep the writers from starting further writes.
                    next.store(load.count, Ordering::Relaxed);
                    continue;
                }
            };
            let Some(ended) = ended else { break };
            let part = ended.expect("a writer neither panics nor is canceled");
            measured.times.extend(part.times);
            for (error, count) in part.errors {
                *measured.errors.entry(error).or_default() += count;
            }
        }
        measured.total = start.elapsed();
        Ok(measured)
    }

    /// One writer. It claims writes from the shared counter, and sends each when it is due.
    async fn write(
        self: Arc<Self>,
        client: Client,
        next: Arc<AtomicU64>,
        start: Instant,
    ) -> Measured {
        let mut measured = Measured::default();
        let value = Bytes::from(vec![0; self.value_bytes]);
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= self.count {
                return measured;
            }
            if let Some(rate) = self.rate {
                sleep_until(start + Duration::from_secs_f64(number as f64 / f64::from(rate))).await;
            }
            let mut key = BytesMut::from(self.prefix.as_bytes());
            // Scatter the keys, because real workloads do not write in key order.
            key.put_u64(number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            key.resize(self.prefix.len() + self.key_bytes, 0);
            let (key, value) = (key.freeze(), value.clone());
            let request = PutRequest { key, value, ..PutRequest::default() };
            let begin = Instant::now();
            let put = client.ask::<PutResponse>("etcdserverpb.KV/Put", &request, Kind::Write);
            match client.within(client.command_timeout(), put).await {
                Ok(_) => measured.times.push(begin.elapsed().as_secs_f64()),
                Err(error) => *measured.errors.entry(error.to_string()).or_default() += 1,
            }
        }
    }
}

impl Measured {
    /// Successful writes per second.
    pub(super) fn per_second(&self) -> f64 {
        self.times.len() as f64 / self.total.as_secs_f64()
    }

    /// The longest write, in seconds.
    pub(super) fn slowest(&self) -> f64 {
        self.times.iter().copied().fold(0.0, f64::max)
    }

    /// The standard deviation, in seconds.
    pub(super) fn deviation(&self) -> f64 {
        let count = self.times.len().max(1) as f64;
        let average = self.times.iter().sum::<f64>() / count;
        let squares = self.times.iter().map(|time| (time - average).powi(2)).sum::<f64>();
        (squares / count).sqrt()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_summed_up() {
        let times = vec![0.1, 0.3];
        let measured =
            Measured { times, errors: BTreeMap::new(), total: Duration::from_millis(500) };
        let figures = [measured.per_second(), measured.slowest(), measured.deviation()];
        for (figure, expected) in figures.into_iter().zip([4.0, 0.3, 0.1]) {
            assert!((figure - expected).abs() < 1e-9, "{figures:?}");
        }
        assert_eq!(Measured::default().deviation(), 0.0);
    }
}
