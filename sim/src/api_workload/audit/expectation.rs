//! What the audit record of each kind of call must say, as `docs/security.md` describes it.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorra_core::store::alarm;
use quorra_core::store::command::Body;
use quorra_core::store::v3::auth::{Access, Change};
use quorra_net::grpc::Code;
use quorra_net::host::AuditLevel;
use quorra_net::proto::{self, RequestOpKind as Op, ResponseOpKind};
use serde_json::{Value, json};

use super::{Audit, Content, Expected, canonical};
use crate::api_workload::call::{Call, Request};
use crate::api_workload::ledger::{Ledger, Sent, State};
use crate::api_workload::operations::Operation;
use crate::api_workload::peer::Peer;
use crate::api_workload::permissions::{Asking, is_denial};
use crate::api_workload::validation::{THROTTLED, is_read_only, ops};
use crate::api_workload::watches::Created;
use crate::api_workload::{SECOND, admin, v2, v3};
use crate::check::{Verdict, Violation};
use crate::host_workload::v2::parse;
use crate::http::talk::Token;

const WATCH: &str = "/etcdserverpb.Watch/Watch";
const KEY_BYTES_MAX: usize = 1_024;
/// The possible outcomes of a read whose response the client has not seen. `OF_WRITES` is for writes.
const OF_READS: &[&str] = &["canceled", "ok", "failed", "denied", "throttled"];
const OF_WRITES: &[&str] = &["unknown", "ok", "failed", "denied"];
const ALL: &[&str] = &["canceled", "unknown", "ok", "failed", "denied", "throttled"];

/// An expected record. It is required only if the member's audit level includes `level`.
struct Draft {
    level: AuditLevel,
    clients: Vec<[Value; 3]>,
    revisions: RangeInclusive<i64>,
    fields: Vec<Value>,
}

impl Audit {
    fn add(&mut self, peer: Peer, method: String, expected: Expected) {
        self.expected.entry((peer.address(), method)).or_default().push(expected);
    }

    fn require(
        &mut self,
        (call, peer): (Token, Peer),
        method: String,
        times: (u64, u64),
        it: Draft,
    ) {
        let Draft { level, clients, revisions, fields } = it;
        let level = if fields[0]["outcome"] == "denied" { AuditLevel::Admin } else { level };
        if self.level >= Some(level) {
            let fields = fields.into_iter().map(canonical).collect();
            let content = Content::Known { clients, revisions, fields };
            let times = times.0..=times.1;
            self.add(peer, method, Expected { call, times, is_required: true, content });
        }
    }

    /// Expects the record of a call whose response has passed its check. `is_identified` means that the
    /// member has accepted the call's token.
    pub(in crate::api_workload) fn on_response(
        &mut self,
        token: Token,
        call: &Call,
        asking: Asking<'_>,
        is_identified: bool,
    ) -> Verdict {
        let Some((method, level)) = method(&call.request).filter(|_| self.level.is_some()) else {
            return Ok(());
        };
        let times = (call.sent.time, asking.ledger.now);
        let draft = match &call.request {
            Request::Scripted(_) => {
                let outcomes: &[_] = match call.response.error() {
                    None => &["ok"],
                    Some((_, text))
                        if is_denial(&text) || matches!(call.response.status, 401 | 403) =>
                    {
                        &["denied"]
                    }
                    Some(_) => &["failed"],
                };
                let is_required = self.level == Some(AuditLevel::All) || outcomes == ["denied"];
                let (times, content) = (times.0..=times.1, Content::Outcome(outcomes));
                self.add(call.peer, method, Expected { call: token, times, is_required, content });
                return Ok(());
            }
            Request::V3(request) => of_v3(request, call, asking, is_identified)?,
            Request::V2(request) => of_v2(request, call, asking.ledger)?,
            _ => plain(call, asking.ledger, json!({"ranges": [], "outcome": "ok"})),
        };
        self.require((token, call.peer), method, times, Draft { level, ..draft });
        Ok(())
    }

