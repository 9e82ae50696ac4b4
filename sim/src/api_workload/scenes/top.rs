//! A scripted scenario that checks the load report of `quorractl top`. It sends so few requests that the
//! member counts all of them instead of sampling, so the counts must be exact.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorra_net::proto::insight::{Load, TopRequest, TopResponse};
use quorra_net::proto::{RequestOpKind as Op, ResponseOpKind};

use super::{put, write};
use crate::api_workload::activity::{Activity, Client};
use crate::api_workload::call::{Call, Request};
use crate::api_workload::operations::Operation;
use crate::api_workload::permissions::is_denial;
use crate::api_workload::response::one_of;
use crate::api_workload::session::Session;
use crate::api_workload::{MILLISECOND, SECOND, admin, v2, v3};
use crate::check::{Rule, Under, Verdict, Violation, require};
use crate::http::talk::Token;

const NAME_BYTES_MAX: usize = 512;

/// What a row must show.
#[derive(Clone, Copy, Debug, Default)]
struct Row {
    writes: u64,
    reads: u64,
    denied: u64,
    watchers: u64,
    /// The lower and upper bound on the row's byte count. Response headers are not counted.
    bytes: (u64, u64),
    /// A lower bound on the row's `cost`.
    requests: u64,
}

impl Session<'_> {
    pub(super) fn measure(&mut self) -> Verdict {
        self.cancel_watches()?;
        let (root, ann) = (self.log_in("root")?, self.log_in("ann")?);
        for key in ["a/b/c/d", "a/b/e", "a/f", "a0", "/a/b/c", "/a/g/h"] {
            self.send_v3_as(root, write(put(key, key.len())));
        }
        let stream = self.open_watch_stream(root);
        for _ in 0..6 {
            let request = self.draw();
            self.send_watch(stream, request);
        }
        self.settle()?;
        self.compare_sizes(root)?;

        let (depth, seconds) =
            (self.world.chance.pick(&[0, 1, 3]), self.world.chance.pick(&[0, 2]));
        let (start, mut tops) = (self.now(), Vec::new());
        self.world.checker.finished = Some(BTreeMap::new());
        for by in ["prefix", "key", "client"] {
            let top = TopRequest { by: by.into(), depth, seconds, limit: 0 };
            tops.extend(self.send_top(root, top.clone()).map(|token| (token, top)));
        }
        self.wait(50 * MILLISECOND)?;
        let clients = [root, root, ann, ann, Client::default()];
        for _ in 0..40 {
            let client = self.world.chance.pick(&clients);
            self.send_measured(client);
        }
        let is_done = |it: &mut Self| it.world.checker.calls.len() == tops.len() + it.streams();
        self.run_until("answer measured calls", is_done)?;
        let is_in_time = self.now() < start + SECOND;
        self.settle()?;
        for (token, request) in tops.iter().filter(|_| is_in_time) {
            let (expected, seconds) = (self.rows(request), request.seconds.max(1) as f64);
            let verdict = compare(&self.top_response(*token)?, &expected, seconds);
            verdict
                .map_err(|it| Violation(format!("call {token} at m0: {it}")))
                .under(Rule::Counted)?;
        }
        Ok(())
    }

    fn streams(&self) -> usize {
        self.world.checker.calls.values().filter(|call| call.is_stream()).count()
    }

    fn send_top(&mut self, client: Client, request: TopRequest) -> Option<Token> {
        self.send_v3_as(client, v3::Request::Admin(admin::Request::Top(request)))
    }

    fn top_response(&self, token: Token) -> Result<TopResponse, Violation> {
        let (_, call) = self.finished(token).expect("the call has ended");
        Ok(call.response.clone().unary()?.unwrap_or_default())
    }

    fn send_measured(&mut self, client: Client) {
        use Activity::{Delete, Fill, Put, Range, Txn};
        let connection = self.world.chance.index(2);
        if self.world.chance.per_mille(300) {
            let model = &self.world.checker.ledger.newest().v2;
            let request = v2::Request::draw(&mut self.world.generator, model);
            if !request.is_watch() {
                self.send_v2_on(connection, request);
            }
            return;
        }
        let activity = self.world.chance.pick(&[Put, Put, Range, Range, Delete, Txn, Txn, Fill]);
        if let Some(request) = self.draw_v3(activity) {
            self.send_v3_as(Client { connection, ..client }, request);
        }
    }

    /// The expected rows by name, summed over the scene's calls.
    fn rows(&self, top: &TopRequest) -> BTreeMap<Bytes, Row> {
        let (checker, mut rows) = (&self.world.checker, BTreeMap::<_, Row>::new());
        let name = |call: &Call, key: &[u8]| match top.by.as_str() {
            "client" => {
                let user = checker.tokens.user(call.credential);
                Bytes::from(user.unwrap_or_else(|| call.peer.identity()).to_owned())
            }
            "key" => Bytes::copy_from_slice(&key[..key.len().min(NAME_BYTES_MAX)]),
            _ => prefix(key, top.depth),
        };
        for (_, call) in checker.finished.iter().flat_map(BTreeMap::values) {
            let (counted, written) = counted(call);
            let is_denied = call.response.error().is_some_and(|(_, text)| is_denial(&text));
            let mut has_read = false;
            for operation in &counted {
                let row = rows.entry(name(call, &operation.key)).or_default();
                *match operation.written {
                    _ if is_denied => &mut row.denied,
                    Some(_) => &mut row.writes,
                    None => &mut row.reads,
                } += 1;
                // The response's bytes are attributed only to the first key that the call reads.
                let (least, most) = match operation.written {
                    Some(length) => [(operation.key.len() + length) as u64; 2].into(),
                    None if std::mem::replace(&mut has_read, true) => (0, 0),
                    None => (values_read(call), call.response.body.len() as u64),
                };
                row.bytes = (row.bytes.0 + least, row.bytes.1 + most);
            }
            // A client's row has the bytes that a client limit would charge. Those include the writes in both
            // branches of a transaction, and a long v2 list as it is sent.
            if top.by == "client" && written.is_some() {
                let row = rows.entry(name(call, b"")).or_default();
                let rest = written.unwrap_or(0) - bytes_written(&counted);
                let listed =
                    if let Request::V2(_) = call.request { call.response.body.len() } else { 0 };
                row.bytes = (row.bytes.0 + rest, row.bytes.1 + rest + listed as u64);
                row.requests +=
                    u64::from(!matches!(&call.request, Request::V2(it) if it.flag("refresh")));
            }
        }
        for call in checker.calls.values() {
            let Request::Watch(stream) = &call.request else { continue };
            for (_, watch) in stream.watches() {
                rows.entry(name(call, &watch.key)).or_default().watchers += 1;
            }
        }
        rows
    }

    /// Compares `top --by size` with the keys, unless they change meanwhile.
    pub(super) fn compare_sizes(&mut self, client: Client) -> Verdict {
        let (depth, limit) = (self.world.chance.pick(&[0, 1, 3]), self.world.chance.pick(&[0, 2]));
        let store = self.world.checker.ledger.newest().v3.clone();
        let token =
            self.send_top(client, TopRequest { by: "size".into(), depth, seconds: 0, limit });
        self.settle()?;
        let is_unchanged = store.revision() == self.world.checker.ledger.newest().v3.revision();
        let Some(token) = token.filter(|_| is_unchanged) else { return Ok(()) };
        let mut sizes = BTreeMap::<_, (usize, u64)>::new();
        for kv in store.newest().keys.values() {
            let (bytes, keys) = sizes.entry(prefix(&kv.key, depth)).or_default();
            (*bytes, *keys) = (*bytes + kv.key.len() + kv.value.len(), *keys + 1);
        }
        let total = sizes.values().map(|(bytes, _)| *bytes as f64).sum::<f64>();
        let mut sizes = Vec::from_iter(sizes.into_iter().map(|(name, size)| (size, name)));
        sizes.sort();
        let rows = sizes.into_iter().rev().map(|((bytes, keys), name)| {
            let (bytes, keys) = (bytes as f64, Some(keys));
            Load { name, share: bytes / total, bytes, keys, ..Load::default() }
        });
        let rows = rows.take(if limit > 0 { limit as usize } else { usize::MAX }).collect();
        let received = self.top_response(token)?;
        let expected = TopResponse { member: received.member.clone(), total, error: None, rows };
        one_of(&received, [expected]).under(Rule::Counted)
    }
}

