//! Compares the responses about users, roles, alarms and limits with the model.

use std::collections::BTreeMap;

use quorra_core::store::alarm::{self, Alarm};
use quorra_core::store::client_limits::Limit;
use quorra_core::store::v3::auth::{Access, ROOT, Refusal};
use quorra_net::proto::admin::{ClientLimit, LimitsResponse};
use quorra_net::proto::{self, Declared};

use super::admin::{ACCESSES, Admin, Request, alarm_change, alarm_kind, alarm_member, is_change};
use super::ledger::State;
use super::response::{Received, Response, one_of, owned};
use super::tokens::{jwt, read_jwt};
use super::v3::Oracle;
use super::validation::failure;
use crate::check::{Verdict, require};

impl Oracle<'_> {
    /// Checks the response to a valid and permitted request, whose entry, if any, has been applied.
    pub(super) fn check_admin(&self, request: &Request, response: &mut Response) -> Verdict {
        match request {
            Request::LogIn(login) => self.check_login(login, &response.unary()?),
            Request::Status => self.show(response.unary()?, |admin, header| {
                let (enabled, auth_revision) =
                    (admin.v3_auth.rules.enabled, admin.v3_auth.revision());
                Ok(proto::AuthStatusResponse { header, enabled, auth_revision })
            }),
            Request::GetUser(get) => self.show(response.unary()?, |admin, header| {
                let user = admin.v3_auth.rules.users.get(&get.name).ok_or(Refusal::NoSuchUser)?;
                Ok(proto::AuthUserGetResponse { header, roles: user.1.iter().cloned().collect() })
            }),
            Request::ListUsers => self.show(response.unary()?, |admin, header| {
                let users = admin.v3_auth.rules.users.keys().cloned().collect();
                Ok(proto::AuthUserListResponse { header, users })
            }),
            Request::GetRole(get) => self.check_role(&get.role, response.unary()?),
            Request::ListRoles => self.show(response.unary()?, |admin, header| {
                let roles = admin.v3_auth.rules.roles.keys().cloned().collect();
                Ok(proto::AuthRoleListResponse { header, roles })
            }),
            Request::Alarm(request) => self.show(response.unary()?, |admin, header| {
                let alarms = match alarm_change(request) {
                    Some(alarm::Change::Raise(alarm)) => vec![alarm_member(&alarm)],
                    Some(alarm::Change::Disarm(alarm)) => {
                        admin.alarms.get(&alarm).into_iter().map(alarm_member).collect()
                    }
                    None if is_change(request) => Vec::new(),
                    None => {
                        let is_wanted =
                            |it: &&Alarm| alarm_kind(request).is_none_or(|kind| kind == it.kind);
                        admin.alarms.iter().filter(is_wanted).map(alarm_member).collect()
                    }
                };
                Ok(proto::AlarmResponse { header, alarms })
            }),
            Request::SetLimit(_) | Request::DeleteLimit(_) => {
                self.check_limits(&self.ledger.since(self.sent)[1..], &response.unary()?)
            }
            Request::ListLimits => self.check_limits(self.states, &response.unary()?),
            Request::Top(_) => one_of(&response.error(), [None]),
            _ => self.show(response.unary()?, |_, header| Ok(proto::AuthEnableResponse { header })),
        }
    }

    /// Checks that a response is what `model` gives for one of the states that the call may have seen. The
    /// response's first field must be its header.
    fn show<M: Declared + PartialEq>(
        &self,
        received: Received<M>,
        model: impl Fn(&Admin, Option<proto::ResponseHeader>) -> Result<M, Refusal>,
    ) -> Verdict {
        let header = self.header_of(&received);
        let expected = |state: &State| model(&state.admin, header.clone());
        one_of(&received, self.states.iter().map(|it| expected(it).map_err(failure).map_err(owned)))
    }

    fn header_of<M: Declared>(&self, received: &Received<M>) -> Option<proto::ResponseHeader> {
        let bytes = received.as_ref().map(Declared::protobuf).unwrap_or_default();
        let start: proto::AuthEnableResponse = prost::Message::decode(&bytes[..]).ok()?;
        self.ledger.header_since(self.sent, start.header.as_ref())
    }

    fn check_login(
        &self,
        login: &proto::AuthenticateRequest,
        received: &Received<proto::AuthenticateResponse>,
    ) -> Verdict {
        let (text, header) =
            (received.as_ref().map_or("", |it| &it.token), self.header_of(received));
        let entry = self.tokens.logins.get(text).filter(|it| it.user == login.name);
        let mut was_right = false;
        let allowed = (self.sent.state..).zip(self.states).map(|(position, state)| {
            let verdict = state.admin.check_password(login);
            was_right |= verdict.is_ok();
            let token = match read_jwt(text) {
                Some((.., signed)) => jwt(&login.name, state.admin.v3_auth.revision(), signed),
                None if entry.is_some_and(|it| it.state == position) => text.to_owned(),
                None => "the token of a login entry".into(),
            };
            // If authentication gets disabled while the member checks a correct password, the member still
            // issues a JWT.
            let is_signed = self.tokens.are_signed && was_right && received.is_ok();
            match verdict {
                Err(Refusal::NotEnabled) if is_signed => {}
                _ => verdict.map_err(failure).map_err(owned)?,
            }
            Ok(proto::AuthenticateResponse { header: header.clone(), token })
        });
        one_of(received, allowed)
    }

    fn check_role(
        &self,
        role: &str,
        mut received: Received<proto::AuthRoleGetResponse>,
    ) -> Verdict {
        if let Ok(proto::AuthRoleGetResponse { perm, .. }) = &mut received {
            require(perm.is_sorted_by_key(|it| &it.key), || format!("{perm:?} is not sorted"))?;
            perm.sort_by_key(|it| (it.key.clone(), it.range_end.clone()));
        }
        self.show(received, |admin, header| {
            let granted = admin.v3_auth.rules.roles.get(role).ok_or(Refusal::NoSuchRole)?;
            let everything = BTreeMap::from([(("".into(), "\0".into()), Access::ReadWrite)]);
            let shown = if role == ROOT { &everything } else { granted };
            let perm = shown.iter().map(|((key, end), access)| proto::Permission {
                perm_type: ACCESSES.into_iter().find(|it| it.1 == *access).map_or(0, |it| it.0),
                key: key.clone(),
                range_end: end.clone(),
            });
            Ok(proto::AuthRoleGetResponse { header, perm: perm.collect() })
        })
    }

    /// Compares a list of limits with the model. `scenes/limits.rs` checks the counts `delayed` and
    /// `refused`.
    fn check_limits(&self, states: &[State], received: &Received<LimitsResponse>) -> Verdict {
        let shown = received.as_ref().map_or(&[][..], |it| &it.limits);
        let allowed = states.iter().map(|state| {
            let limits = state.admin.limits.iter().enumerate().map(|(row, (identity, limit))| {
                let Limit { requests, bytes, watches } = *limit;
                let counts = shown.get(row).cloned().unwrap_or_default();
                ClientLimit { identity: identity.clone(), requests, bytes, watches, ..counts }
            });
            Ok(LimitsResponse { member: self.member(), limits: limits.collect() })
        });
        one_of(received, allowed)
    }
}