    /// Expects the record of a stream whose response has begun, or of a v2 watch that has failed.
    pub(in crate::api_workload) fn on_stream(
        &mut self,
        token: Token,
        call: &Call,
        ledger: &Ledger,
    ) {
        let Some((method, level)) = method(&call.request) else { return };
        let times = (call.sent.time, ledger.now);
        if let Request::V2Watch(watch) = &call.request {
            let mut fields = json!({"ranges": [v2_range(&watch.request, "watch")]});
            put_v2_outcome(&mut fields, call);
            let mut draft = plain(call, ledger, fields);
            if let Some(index) = call.response.number("x-etcd-index").filter(|it| *it > 0) {
                draft.revisions = index as i64..=*draft.revisions.end();
            }
            return self.require((token, call.peer), method, times, draft);
        }
        // Each watch gets its own record. The watch stream itself gets one only if its response begins before
        // its first watch, so only a keep-alive stream's record is required.
        let is_required = matches!(call.request, Request::KeepAlive) && self.level >= Some(level);
        let content =
            Content::Outcome(if self.level >= Some(level) { OF_READS } else { &["denied"] });
        let times = times.0..=times.1;
        self.add(call.peer, method, Expected { call: token, times, is_required, content });
    }

    /// Expects the records of a keep-alive stream that ends with these renewals in flight. Each denied
    /// renewal may have a record. If a denial has ended the stream, its record is required.
    pub(in crate::api_workload) fn on_last_renewals(
        &mut self,
        token: Token,
        call: &Call,
        renewals: &VecDeque<(i64, Sent)>,
        now: u64,
    ) {
        let Some((method, _)) = method(&call.request).filter(|_| self.level.is_some()) else {
            return;
        };
        let is_denied = call.response.error().is_some_and(|(_, text)| is_denial(&text));
        let expected = self.expected.entry((call.peer.address(), method)).or_default();
        // If a renewal was denied before the response began, the record of the denial replaces the one for
        // the start of the stream.
        let sent = renewals.front().map_or(now, |(_, sent)| sent.time);
        for head in expected.iter_mut().filter(|it| it.call == token && *it.times.end() >= sent) {
            head.is_required &= !is_denied;
        }
        expected.extend((0..renewals.len()).map(|position| {
            let is_required = is_denied && position == 0;
            // The member may notice only later that the client has canceled the stream.
            let times = call.sent.time..=if is_required { now } else { now + SECOND };
            Expected { call: token, times, is_required, content: Content::Outcome(&["denied"]) }
        }));
    }

    pub(in crate::api_workload) fn on_watch(
        &mut self,
        token: Token,
        peer: Peer,
        asking: Asking<'_>,
        Created { request, sent, refusal }: &Created,
    ) {
        let outcome = match refusal.as_str() {
            "" => "ok",
            text if text == THROTTLED.1 => "throttled",
            _ => "denied",
        };
        let range = range(&Operation::read("watch", &request.key, &request.range_end));
        let is_identified = outcome == "ok" && asking.is_enabled_since(*sent);
        let draft = Draft {
            level: AuditLevel::All,
            clients: clients(peer, asking, is_identified),
            revisions: revisions(asking.ledger, *sent, |state| state.v3.revision()),
            fields: vec![json!({"ranges": [range], "outcome": outcome})],
        };
        self.require((token, peer), WATCH.into(), (sent.time, asking.ledger.now), draft);
    }

    /// Expects the records of a call that the client has abandoned. An applied write must not be
    /// recorded as canceled.
    pub(in crate::api_workload) fn on_abandoned(
        &mut self,
        token: Token,
        call: &Call,
        ledger: &Ledger,
    ) {
        let Some((method, level)) = method(&call.request) else { return };
        let has_begun = call.is_stream() && call.response.status != 0;
        let watches = if let Request::Watch(stream) = &call.request { stream.opening() } else { 0 };
        let is_included = self.level >= Some(level);
        let outcomes = match (&call.entry, &call.awaits) {
            _ if !is_included => &["denied"],
            (Some(_), _) => OF_WRITES,
            (None, Some(_)) => ALL,
            _ if matches!(call.request, Request::Scripted(_)) => ALL,
            (None, None) => OF_READS,
        };
        for _ in 0..watches + usize::from(!has_begun) {
            // The member may notice only later that the client has canceled the call.
            let times = call.sent.time..=ledger.now + SECOND;
            let is_required = is_included && call.entry.is_some();
            let expected =
                Expected { call: token, times, is_required, content: Content::Outcome(outcomes) };
            self.add(call.peer, method.clone(), expected);
        }
    }
}

