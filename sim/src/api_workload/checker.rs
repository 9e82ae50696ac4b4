//! The open calls, and the check of each response against the models.
//!
//! A *scene* is a scripted scenario (module `scenes`), which takes over some of these checks while it runs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorra_core::raft::Index;
use quorra_core::replica::Replica;
use quorra_core::store::command::{Body, Command};
use quorra_core::store::v3::auth::{Access, Refusal};
use quorra_core::store::v3::{LeaseId, Write};
use quorra_net::host::AuditLevel;
use quorra_net::proto::{AuthenticateResponse, LeaseKeepAliveResponse};

use super::audit::Audit;
use super::call::{Call, Request};
use super::counters::Counters;
use super::leases::Leases;
use super::ledger::{Ledger, State};
use super::peer::Peer;
use super::permissions::{Asking, Judgement};
use super::response::{Response, one_of, owned};
use super::schedule::Schedule;
use super::tokens::{Credential, Tokens};
use super::v3::Oracle;
use super::validation::{THROTTLED, failure};
use super::{admin, v3};
use crate::chance::nanos;
use crate::check::{Rule, Under, Verdict, Violation, require};
use crate::faults::Knobs;
use crate::http::talk::{Heard, Token};
use crate::model::rights::Need;

pub(super) struct Checker {
    pub(super) ledger: Ledger,
    pub(super) leases: Leases,
    pub(super) schedule: Schedule,
    pub(super) counters: Counters,
    pub(super) tokens: Tokens,
    pub(super) v2_users: crate::model::auth::Model,
    knobs: Knobs,
    pub(super) audit: Audit,
    pub(super) calls: BTreeMap<Token, Call>,
    /// During a scene, the finished calls and their end times.
    pub(super) finished: Option<BTreeMap<Token, (u64, Call)>>,
    /// A scene has overloaded the member. Refusals for load are accepted here, because the scene checks them.
    pub(super) is_overloaded: bool,
    /// A scene has sent calls without announcing their commands, so a log entry need not match an open call.
    pub(super) is_scripted: bool,
    /// The commands that are not applied yet, and when they were proposed.
    pub(super) proposed: VecDeque<(Index, u64, Command)>,
    pub(super) last_read: Index,
    /// The index of the first entry of the member's term. Cleared once that entry is applied.
    pub(super) term_start: Option<Index>,
    /// The random part of each simple token.
    pub(super) letters: BTreeSet<String>,
}

impl Checker {
    pub(super) fn new(knobs: &Knobs, tokens: Tokens, level: Option<AuditLevel>) -> Self {
        Self {
            ledger: Ledger {
                states: vec![State::default()],
                v2_history: knobs.v2_history_events as u64,
                ..Ledger::default()
            },
            leases: Leases::new(
                nanos(knobs.election_timeout),
                knobs.lease_checkpoint_interval.map(nanos),
            ),
            schedule: Schedule {
                compaction: knobs.auto_compaction,
                heartbeat_interval: nanos(knobs.heartbeat_interval),
                since: 0,
            },
            counters: Counters::default(),
            tokens,
            knobs: knobs.clone(),
            v2_users: Default::default(),
            is_scripted: false,
            audit: Audit::new(level),
            calls: BTreeMap::new(),
            finished: None,
            is_overloaded: false,
            proposed: VecDeque::new(),
            last_read: Index(0),
            term_start: None,
            letters: BTreeSet::new(),
        }
    }

    pub(super) fn open(
        &mut self,
        token: Token,
        (peer, mut credential): (Peer, Credential),
        request: Request,
        awaits: Option<Body>,
    ) {
        credential.is_expired = credential.token.is_some_and(|shown| {
            let mut users = self.calls.values().map(|call| call.credential);
            self.tokens.is_expired(shown, self.ledger.now)
                && (self.tokens.are_signed
                    || !users.any(|it| it.token == Some(shown) && !it.is_expired))
        });
        let (sent, response) = (self.ledger.sent_now(), Response::default());
        let call = Call { request, peer, credential, awaits, sent, entry: None, response };
        self.calls.insert(token, call);
    }

    /// The client no longer waits for a call.
    pub(super) fn abandon(&mut self, token: Token) {
        let call = self.calls.remove(&token).expect("the call is open");
        self.tokens.on_use(call.credential, None, self.ledger.now);
        if matches!(call.request, Request::KeepAlive) {
            self.end_renewals(token, &call);
        }
        self.audit.on_abandoned(token, &call, &self.ledger);
    }

    fn end_renewals(&mut self, token: Token, call: &Call) {
        self.audit.on_last_renewals(token, call, &self.leases.renewals, self.ledger.now);
        self.leases.abandon_renewals(self.ledger.now);
    }

