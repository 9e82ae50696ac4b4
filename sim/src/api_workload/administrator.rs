//! Sets up and changes users, roles, alarms and limits, and chooses the auth tokens that clients send.

use quorra_core::replica::AutoCompaction;
use quorra_core::store::v3::auth::{Caller, ROOT};
use quorra_net::proto::admin::LimitDeleteRequest;
use quorra_net::proto::{self, AlarmAction, AlarmType, PermissionType};

use super::activity::{Activity, Client};
use super::admin::{Request, alarm_member};
use super::generator::{ROLES, USERS};
use super::session::Session;
use super::tokens::Credential;
use super::{SECOND, v3};
use crate::chance::Chance;
use crate::check::{Rule, Verdict, Violation};
use crate::disturbances::Cause;
use crate::faults::{Part, Swarm};
use crate::world::World;

/// The authentication, alarm and limit features that a run uses.
pub(super) struct Setup {
    pub(super) has_users: bool,
    pub(super) token_ttl: u64,
    pub(super) signs_tokens: bool,
    /// The common name in the client certificate of connection 1. The other connections have none.
    pub(super) certificate: Option<&'static str>,
    /// The kind of alarm that clients raise.
    alarm: Option<i32>,
    has_limits: bool,
}

impl Setup {
    pub(super) fn draw(swarm: &Swarm, chance: &mut Chance) -> Self {
        let mut alarm = chance.pick(&[AlarmType::NOSPACE, AlarmType::CORRUPT]);
        // A CORRUPT alarm would block the automatic compactions that this run expects.
        if swarm.knobs.auto_compaction != AutoCompaction::Off {
            alarm = AlarmType::NOSPACE;
        }
        let is_administered = swarm.has(Part::Administrator);
        Self {
            has_users: chance.per_mille(450) && swarm.has(Part::Tenants),
            token_ttl: chance.pick(&[1, 300, 300]) * SECOND,
            signs_tokens: chance.per_mille(350),
            certificate: chance.pick(&[None, None, None, Some("cat"), Some("nobody")]),
            alarm: (chance.per_mille(200) && is_administered).then_some(alarm),
            has_limits: chance.per_mille(250) && is_administered,
        }
    }

    pub(super) fn has_lasting_tokens(&self) -> bool {
        self.token_ttl > 60 * SECOND
    }

    pub(super) fn allows(&self, activity: Activity) -> bool {
        match activity {
            Activity::Auth | Activity::LogIn => self.has_users,
            Activity::Alarm => self.alarm.is_some(),
            Activity::Limit => self.has_limits,
            // The renewal of an expired lease waits until the lease is revoked. A CORRUPT alarm blocks the
            // revocation, so the renewal would hang.
            Activity::KeepAlive => self.alarm != Some(AlarmType::CORRUPT),
            _ => true,
        }
    }
}