/// The operations of a call that `top` counts, and the bytes written by all its operations, counted or not.
/// The bytes are `None` if `top` ignores the call.
fn counted(call: &Call) -> (Vec<Operation>, Option<u64>) {
    let all = match &call.request {
        Request::V3(request @ v3::Request::Op(_)) if request.validate().is_ok() => {
            request.operations()
        }
        Request::V2(request) if request.is_valid() => {
            let mut operation =
                Operation::read("", &request.get().path.as_bytes().to_vec().into(), &Bytes::new());
            operation.written = request.written();
            vec![operation]
        }
        _ => return (Vec::new(), None),
    };
    // `top` counts a transaction before it runs. So it takes the success branch, or if that is empty the
    // failure branch, or else the compares.
    let list =
        |it: &Operation| (it.name == "compare", it.branch == Some(false) && it.name != "compare");
    let (first, written) = (all.iter().map(list).min(), bytes_written(&all));
    (all.into_iter().filter(|it| Some(list(it)) == first).collect(), Some(written))
}

fn bytes_written(operations: &[Operation]) -> u64 {
    operations.iter().filter_map(|it| Some((it.key.len() + it.written?) as u64)).sum()
}

/// The length of the values that a plain range has returned.
fn values_read(call: &Call) -> u64 {
    let Request::V3(v3::Request::Op(op @ Op::Range(_))) = &call.request else { return 0 };
    match v3::result(op, &mut call.response.clone()) {
        Ok(Ok(ResponseOpKind::Range(it))) => it.kvs.iter().map(|kv| kv.value.len() as u64).sum(),
        _ => 0,
    }
}

