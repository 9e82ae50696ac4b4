//! One watch stream with any number of requests in flight, and what each of its messages must be.

use std::collections::{BTreeMap, VecDeque};

use quorra_core::store::v3::auth::{Caller, Refusal};
use quorra_net::proto::{WatchCreateRequest, WatchRequest, WatchRequestKind, WatchResponse};

use super::SECOND;
use super::ledger::{Ledger, Sent, State};
use super::operations::Operation;
use super::permissions::Asking;
use super::response::one_of;
use super::store::{COMPACTED, contains};
use super::validation::THROTTLED;
use super::validation::failure;
use super::watch::{Watch, modified, revision};
use crate::check::{Rule, Verdict, Violation, require};

/// The ID in a refusal, and in the response to a progress request.
const NO_WATCH: i64 = -1;

/// The size of a batch of progress notifications on one stream, and the member's pause after each.
const NOTIFICATIONS: (u64, u64) = (1_000, SECOND / 10);

/// A valid request to create a watch, and whether the member has accepted or refused it.
pub(super) struct Created {
    pub(super) request: WatchCreateRequest,
    pub(super) sent: Sent,
    /// The cancel reason. Empty if the watch was created.
    pub(super) refusal: String,
}

#[derive(Default)]
pub(super) struct WatchStream {
    /// `--watch-progress-notify-interval`
    interval: u64,
    /// The requests in flight, oldest first. Those that need no response of their own are dropped when they
    /// reach the front, so the next create or cancel response belongs to the first.
    requests: VecDeque<(WatchRequestKind, Sent)>,
    next_id: i64,
    watches: BTreeMap<i64, Watch>,
    /// The callers that the member may have identified for the first watch. All watches of the stream
    /// are later reauthorized as that user.
    owners: Vec<Caller>,
    /// The unanswered progress requests. The member may drop some, or answer several with one response.
    progress_requests: VecDeque<Sent>,
    awaits_progress: bool,
}

impl WatchStream {
    pub(super) fn new(interval: u64) -> Self {
        Self { interval, ..Self::default() }
    }

    pub(super) fn watches(&self) -> impl Iterator<Item = (i64, &WatchCreateRequest)> {
        self.watches.iter().map(|(id, watch)| (*id, &watch.request))
    }

    pub(super) fn is_waiting(&self) -> bool {
        !self.requests.is_empty()
    }

    /// How many requests for a watch have no response yet.
    pub(super) fn opening(&self) -> usize {
        self.requests.iter().filter(|(it, _)| matches!(it, WatchRequestKind::Create(_))).count()
    }

    pub(super) fn on_request(&mut self, request: WatchRequest, sent: Sent) {
        self.requests.extend(request.request.map(|request| (request, sent)));
        self.skip_unanswered();
    }

    fn skip_unanswered(&mut self) {
        while let Some((request, sent)) = self.requests.front() {
            match request {
                WatchRequestKind::Create(_) => return,
                WatchRequestKind::Cancel(it) if self.watches.contains_key(&it.watch_id) => return,
                WatchRequestKind::Progress(_) if !self.watches.is_empty() => {
                    self.awaits_progress = true;
                    self.progress_requests.push_back(*sent);
                }
                _ => {}
            }
            self.requests.pop_front();
        }
    }