/// The method in a call's record, and the lowest audit level that records the call. A denied call is recorded
/// at every level.
fn method(request: &Request) -> Option<(String, AuditLevel)> {
    use AuditLevel::{Admin, All, Writes};
    Some(match request {
        Request::V2(request) => {
            let level = if request.method == "GET" { All } else { Writes };
            (format!("{} /v2/keys", request.method), level)
        }
        Request::V2Watch(_) => ("GET /v2/keys".into(), All),
        Request::Scripted(method) => (method.clone(), Admin),
        Request::Watch(_) => (WATCH.into(), All),
        Request::KeepAlive => ("/etcdserverpb.Lease/LeaseKeepAlive".into(), All),
        Request::Scrape(page) => (page.starts_with("/v2/").then(|| format!("GET {page}"))?, All),
        Request::V3(request) => {
            let level = match request {
                v3::Request::Op(Op::Range(_)) => All,
                v3::Request::Op(Op::Txn(txn)) if is_read_only(txn) && request.has_caller() => All,
                v3::Request::Op(_) | v3::Request::Grant(_) | v3::Request::Revoke(_) => Writes,
                v3::Request::Admin(admin::Request::Alarm(it)) if !admin::is_change(it) => All,
                v3::Request::Admin(admin::Request::ListLimits | admin::Request::Top(_)) => All,
                v3::Request::Admin(_) | v3::Request::Compact(_) | v3::Request::Snapshot => Admin,
                _ => All,
            };
            (request.path(), level)
        }
    })
}

fn revisions(ledger: &Ledger, sent: Sent, of: impl Fn(&State) -> i64) -> RangeInclusive<i64> {
    of(&ledger.states[sent.state])..=of(ledger.newest())
}

fn anonymous(peer: Peer) -> [Value; 3] {
    let source = if peer.certificate.is_some() { "certificate" } else { "address" };
    [peer.identity().into(), source.into(), Value::Null]
}

/// The identities that a record may show. A token that is no longer valid may still name its user.
fn clients(peer: Peer, asking: Asking<'_>, is_identified: bool) -> Vec<[Value; 3]> {
    let user = asking.tokens.user(asking.credential);
    let named = user.map(|user| [user.into(), "user".into(), Value::Null]);
    let unnamed = (user.is_none() || !is_identified).then(|| anonymous(peer));
    named.into_iter().chain(unnamed).collect()
}

/// The record of a request to the v2 API.
fn plain(call: &Call, ledger: &Ledger, fields: Value) -> Draft {
    Draft {
        level: AuditLevel::All,
        clients: vec![anonymous(call.peer)],
        revisions: revisions(ledger, call.sent, |state| state.v2.index() as i64),
        fields: vec![fields],
    }
}

fn v2_range(request: &v2::Request, operation: &str) -> Value {
    let key = String::from_utf8_lossy(request.get().path.as_bytes()).into_owned();
    let mut range = json!({"op": operation, "key": key});
    if request.is_recursive() {
        range["recursive"] = true.into();
    }
    range
}

fn put_v2_outcome(fields: &mut Value, call: &Call) {
    let status = call.response.status;
    fields["outcome"] = match status {
        ..300 => "ok",
        _ if call.response.has_error(THROTTLED.1) => "throttled",
        _ => "failed",
    }
    .into();
    if status >= 300 {
        fields["status"] = status.to_string().into();
    }
}