/// The first `depth` directories of a key, or all that it has. The default is two.
fn prefix(key: &[u8], depth: i64) -> Bytes {
    let parts = key.split_inclusive(|byte| *byte == b'/').filter(|part| part.ends_with(b"/"));
    let count = if depth > 0 { depth as usize } else { 2 } + usize::from(key.starts_with(b"/"));
    parts.take(count).flatten().copied().collect()
}

fn compare(received: &TopResponse, expected: &BTreeMap<Bytes, Row>, seconds: f64) -> Verdict {
    let count = |rate: Option<f64>| (rate.unwrap_or(0.0) * seconds).round() as u64;
    let operations = |row: &Row| row.writes + row.reads + row.denied;
    let total: u64 = expected.values().map(operations).sum();
    one_of(&[count(Some(received.total)), count(received.error)], [[total, 0]])?;
    let mut names = Vec::from_iter(received.rows.iter().map(|load| &load.name));
    names.sort();
    one_of(&names, [expected.keys().collect()])?;
    for load in &received.rows {
        let row = expected[&load.name];
        // Allow 0.1%, because the measurement may last one event-loop iteration longer than `seconds`.
        let bytes = row.bytes.0 as f64 * 0.999..=row.bytes.1 as f64 * 1.001;
        let is_right = [load.writes, load.reads, load.denied, load.error].map(count)
            == [row.writes, row.reads, row.denied, 0]
            && load.watchers == Some(row.watchers)
            && bytes.contains(&(load.bytes * seconds))
            && (load.share * total as f64).round() as u64 == operations(&row)
            && count(load.cost) >= row.requests;
        require(is_right, || {
            format!("it has {load:?} in {seconds} s, but the model gives {row:?}")
        })?;
    }
    let order = received.rows.iter().map(|load| expected[&load.name]);
    require(order.map(|row| (operations(&row), row.watchers)).rev().is_sorted(), || {
        "the rows are not in the order of their load".into()
    })
}