    fn take_id(&mut self, create: &WatchCreateRequest) -> Result<i64, &'static str> {
        if create.start_revision < 0 {
            return Err(COMPACTED.1);
        }
        if !contains(&create.key, &create.range_end, &create.key) {
            return Err("mvcc: watcher range is empty");
        }
        if create.watch_id != 0 {
            let id = (!self.watches.contains_key(&create.watch_id)).then_some(create.watch_id);
            return id.ok_or("mvcc: duplicate watch ID provided on the WatchStream");
        }
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Ok(self.next_id - 1)
    }

    pub(super) fn on_response(
        &mut self,
        response: &WatchResponse,
        asking: Asking<'_>,
        is_overloaded: bool,
    ) -> Result<Option<Created>, Violation> {
        if !response.created && (!response.canceled || response.compact_revision != 0) {
            return self.on_news(response, asking.ledger).map(|()| None);
        }
        let mut created = None;
        if !response.created && !response.cancel_reason.is_empty() {
            self.on_revoked(response, asking.ledger)?;
        } else {
            match self.requests.pop_front().ok_or_else(|| unexpected(response))? {
                (WatchRequestKind::Cancel(cancel), sent) => {
                    self.watches.remove(&cancel.watch_id);
                    let header = asking.ledger.header_since(sent, response.header.as_ref());
                    one_of(response, [WatchResponse { header, ..canceled(cancel.watch_id, "") }])?;
                }
                (WatchRequestKind::Create(create), sent) => {
                    created = self.on_created((create, sent), response, asking, is_overloaded)?;
                }
                (WatchRequestKind::Progress(_), _) => unreachable!("it is not owed a response"),
            }
        }
        self.skip_unanswered();
        Ok(created)
    }

    fn on_created(
        &mut self,
        (mut request, sent): (WatchCreateRequest, Sent),
        response: &WatchResponse,
        asking: Asking<'_>,
        is_overloaded: bool,
    ) -> Result<Option<Created>, Violation> {
        if request.key.is_empty() {
            request.key = "\0".into();
        }
        let header = asking.ledger.header_since(sent, response.header.as_ref());
        let accepted = |watch_id| WatchResponse {
            header: header.clone(),
            watch_id,
            created: true,
            ..Default::default()
        };
        let refused = |reason: &str| WatchResponse {
            header: header.clone(),
            created: true,
            ..canceled(NO_WATCH, reason)
        };
        let id = match self.take_id(&request) {
            Ok(id) => id,
            Err(reason) => return one_of(response, [refused(reason)]).map(|()| None),
        };
        let needs = Operation::read("watch", &request.key, &request.range_end).needs();
        let judgement = asking.judge(sent, false, |caller, state| state.judge(caller, &needs));
        let denials = judgement.refusals.iter().map(|refusal| refused(&reason(*refusal)));
        let others = [
            (!judgement.permitted.is_empty()).then(|| accepted(id)),
            is_overloaded.then(|| refused(THROTTLED.1)),
        ];
        one_of(response, others.into_iter().flatten().chain(denials))?;

        let created =
            Created { request: request.clone(), sent, refusal: response.cancel_reason.clone() };
        if response.canceled {
            // As in etcd, a refused watch does not use up its ID.
            self.next_id -= i64::from(id == self.next_id - 1);
            return Ok(Some(created));
        }
        if self.owners.is_empty() {
            self.owners = judgement.callers;
        }
        let (start, current) = (request.start_revision, revision(response));
        let next = if start == 0 { current + 1 } else { start };
        let watch = Watch {
            request,
            sent,
            next,
            replays: next <= current,
            is_compacted: false,
            notifications: 0,
            last_message: asking.ledger.now,
            fragments: Vec::new(),
        };
        self.watches.insert(id, watch);
        Ok(Some(created))
    }

    /// Authorizes an open watch in `state`, once for each possible owner.
    fn authorize(&self, watch: &Watch, state: &State) -> Vec<Result<(), Refusal>> {
        let needs = Operation::read("watch", &watch.request.key, &watch.request.range_end).needs();
        let judge = |owner: &Caller| {
            let mut owner = owner.clone();
            if let Caller::User { revision, .. } = &mut owner {
                *revision = u64::MAX;
            }
            state.judge(&owner, &needs)
        };
        self.owners.iter().map(judge).collect()
    }

    fn is_permitted(&self, watch: &Watch, state: &State) -> bool {
        !state.admin.v3_auth.rules.enabled || self.authorize(watch, state).contains(&Ok(()))
    }

    /// Checks the cancellation of a watch whose user may no longer read its keys.
    fn on_revoked(&mut self, response: &WatchResponse, ledger: &Ledger) -> Verdict {
        let watch = self.watches.remove(&response.watch_id).ok_or_else(|| unexpected(response))?;
        let header = ledger.header_since(watch.sent, response.header.as_ref());
        let verdicts =
            ledger.since(watch.sent).iter().rev().flat_map(|it| self.authorize(&watch, it));
        let allowed = verdicts.filter_map(Result::err).map(|refusal| WatchResponse {
            header: header.clone(),
            ..canceled(response.watch_id, &reason(refusal))
        });
        one_of(response, allowed)
    }

    /// Checks a message that reports events, progress or a compaction.
    fn on_news(&mut self, response: &WatchResponse, ledger: &Ledger) -> Verdict {
        if response.watch_id == NO_WATCH {
            let sent = self.progress_requests.pop_front().ok_or_else(|| unexpected(response))?;
            self.awaits_progress = false;
            return self
                .watches
                .values_mut()
                .try_for_each(|it| it.on_progress(response, sent, ledger));
        }
        if let Some((watch, event)) =
            self.watches.get(&response.watch_id).zip(response.events.last())
        {
            let mut states =
                ledger.states.iter().rev().take_while(|it| it.v3.revision() >= modified(event));
            Rule::Permission.require(
                states.any(|state| self.is_permitted(watch, state)),
                || {
                    format!(
                        "{:?} gets revision {} without permission",
                        watch.request,
                        modified(event)
                    )
                },
            )?;
        }
        let watch = self.watches.get_mut(&response.watch_id).filter(|it| !it.is_compacted);
        let watch = watch.ok_or_else(|| unexpected(response))?;
        watch.last_message = ledger.now;
        if response.canceled {
            return watch.on_compacted(response, ledger);
        }
        if !response.events.is_empty() {
            return watch.on_events(response, ledger);
        }
        let is_due = watch.notifications <= (ledger.now - watch.sent.time) / self.interval;
        require(watch.request.progress_notify && is_due, || unexpected(response).0)?;
        watch.notifications += 1;
        watch.on_progress(response, watch.sent, ledger)
    }

    /// Checks that nothing is left to deliver. The member must be idle, and the stream's last request
    /// must be a progress request that was also sent while it was idle.
    pub(super) fn check_complete(&self, ledger: &Ledger) -> Verdict {
        one_of(&None, [self.requests.front().map(|(request, _)| request)])?;
        let store = &ledger.newest().v3;
        let round = self.interval + self.watches.len() as u64 / NOTIFICATIONS.0 * NOTIFICATIONS.1;
        for (id, watch) in self.watches.iter().filter(|(_, it)| !it.is_compacted) {
            Rule::Permission.require(self.is_permitted(watch, ledger.newest()), || {
                format!("watch {id} stays open without permission")
            })?;
            watch.check_delivered(ledger, store.revision())?;
            // Allow 2.5 intervals of silence: the member skips the notification after an interval with an
            // event, and each interval may be 10% longer.
            let silent_since =
                watch.last_message.max(ledger.first_time_of(watch.request.start_revision));
            let is_late = ledger.now - silent_since > round * 5 / 2;
            require(!(watch.request.progress_notify && is_late), || {
                format!("watch {id} gets no progress notification")
            })?;
        }
        let are_synced = self.watches.values().all(|it| it.is_synced(store.revision()));
        require(self.watches.is_empty() || !are_synced || !self.awaits_progress, || {
            "a progress request gets no response".into()
        })
    }
}

fn canceled(watch_id: i64, reason: &str) -> WatchResponse {
    WatchResponse { watch_id, canceled: true, cancel_reason: reason.into(), ..Default::default() }
}

/// A denial, as etcd's client prints an error.
fn reason(refusal: Refusal) -> String {
    let (code, text) = failure(refusal);
    format!("rpc error: code = {} desc = {text}", quorra_net::grpc::Code::NAMES[code as usize])
}

fn unexpected(response: &WatchResponse) -> Violation {
    Violation(format!("no request explains {response:?}"))
}