fn of_v2(request: &v2::Request, call: &Call, ledger: &Ledger) -> Result<Draft, Violation> {
    let mut range = v2_range(request, request.operation());
    let is_ok = call.response.status < 300;
    if let Some(entry) = call.entry.as_ref().filter(|_| is_ok && request.method == "POST") {
        let index = ledger.states[entry.before].v2.index() + 1;
        range["key"] =
            String::from_utf8_lossy(ledger.v2_events[&index].0.node.path.as_bytes()).into();
    }
    let mut fields = json!({"ranges": [range]});
    put_v2_outcome(&mut fields, call);
    let mut draft = plain(call, ledger, fields.clone());
    let index = call.response.number("x-etcd-index").unwrap_or(0) as i64;
    if is_ok {
        draft.revisions = index..=index;
    }
    // `recursive` has no effect on a key that is not a directory, so the record may omit it.
    if is_ok && request.method == "GET" && parse(&call.response.body)?["node"]["dir"].is_null() {
        fields["ranges"][0].as_object_mut().map(|range| range.remove("recursive"));
        draft.fields.push(fields);
    }
    Ok(draft)
}

fn of_v3(
    request: &v3::Request,
    call: &Call,
    asking: Asking<'_>,
    is_identified: bool,
) -> Result<Draft, Violation> {
    let (ledger, response) = (asking.ledger, &call.response);
    let ranges = if request.validate().is_ok() { request.operations() } else { Vec::new() };
    let mut fields = json!({"ranges": Vec::from_iter(ranges.iter().map(range)), "outcome": "ok"});
    let mut draft = Draft {
        level: AuditLevel::All,
        clients: clients(call.peer, asking, is_identified),
        revisions: revisions(ledger, call.sent, |state| state.v3.revision()),
        fields: Vec::new(),
    };
    put_target(&mut fields, request);
    // A stream's record is written when its response begins, so it cannot show a later error.
    let error = response.error().filter(|_| response.fails_at_once);
    if let Some((code, text)) = &error {
        fields["outcome"] = match text.as_str() {
            text if text == THROTTLED.1 => "throttled",
            text if is_denial(text) && (request.has_caller() || request.validate().is_ok()) => {
                "denied"
            }
            _ => "failed",
        }
        .into();
        fields["status"] = match response.status {
            200 => Code::NAMES[*code as usize].into(),
            status => status.to_string().into(),
        };
    } else if let Some(revision) = put_result(&mut fields, request, call, ledger)? {
        draft.revisions = revision..=revision;
    }
    if let v3::Request::Admin(admin::Request::LogIn(login)) = request {
        let [identity, source, _] = anonymous(call.peer);
        draft.clients = vec![match error {
            None => [login.name.clone().into(), "user".into(), Value::Null],
            Some(_) => [identity, source, login.name.clone().into()],
        }];
    }
    draft.fields.push(fields);
    Ok(draft)
}

/// Adds what a successful call has done. Returns its revision, if the store has given one.
fn put_result(
    fields: &mut Value,
    request: &v3::Request,
    call: &Call,
    ledger: &Ledger,
) -> Result<Option<i64>, Violation> {
    let entry = call.entry.as_ref();
    let (mut revision, mut deleted) =
        (entry.map(|it| ledger.states[it.before + 1].v3.revision()), 0);
    match (request, entry) {
        (v3::Request::Op(op), _) => {
            let Ok(mut result) = v3::result(op, &mut call.response.clone())? else {
                return Ok(None);
            };
            deleted = count_deleted(&result);
            if let ResponseOpKind::Txn(txn) = &result {
                fields["succeeded"] = txn.succeeded.into();
                let branch = if txn.succeeded { "success" } else { "failure" };
                let ranges = fields["ranges"].as_array_mut().into_iter().flatten();
                for (range, has_run) in ranges.zip(executed(op, &result)) {
                    if !has_run && range["branch"] == branch {
                        range["skipped"] = true.into();
                    }
                }
            }
            revision = v3::header(&mut result).as_ref().map(|header| header.revision);
        }
        (v3::Request::Revoke(revoke), Some(entry)) => {
            deleted = ledger.states[entry.before].v3.attached(revoke.id).len() as i64;
        }
        (v3::Request::Grant(_), _) => {
            let granted = call.response.clone().unary::<proto::LeaseGrantResponse>()?;
            fields["lease"] = lease(granted.unwrap_or_default().id);
            revision = None;
        }
        (v3::Request::Compact(_), _) => {}
        _ => revision = None,
    }
    if deleted > 0 {
        fields["deleted"] = deleted.into();
    }
    Ok(revision)
}