impl Session<'_> {
    pub(super) fn send_admin(&mut self, client: Client, request: Request) {
        self.send_v3_as(client, v3::Request::Admin(request));
    }

    /// Creates users and roles with overlapping permissions, and enables authentication.
    pub(super) fn set_up(&mut self) -> Verdict {
        if !self.world.setup.has_users {
            return Ok(());
        }
        let anybody = Client::default();
        for (user, role) in USERS.into_iter().zip(ROLES) {
            let password = self.world.generator.password(1);
            let add =
                proto::AuthUserAddRequest { name: user.into(), password, ..Default::default() };
            self.send_admin(anybody, Request::AddUser(add));
            if role != ROOT {
                let add = proto::AuthRoleAddRequest { name: role.into() };
                self.send_admin(anybody, Request::AddRole(add));
            }
        }
        self.settle()?;
        for (user, role) in USERS.into_iter().zip(ROLES) {
            let grant = proto::AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
            self.send_admin(anybody, Request::GrantRole(grant));
            for _ in 0..3 {
                let request = match self.world.chance.per_mille(200) {
                    true => Request::GrantRole(self.draw()),
                    false => Request::GrantPermission(self.draw()),
                };
                self.send_admin(anybody, request);
            }
        }
        // These two roles together cover all ordinary keys, or leave out a single one.
        let middle = self.world.generator.key();
        let behind = [&middle[..], self.world.chance.pick(&[&b""[..], b"\0"])].concat().into();
        for (role, key, range_end) in [("red", "\0".into(), middle), ("blue", behind, "\0".into())]
        {
            let perm = proto::Permission { perm_type: PermissionType::READWRITE, key, range_end };
            let grant =
                proto::AuthRoleGrantPermissionRequest { name: role.into(), perm: Some(perm) };
            self.send_admin(anybody, Request::GrantPermission(grant));
        }
        let grant = proto::AuthUserGrantRoleRequest { user: "ann".into(), role: "blue".into() };
        self.send_admin(anybody, Request::GrantRole(grant));
        self.settle()?;
        // In the other runs, authentication is enabled later, under load and with watches open.
        if self.world.chance.per_mille(700) {
            self.send_admin(anybody, Request::Enable);
            self.settle()?;
            self.administer();
        }
        self.settle()
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.world.checker.ledger.newest().admin.v3_auth.rules.enabled
    }

    /// A login with the user's current password, if clients know it.
    pub(super) fn login_of(&self, user: &str) -> Option<Request> {
        let (hash, _) = self.world.checker.ledger.newest().admin.v3_auth.rules.users.get(user)?;
        let password = self.world.generator.passwords.get(&hash.as_ref()?.0)?.clone();
        Some(Request::LogIn(proto::AuthenticateRequest { name: user.into(), password }))
    }

    /// A client with a new token, if authentication is enabled and the user can log in.
    pub(super) fn log_in(&mut self, user: &str) -> Result<Client, Violation> {
        let Some(login) = self.login_of(user).filter(|_| self.is_enabled()) else {
            return Ok(Client::default());
        };
        self.send_admin(Client::default(), login);
        self.settle()?;
        Ok(Client { token: self.world.checker.tokens.newest(user), ..Client::default() })
    }

    fn root(&self) -> Client {
        Client { token: self.world.checker.tokens.newest(ROOT), ..Client::default() }
    }

    /// Keeps most requests from failing: renews outdated tokens, and sometimes disarms the alarms. Also
    /// sometimes enables authentication again.
    pub(super) fn administer(&mut self) {
        let (checker, now) = (&self.world.checker, self.now());
        let state = checker.ledger.newest().clone();
        let is_valid = |user: &&str| {
            let credential =
                Credential { token: checker.tokens.newest(user), ..Default::default() };
            let callers = checker.tokens.identify(credential, &state, now);
            let revision = state.admin.v3_auth.revision();
            let is_current =
                |it: &_| matches!(it, Ok(Caller::User { revision: own, .. }) if *own == revision);
            !state.admin.v3_auth.rules.enabled || callers.iter().all(is_current)
        };
        let logins = USERS.iter().filter(|user| !is_valid(user)).filter_map(|it| self.login_of(it));
        for login in Vec::from_iter(logins) {
            self.send_admin(Client::default(), login);
        }
        if self.world.setup.has_users && !self.is_enabled() && self.world.chance.per_mille(200) {
            self.send_admin(Client::default(), Request::Enable);
        }
        if self.world.chance.per_mille(300) {
            self.disarm(self.root());
        }
    }

    fn disarm(&mut self, root: Client) {
        let alarms = self.world.checker.ledger.newest().admin.alarms.clone();
        for proto::AlarmMember { member_id, alarm } in alarms.iter().map(alarm_member) {
            let request = proto::AlarmRequest { action: AlarmAction::DEACTIVATE, member_id, alarm };
            self.send_admin(root, Request::Alarm(request));
        }
    }

    /// Removes all alarms and limits, and disables authentication unless `keeps_users` is set.
    pub(super) fn reset(&mut self, keeps_users: bool) -> Verdict {
        self.settle()?;
        let root = self.log_in(ROOT)?;
        self.disarm(root);
        for identity in self.world.checker.ledger.newest().admin.limits.clone().into_keys() {
            self.send_admin(root, Request::DeleteLimit(LimitDeleteRequest { identity }));
        }
        self.settle()?;
        if !keeps_users && self.is_enabled() {
            self.send_admin(root, Request::Disable);
            self.settle()?;
        }
        let admin = &self.world.checker.ledger.newest().admin;
        Rule::Explained.require(admin.alarms.is_empty() && admin.limits.is_empty(), || {
            "root cannot remove the alarms and limits".into()
        })
    }

    /// Mostly a user's newest token, and sometimes an old one, a forged one, or none.
    pub(super) fn draw_token(&mut self, prefers_root: bool) -> Option<usize> {
        let (tokens, chance) = (&self.world.checker.tokens, &mut self.world.chance);
        match chance.index(20) {
            _ if !self.world.setup.has_users => None,
            0..3 => None,
            3 => Some(chance.index(tokens.issued.len())),
            _ if prefers_root && chance.per_mille(700) => tokens.newest(ROOT),
            _ => tokens.newest(chance.pick(&[ROOT, ROOT, "ann", "ann", "ann", "bob", "cat"])),
        }
    }

    pub(super) fn draw_auth(&mut self) -> Request {
        match self.world.chance.index(32) {
            0 => Request::Enable,
            1 => Request::Disable,
            2 => Request::Status,
            3..5 => Request::GetUser(self.draw()),
            5 => Request::ListUsers,
            6..9 => Request::GetRole(self.draw()),
            9 => Request::ListRoles,
            // Root must keep a password that the clients know, so these two arms never take it away.
            10..13 => match self.draw::<proto::AuthUserAddRequest>() {
                add if add.name == ROOT => {
                    Request::AddUser(proto::AuthUserAddRequest { options: None, ..add })
                }
                add => Request::AddUser(add),
            },
            13..15 => match self.draw::<proto::AuthUserChangePasswordRequest>() {
                change if change.name == ROOT && change.password.is_empty() => Request::Status,
                change => Request::ChangePassword(change),
            },
            15 => Request::DeleteUser(self.draw()),
            16..20 => Request::GrantRole(self.draw()),
            20 => Request::RevokeRole(self.draw()),
            21..23 => Request::AddRole(self.draw()),
            23 => Request::DeleteRole(self.draw()),
            24..29 => Request::GrantPermission(self.draw()),
            _ => Request::RevokePermission(self.draw_revocation()),
        }
    }

    /// Draws a request to revoke a permission, usually one that the role has.
    fn draw_revocation(&mut self) -> proto::AuthRoleRevokePermissionRequest {
        let mut request: proto::AuthRoleRevokePermissionRequest = self.draw();
        let roles = &self.world.checker.ledger.newest().admin.v3_auth.rules.roles;
        let granted = Vec::from_iter(roles.get(&request.role).into_iter().flat_map(|it| it.keys()));
        if !granted.is_empty() && self.world.chance.per_mille(800) {
            (request.key, request.range_end) = self.world.chance.pick(&granted).clone();
        }
        request
    }

    /// Draws a login, usually with the right password, and otherwise with an old one or another user's.
    pub(super) fn draw_login(&mut self) -> Request {
        let user = self.world.chance.pick(&["root", "ann", "bob", "cat", "nobody"]);
        let right = self.login_of(user).filter(|_| self.world.chance.per_mille(600));
        right.unwrap_or_else(|| {
            let passwords = Vec::from_iter(self.world.generator.passwords.values());
            let password = self.world.chance.pick(&passwords).clone();
            Request::LogIn(proto::AuthenticateRequest { name: user.into(), password })
        })
    }

    pub(super) fn draw_alarm(&mut self) -> Request {
        self.server.fleet.disturb(Cause::AlarmRequest, 0);
        let mut request: proto::AlarmRequest = self.draw();
        if request.alarm == AlarmType::CORRUPT && request.action == AlarmAction::ACTIVATE {
            request.alarm = self.world.setup.alarm.unwrap_or_default();
        }
        Request::Alarm(request)
    }

    pub(super) fn draw_limit(&mut self) -> Request {
        match self.world.chance.index(4) {
            0 | 1 => Request::SetLimit(self.draw()),
            2 => Request::DeleteLimit(self.draw()),
            _ => Request::ListLimits,
        }
    }
}