    pub(super) fn asking(&self, credential: Credential) -> Asking<'_> {
        Asking { ledger: &self.ledger, tokens: &self.tokens, credential }
    }

    pub(super) fn on_heard(&mut self, heard: Heard, replica: &Replica) -> Verdict {
        let (Heard::Head(token, ..) | Heard::Body(token, _) | Heard::End(token, _)) = heard else {
            return Err(
                Rule::Answered.broken(&format!("m0 ends a call or a connection: {heard:?}"))
            );
        };
        let mut call = self.calls.remove(&token).expect("only open calls get a response");
        match heard {
            Heard::Head(_, status, fields) => {
                (call.response.status, call.response.fields) = (status, fields);
                call.response.fails_at_once = status >= 400 || call.response.error().is_some();
                of_call(token, self.check_head(token, &mut call))?;
            }
            Heard::Body(_, bytes) => {
                call.response.body.extend_from_slice(&bytes);
                of_call(token, self.check_messages(token, &mut call))?;
            }
            Heard::End(_, trailers) => {
                call.response.fields.extend(trailers);
                of_call(token, self.check_response(token, &call, replica))?;
                if let Some(finished) = &mut self.finished {
                    finished.insert(token, (self.ledger.now, call));
                }
                return Ok(());
            }
            Heard::Cancelled(_) | Heard::Last => {}
        }
        self.calls.insert(token, call);
        Ok(())
    }

    fn check_head(&mut self, token: Token, call: &mut Call) -> Verdict {
        if let Request::V2Watch(watch) = &mut call.request {
            watch.on_head(&call.response, &self.ledger, call.sent).under(Rule::Watch)?;
        }
        if call.is_stream() && call.response.status == 200 {
            self.audit.on_stream(token, call, &self.ledger);
        }
        Ok(())
    }

    fn check_messages(&mut self, token: Token, call: &mut Call) -> Verdict {
        let asking =
            Asking { ledger: &self.ledger, tokens: &self.tokens, credential: call.credential };
        match &mut call.request {
            Request::Watch(stream) => {
                for message in call.response.messages()? {
                    let created = stream.on_response(&message, asking, self.is_overloaded);
                    if let Some(created) = created.under(Rule::Watch)? {
                        self.audit.on_watch(token, call.peer, asking, &created);
                    }
                }
            }
            Request::V2Watch(watch) if call.response.status == 200 => {
                watch.on_body(&mut call.response.body, &self.ledger).under(Rule::Watch)?;
            }
            Request::KeepAlive => {
                for message in call.response.messages::<LeaseKeepAliveResponse>()? {
                    self.check_renewal(call.credential, &None)?;
                    self.leases.on_renewal(&message, &self.ledger)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks the authorization of the oldest renewal in flight, which has ended with `error` or
    /// succeeded.
    fn check_renewal(&self, credential: Credential, error: &Option<(u64, String)>) -> Verdict {
        let Some(&(id, sent)) = self.leases.renewals.front() else { return one_of(error, [None]) };
        let needs = [if id == 0 { Need::Name } else { Need::Lease(LeaseId(id), Access::Write) }];
        let authorize = |caller: &_, state: &State| state.judge(caller, &needs);
        let judgement = self.asking(credential).judge(sent, true, authorize);
        match error {
            Some(error) => {
                require(judgement.explains(error, &self.ledger, sent, authorize), || {
                    format!("the stream ends with {error:?}")
                })
            }
            None => check_permitted(&judgement, error),
        }
    }

    fn check_response(&mut self, token: Token, call: &Call, replica: &Replica) -> Verdict {
        let (error, mut is_identified) = (call.response.error(), false);
        let is_excused =
            self.is_overloaded && call.entry.is_none() && is_refused_for_load(&call.response);
        match &call.request {
            _ if is_excused => {}
            Request::Scripted(_) => {}
            Request::V3(request) => {
                self.check_v3(request, call, replica)?;
                is_identified = request.has_caller()
                    && self.asking(call.credential).is_enabled_since(call.sent)
                    && error != Some(owned(failure(Refusal::UnknownToken)));
                if let (v3::Request::Admin(admin::Request::LogIn(_)), None) = (request, &error) {
                    let login = call.response.clone().unary::<AuthenticateResponse>()?;
                    self.tokens.on_token(login.unwrap_or_default().token);
                }
            }
            Request::V2(request) => {
                check_entry(call)?;
                let stamp = call.entry.as_ref().map(|entry| entry.command.stamp);
                let states = match &call.entry {
                    Some(entry) => &self.ledger.states[entry.before..=entry.before],
                    None => self.ledger.since(call.sent),
                };
                request.check(&call.response, &self.ledger, call.sent, states, stamp)?;
            }
            Request::V2Watch(watch) => {
                watch.on_end(&call.response, &self.ledger, call.sent).under(Rule::Watch)?;
            }
            Request::Scrape(_) => self.counters.on_page(&call.response.body),
            Request::KeepAlive if error.is_some() => {
                self.check_renewal(call.credential, &error)?;
                self.end_renewals(token, call);
            }
            Request::Watch(_) | Request::KeepAlive => {
                return Err(Rule::Answered.broken(&format!("the stream ends with {error:?}")));
            }
        }
        self.tokens.on_use(
            call.credential,
            is_identified.then_some(call.sent.time),
            self.ledger.now,
        );
        if call.is_stream() {
            if call.response.status != 200 {
                self.audit.on_stream(token, call, &self.ledger);
            }
            return Ok(());
        }
        let asking =
            Asking { ledger: &self.ledger, tokens: &self.tokens, credential: call.credential };
        self.audit.on_response(token, call, asking, is_identified)
    }

    fn check_v3(&self, request: &v3::Request, call: &Call, replica: &Replica) -> Verdict {
        let (ledger, error) = (&self.ledger, call.response.error());
        let mut sent = call.sent;
        let judgement;
        let states = if let Some(entry) = &call.entry {
            if let Some(refusal) = entry.refusal {
                return one_of(&error, [Some(owned(refusal))]);
            }
            sent.state = entry.before;
            check_physical(&entry.command.body, &ledger.states[entry.before], replica)?;
            &ledger.states[entry.before..=entry.before]
        } else if request.has_caller() {
            let authorize = |caller: &_, state: &_| request.authorize(caller, state);
            judgement =
                self.asking(call.credential).judge(sent, request.is_judged_early(), authorize);
            if call.response.fails_at_once
                && error.as_ref().is_some_and(|it| judgement.explains(it, ledger, sent, authorize))
            {
                return Ok(());
            }
            check_permitted(&judgement, &error)?;
            check_entry(call)?;
            &judgement.permitted
        } else {
            ledger.since(sent)
        };
        if let Err(failure) = request.validate() {
            return one_of(&error, [Some(owned(failure))]);
        }
        let Self { leases, tokens, knobs, .. } = self;
        let command = call.entry.as_ref().map(|entry| &entry.command.body);
        Oracle { ledger, leases, tokens, knobs, sent, states, command }
            .check(request, &mut call.response.clone())
    }

    pub(super) fn check_overdue(&self) -> Verdict {
        self.leases.check_overdue(&self.ledger)?;
        self.schedule.check_overdue(&self.ledger)
    }

    /// Checks that watches have caught up and metrics are right. The caller must first scrape the metrics and
    /// request progress on each watch stream, and the member must have been idle throughout.
    pub(super) fn check_idle(&self) -> Verdict {
        let (mut streams, mut watchers, mut v2_watchers) = (0, 0, 0);
        for (token, call) in &self.calls {
            match &call.request {
                Request::Watch(stream) => {
                    of_call(*token, stream.check_complete(&self.ledger).under(Rule::Watch))?;
                    (streams, watchers) = (streams + 1, watchers + stream.watches().count());
                }
                Request::V2Watch(watch) => {
                    of_call(*token, watch.check_complete(&self.ledger).under(Rule::Watch))?;
                    v2_watchers += usize::from(watch.is_registered());
                }
                _ => {}
            }
        }
        self.counters.check(&self.ledger.newest().v3, streams, [watchers, v2_watchers])
    }
}

/// Whether a request is rejected for a full queue, a client's limit, the memory limit, or its deadline.
pub(super) fn is_refused_for_load(response: &Response) -> bool {
    [THROTTLED.1, "has reached its memory limit", "context deadline exceeded"]
        .iter()
        .any(|text| response.has_error(text))
}

/// Requires that the model permits the call. Called unless the call has ended with an expected denial.
fn check_permitted(judgement: &Judgement, error: &Option<(u64, String)>) -> Verdict {
    Rule::Permission.require(!judgement.permitted.is_empty(), || {
        format!("it has the error {error:?}, but the model gives one of {:?}", judgement.refusals)
    })
}

fn check_entry(Call { awaits, response, .. }: &Call) -> Verdict {
    require(awaits.is_none(), || {
        format!("a valid write ends without an entry: {:?} {:?}", response.fields, response.body)
    })
}

fn check_physical(command: &Body, before: &State, replica: &Replica) -> Verdict {
    let &Body::V3(Write::Compact { revision, physical: true }) = command else { return Ok(()) };
    let store = replica.state().v3();
    let is_own = store.compact_revision() == revision
        && before.v3.as_ref().clone().compact(revision).is_ok();
    require(!(is_own && store.is_compacting()), || "a physical compaction is not finished".into())
}

/// Names the call in a violation.
fn of_call(token: Token, verdict: Result<(), Violation>) -> Verdict {
    verdict.under(Rule::Explained).map_err(|it| {
        Violation(it.0.replacen('\n', &format!("\nm0 responds to call {token}: "), 1))
    })
}