/// For each operation that [`Operation::all`] lists for `op`, whether it was executed.
fn executed(op: &Op, result: &ResponseOpKind) -> Vec<bool> {
    let (Op::Txn(txn), ResponseOpKind::Txn(result)) = (op, result) else { return vec![true] };
    let mut all = vec![true; txn.compare.len()];
    for (is_success, list) in [(true, &txn.success), (false, &txn.failure)] {
        if is_success == result.succeeded {
            let results = result.responses.iter().flat_map(|it| &it.response);
            all.extend(ops(list).zip(results).flat_map(|(op, result)| executed(op, result)));
        } else {
            all.extend(ops(list).flat_map(Operation::all).map(|_| false));
        }
    }
    all
}

fn count_deleted(result: &ResponseOpKind) -> i64 {
    match result {
        ResponseOpKind::DeleteRange(delete) => delete.deleted,
        ResponseOpKind::Txn(txn) => {
            txn.responses.iter().flat_map(|it| &it.response).map(count_deleted).sum()
        }
        _ => 0,
    }
}

fn range(operation: &Operation) -> Value {
    let mut range = json!({"op": operation.name});
    for (name, key) in [("key", &operation.key), ("range_end", &operation.end)] {
        match std::str::from_utf8(key) {
            Ok("") if name == "range_end" => {}
            Ok(text) => range[name] = text[..text.floor_char_boundary(KEY_BYTES_MAX)].into(),
            Err(_) => range[format!("{name}_base64")] = STANDARD.encode(key).into(),
        }
        if key.len() > KEY_BYTES_MAX {
            range["truncated"] = true.into();
        }
    }
    if let Some(is_success) = operation.branch {
        range["branch"] = if is_success { "success" } else { "failure" }.into();
    }
    if operation.lease != 0 {
        range["lease"] = lease(operation.lease);
    }
    range
}

fn lease(id: i64) -> Value {
    format!("{id:016x}").into()
}

/// Adds what a valid request is about, other than keys.
fn put_target(fields: &mut Value, request: &v3::Request) {
    let command = match request {
        v3::Request::Revoke(revoke) if revoke.id != 0 => return fields["lease"] = lease(revoke.id),
        v3::Request::TimeToLive(request) => return fields["lease"] = lease(request.id),
        v3::Request::Compact(it) => {
            return fields["target"] = json!({"compact-revision": it.revision});
        }
        v3::Request::Admin(request) => request.command().unwrap_or_default(),
        _ => None,
    };
    fields["target"] = match command {
        Some(Body::V3Auth(change)) => auth_target(&change),
        Some(Body::Alarm(alarm::Change::Raise(alarm) | alarm::Change::Disarm(alarm))) => {
            let kind = format!("{:?}", alarm.kind).to_uppercase();
            json!({"alarm": kind, "from": alarm.member.to_string()})
        }
        Some(Body::ClientLimit(change)) => match change.limit {
            Some(it) => json!({
                "identity": change.identity,
                "requests": it.requests,
                "bytes": it.bytes,
                "watches": it.watches,
            }),
            None => json!({"identity": change.identity}),
        },
        _ => return,
    };
}

fn auth_target(change: &Change) -> Value {
    let text = |key: &[u8]| {
        let text = String::from_utf8_lossy(key);
        text[..text.floor_char_boundary(512)].to_owned()
    };
    match change {
        Change::Enable | Change::Disable => json!({}),
        Change::AddUser { name, .. }
        | Change::DeleteUser(name)
        | Change::ChangePassword { name, .. } => json!({"user-name": name}),
        Change::GrantRole { user, role } => json!({"user-name": user, "added-role-name": role}),
        Change::RevokeRole { user, role } => json!({"user-name": user, "revoked-role-name": role}),
        Change::AddRole(name) | Change::DeleteRole(name) => json!({"role-name": name}),
        Change::Grant { role, permission } => json!({
            "role-name": role,
            "permission-name": match permission.access {
                Access::Read => "READ",
                Access::Write => "WRITE",
                Access::ReadWrite => "READWRITE",
            },
            "key": text(permission.key()),
            "range-end": text(permission.end()),
        }),
        Change::Revoke { role, key, end } => {
            json!({"role-name": role, "key": text(key), "range-end": text(end)})
        }
    }
}
