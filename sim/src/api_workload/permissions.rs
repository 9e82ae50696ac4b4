//! Which requests a caller may make, in each state that the member had while a call was open.
//!
//! The member identifies the caller in one state, and authorizes the request in that or a later one.

use quorra_core::store::v3::LeaseId;
use quorra_core::store::v3::auth::{Access, Caller, Refusal};

use super::admin;
use super::ledger::{Ledger, Sent, State};
use super::operations::Operation;
use super::tokens::{Credential, Tokens};
use super::v3::Request;
use super::validation::failure;
use crate::model::rights::Need;

/// Whether an error says that authentication or authorization has failed.
pub(super) fn is_denial(text: &str) -> bool {
    use Refusal::{Nameless, NoPassword, NotPermitted, OldRevision, UnknownToken, WrongPassword};
    let denials = [NotPermitted, Nameless, UnknownToken, OldRevision, WrongPassword, NoPassword];
    denials.into_iter().any(|refusal| failure(refusal).1 == text)
}

impl State {
    pub(super) fn judge(&self, caller: &Caller, needs: &[Need]) -> Result<(), Refusal> {
        self.admin.v3_auth.judge_with(caller, needs, |lease| self.v3.attached(lease.0))
    }
}

impl Request {
    /// Whether the member identifies the caller of this request. It does not for a login, or for most invalid
    /// requests, which it rejects first.
    pub(super) fn has_caller(&self) -> bool {
        match self {
            Self::Admin(admin::Request::LogIn(_)) => false,
            Self::Grant(_) | Self::Revoke(_) | Self::Admin(admin::Request::GrantPermission(_)) => {
                true
            }
            _ => self.validate().is_ok(),
        }
    }

    /// Whether the request is authorized first, and may then be answered from a later state.
    pub(super) fn is_judged_early(&self) -> bool {
        matches!(
            self,
            Self::HashKv(_)
                | Self::Snapshot
                | Self::TimeToLive(_)
                | Self::Browse(_)
                | Self::Admin(admin::Request::ListLimits | admin::Request::Top(_))
        )
    }

    pub(super) fn authorize(&self, caller: &Caller, state: &State) -> Result<(), Refusal> {
        if !state.admin.v3_auth.rules.enabled {
            return Ok(());
        }
        let readable = |id: &i64| Need::Lease(LeaseId(*id), Access::Read);
        let needs = match self {
            Self::Op(_) | Self::RangeStream(_) | Self::Browse(_) => {
                self.operations().iter().flat_map(Operation::needs).collect()
            }
            Self::Compact(_) | Self::HashKv(_) | Self::Snapshot => vec![Need::Root],
            Self::Revoke(revoke) if revoke.id != 0 => {
                vec![Need::Lease(LeaseId(revoke.id), Access::Write)]
            }
            Self::TimeToLive(request) if request.keys && request.id != 0 => {
                vec![readable(&request.id)]
            }
            Self::Grant(_) | Self::Revoke(_) | Self::TimeToLive(_) => vec![Need::Name],
            Self::Leases(_) => {
                state.v3.leases.keys().map(readable).chain([Need::Name]).collect::<Vec<_>>()
            }
            Self::Admin(request) => request.needs(caller, &state.admin),
        };
        state.judge(caller, &needs)
    }
}

/// What the member may have decided about a call.
#[derive(Default)]
pub(super) struct Judgement {
    pub(super) callers: Vec<Caller>,
    pub(super) refusals: Vec<Refusal>,
    /// The states that its response may show.
    pub(super) permitted: Vec<State>,
}

/// The context for deciding whether a call with this credential is permitted.
#[derive(Clone, Copy)]
pub(super) struct Asking<'a> {
    pub(super) ledger: &'a Ledger,
    pub(super) tokens: &'a Tokens,
    pub(super) credential: Credential,
}

impl Asking<'_> {
    pub(super) fn judge(
        self,
        sent: Sent,
        is_early: bool,
        authorize: impl Fn(&Caller, &State) -> Result<(), Refusal>,
    ) -> Judgement {
        let (mut callers, mut refusals, mut permitted) = (Vec::new(), Vec::new(), Vec::new());
        for state in self.ledger.since(sent) {
            for identified in self.tokens.identify(self.credential, state, self.ledger.now) {
                match identified {
                    Ok(caller) if callers.contains(&caller) => {}
                    Ok(caller) => callers.push(caller),
                    Err(refusal) => refusals.push(refusal),
                }
            }
            let mut is_permitted = is_early && !permitted.is_empty();
            for caller in &callers {
                match authorize(caller, state) {
                    Ok(()) => is_permitted = true,
                    Err(refusal) => refusals.push(refusal),
                }
            }
            permitted.extend(is_permitted.then(|| state.clone()));
        }
        refusals.dedup();
        Judgement { callers, refusals, permitted }
    }

    /// Whether authentication has been enabled all the time since a request was sent.
    pub(super) fn is_enabled_since(self, sent: Sent) -> bool {
        self.ledger.since(sent).iter().all(|state| state.admin.v3_auth.rules.enabled)
    }
}

impl Judgement {
    /// Whether an error is a denial that the call may get.
    pub(super) fn explains(
        &self,
        (code, text): &(u64, String),
        ledger: &Ledger,
        sent: Sent,
        authorize: impl Fn(&Caller, &State) -> Result<(), Refusal>,
    ) -> bool {
        let error = (*code, text.as_str());
        if self.refusals.iter().any(|refusal| failure(*refusal) == error) {
            return true;
        }
        // A large delete is applied in steps, and a lease's permission check still includes the keys that it
        // has not reached yet. So the keys of a recent older state can explain a denial too.
        let recent = ledger.states.iter().rev().take_while(|it| it.v3.revision() >= sent.watchable);
        ledger.since(sent).iter().any(|state| {
            recent.clone().filter(|it| it.index < state.index).any(|older| {
                let mixed = State { v3: older.v3.clone(), ..state.clone() };
                self.callers.iter().any(|it| authorize(it, &mixed).map_err(failure) == Err(error))
            })
        })
    }
}
