//! What `/metrics` and `/v2/stats/store` must show of the stores.

use std::collections::BTreeMap;

use quorra_core::store::v2::{Action, ErrorKind};
use quorra_net::proto::{ResponseOp, ResponseOpKind};

use super::store::Store;
use super::v2::action_name;
use crate::check::{Rule, Verdict};

pub(super) const PAGES: [&str; 2] = ["/metrics", "/v2/stats/store"];
pub(super) const DELETES: &str = "etcd_mvcc_delete_total";

/// The scraped and the expected metrics. Counters are compared by their growth since a baseline, because a
/// restarted member also counts the entries that it replays.
#[derive(Default)]
pub(super) struct Counters {
    baseline: BTreeMap<String, f64>,
    scraped: BTreeMap<String, f64>,
    growth: BTreeMap<String, usize>,
}

impl Counters {
    pub(super) fn on_page(&mut self, body: &[u8]) {
        let text = String::from_utf8_lossy(body);
        let samples = text.lines().filter(|line| line.starts_with("etcd_")).filter_map(|line| {
            let (name, value) = line.rsplit_once(' ')?;
            Some((name.to_owned(), value.parse().ok()?))
        });
        self.scraped
            .append(&mut serde_json::from_slice(body).unwrap_or_else(|_| samples.collect()));
    }

    /// Makes the last scrape the new baseline.
    pub(super) fn reset(&mut self) {
        *self = Self { baseline: std::mem::take(&mut self.scraped), ..Self::default() };
    }

    pub(super) fn add(&mut self, name: &str, count: usize) {
        *self.growth.entry(name.into()).or_default() += count;
    }

    pub(super) fn on_v3_write(&mut self, response: &ResponseOpKind) {
        match response {
            ResponseOpKind::Put(_) => self.add("etcd_mvcc_put_total", 1),
            ResponseOpKind::DeleteRange(_) => self.add(DELETES, 1),
            ResponseOpKind::Txn(txn) => {
                let nested = txn.responses.iter().flat_map(|ResponseOp { response }| response);
                nested.for_each(|response| self.on_v3_write(response));
            }
            ResponseOpKind::Range(_) => {}
        }
    }

    pub(super) fn on_v2_write(&mut self, action: Action, error: Option<ErrorKind>) {
        // etcd counts some errors as successes. It also counts a create that fails with `NotDirectory` twice:
        // as a failed create and as a failed set.
        let is_success = matches!(
            (action, error),
            (_, None)
                | (
                    Action::Delete | Action::Update | Action::CompareAndSwap,
                    Some(ErrorKind::RootReadOnly)
                )
                | (Action::Update | Action::CompareAndDelete, Some(ErrorKind::NotFile))
                | (Action::CompareAndDelete, Some(ErrorKind::CompareFailed))
        );
        self.add(
            "setsFail",
            usize::from((action, error) == (Action::Create, Some(ErrorKind::NotDirectory))),
        );
        let name = if action == Action::Set { "sets".into() } else { action_name(action) };
        self.add(&format!("{name}Success"), usize::from(is_success));
        self.add(&format!("{name}Fail"), usize::from(!is_success));
    }

    /// Compares the last scrape, at which the member must have been idle. `watchers` counts v3's, then
    /// v2's.
    pub(super) fn check(&self, store: &Store, streams: usize, watchers: [usize; 2]) -> Verdict {
        let gauges = [
            ("etcd_debugging_mvcc_current_revision", store.revision() as f64),
            ("etcd_debugging_mvcc_compact_revision", store.compacted() as f64),
            ("etcd_debugging_mvcc_keys_total", store.newest().keys.len() as f64),
            ("etcd_debugging_mvcc_watch_stream_total", streams as f64),
            ("etcd_debugging_mvcc_watcher_total", watchers[0] as f64),
            ("watchers", watchers[1] as f64),
            ("etcd_debugging_mvcc_slow_watcher_total", 0.0),
            ("etcd_debugging_mvcc_pending_events_total", 0.0),
            ("etcd_mvcc_db_open_read_transactions", 0.0),
            ("etcd_server_proposals_pending", 0.0),
        ];
        let counters = self.growth.iter().map(|(name, growth)| {
            (name.as_str(), self.baseline.get(name).unwrap_or(&0.0) + *growth as f64)
        });
        counters.chain(gauges).try_for_each(|(name, expected)| {
            let shown = self.scraped.get(name);
            // The delete counter may exceed the model's: a lease revocation also counts keys that an
            // unfinished range delete has already removed.
            let is_right = shown == Some(&expected) || (name == DELETES && shown > Some(&expected));
            Rule::Counted.require(is_right, || {
                format!("m0 shows {name} as {shown:?}, but the model gives {expected}")
            })
        })
    }
}
