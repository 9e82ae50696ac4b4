//! The simulated operator, who starts a live import and then issues random commands, whichever phase the
//! import is in.
//!
//! A live import replicates a running cluster (the "source") into a new one (the "copy"). To finish, it makes
//! the source reject writes with a CORRUPT alarm (the "fence"), and then the copy starts to accept writes
//! (the "switch").

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use quorra_core::identity::ClusterId;
use quorra_core::store::live_import::Phase;
use quorra_net::procedures::import::TIMEOUT;
use quorra_net::proto::admin::{ImportRequest, ImportResponse};
use quorra_net::proto::*;

use super::checker::{BOUND, View};
use super::importer::Flags;
use super::response::Response;
use super::rpc::{Channel, Dialer, ROOT, Report, decode};
use super::{COPY, ImportWorld, MACHINES, RIVAL, SECOND, SOURCE};
use crate::chance::{Chance, nanos};
use crate::check::{Rule, Verdict, Violation};
use crate::disk::Crash;
use crate::fleet::waiting::Waiting;
use crate::world::World;

pub(super) const SOURCE_ID: ClusterId = ClusterId(0xe7cd);
const COPY_ID: ClusterId = ClusterId(0xc0b1);
/// A key that the source has from the start.
const CONFIGURATION: Bytes = Bytes::from_static(b"configuration");
/// The source's log begins with this many entries that create no revision.
///
/// They ensure that the Raft index falls if the source is later restored from a backup, which lets the import
/// detect the restore. It could not detect it if the restored source, while unobserved, passed the old Raft
/// index and was compacted beyond the copy's revision.
const AGE: usize = 120;
/// How long anything may take without faults.
pub(super) const PATIENCE: u64 = 60 * SECOND;

#[derive(Clone, Copy, Debug)]
pub(super) enum Act {
    Finish,
    Abort,
    Disarm,
    ChangeUser,
    SwitchAuth,
    Compact,
    /// Deletes the copy's data, and starts it again with the same flags.
    Redeploy,
    /// Starts a second import with the same flags, or finishes it.
    Rival,
    RestartCopy,
    RestartSource,
    /// Cuts the imports off from the source, which clients still reach.
    Separate,
}

impl ImportWorld {
    pub(super) fn copy_view(&self) -> &View {
        &self.checker.views[&self.deployment(COPY).expect("it is deployed")]
    }

    pub(super) fn flags(&self) -> Flags {
        Flags {
            endpoints: self.source.len(),
            has_password: true,
            is_source_old: self.is_source_old,
            omitted_deletions: self.checker.omitted_deletions,
            download_time: Duration::ZERO,
        }
    }

    pub(super) fn deploy_source(&mut self, id: ClusterId, snapshot: Option<&Bytes>) -> Verdict {
        let deployment = self.deploy(self.source.clone(), id, None, snapshot)?;
        self.checker.views.entry(deployment).or_default();
        Ok(())
    }

    pub(super) fn deploy_import(&mut self, places: Range<usize>, flags: Flags) -> Verdict {
        self.remove_import(places.clone());
        let id = if self.shares_cluster_id { SOURCE_ID } else { COPY_ID };
        let deployment = self.deploy(places, id, Some(flags), None)?;
        self.checker.views.entry(deployment).or_default();
        Ok(())
    }

    pub(super) fn remove_import(&mut self, places: Range<usize>) {
        if let Some(deployment) = self.deployment(places.start) {
            self.checker.views.remove(&deployment);
        }
        self.remove(places);
    }

    /// Starts the source, with one key and the user `root`.
    pub(super) async fn set_up(&mut self) -> Verdict {
        self.note(&format!(
            "the source is on {:?}, the copy on {:?}: {:?}",
            self.source,
            self.copy,
            self.flags()
        ));
        self.deploy_source(SOURCE_ID, None)?;
        self.repeat("the set-up of the source", async |dialer| {
            let source = dialer.open(SOURCE);
            source
                .ask::<()>("KV/Put", PutRequest { key: CONFIGURATION, ..Default::default() })
                .await?;
            let nothing =
                DeleteRangeRequest { key: "absent".into(), ..Default::default() }.encode_to_vec();
            let delete = |_| source.stream("etcdserverpb.KV/DeleteRange", &nothing);
            for _ in 0..AGE / 20 {
                for response in Vec::from_iter((0..20).map(delete)) {
                    // Errors are ignored: a follower that installs a snapshot lets a write time out although
                    // it is in the log.
                    _ = response.pop().await;
                }
            }
            add_user(&source, ROOT, ROOT).await
        })
        .await
    }

    /// Runs a task until it succeeds.
    pub(super) async fn repeat<T: Send + 'static>(
        &mut self,
        what: &str,
        task: impl AsyncFnOnce(Dialer) -> Option<T> + Copy + Send + 'static,
    ) -> Result<T, Violation> {
        let end = self.fleet.now + PATIENCE;
        while self.fleet.now < end {
            match self.perform(task).await? {
                Some(result) => return Ok(result),
                None => self.wait(SECOND / 4).await?,
            }
        }
        Err(Rule::Completes.broken(&format!("{what} fails")))
    }

    /// Saves a snapshot of the source, and then writes a key so that the snapshot is outdated.
    pub(super) async fn save_backup(&mut self) -> Result<Bytes, Violation> {
        self.wait(SECOND).await?;
        self.repeat("the backup of the source", async |dialer| {
            let source = dialer.open(SOURCE);
            let backup = source.snapshot().await.ok()?;
            source
                .ask::<()>("KV/Put", PutRequest { key: "newer".into(), ..Default::default() })
                .await?;
            Some(backup)
        })
        .await
    }

    pub(super) async fn await_phase(&mut self, phase: Phase) -> Verdict {
        let is_reached =
            self.wait_until(PATIENCE, |it| it.copy_view().phase == Some(phase)).await?;
        Rule::Completes.require(is_reached, || {
            format!("the import is in the phase {:?}, not {phase:?}", self.copy_view().phase)
        })
    }

    /// Starts the copy, now and then without the source's password at first.
    pub(super) async fn begin_import(&mut self) -> Verdict {
        let has_password = self.chance.per_mille(900);
        self.deploy_import(self.copy.clone(), Flags { has_password, ..self.flags() })?;
        if !has_password {
            return self.enable_auth_without_password().await;
        }
        if self.copy.len() > 1 && self.chance.per_mille(400) {
            self.forget_flags().await?;
        }
        if self.chance.per_mille(300) {
            self.act(Act::SwitchAuth)?;
        }
        if self.chance.per_mille(800) {
            self.await_phase(Phase::Following).await?;
        }
        Ok(())
    }

    /// For some time one member of the copy runs without the `--import-*` flags, while another is unreachable
    /// and so delays the import.
    async fn forget_flags(&mut self) -> Verdict {
        self.note(&format!("m{COPY} starts without the import's flags"));
        self.set_flags(COPY, None);
        let (time, late) = (self.chance.between(2, 8) * SECOND, self.copy.end - 1);
        self.cut(time, |network| network.separate(&[late], &Vec::from_iter(COPY..late)));
        self.trouble(time + 2 * SECOND);
        self.wait(time + 2 * SECOND).await?;
        self.set_flags(COPY, Some(self.flags()));
        Ok(())
    }

    async fn enable_auth_without_password(&mut self) -> Verdict {
        self.await_phase(Phase::Following).await?;
        self.note("auth is enabled on the source, and the import has no password");
        self.repeat("auth enable", async |it| switch_auth(&it.open(SOURCE), true).await).await?;
        self.trouble(BOUND);
        self.wait(BOUND).await?;
        let is_open = self.perform(async |dialer| {
            let mut copy = dialer.open(COPY);
            copy.has_password = false;
            let request =
                RangeRequest { key: CONFIGURATION, serializable: true, ..Default::default() };
            copy.ask::<()>("KV/Range", request).await.is_some() || copy.snapshot().await.is_ok()
        });
        Rule::SameAccess.require(!is_open.await?, || "anybody can read the copy".into())?;
        self.copy.clone().for_each(|at| self.set_flags(at, Some(self.flags())));
        Ok(())
    }

    pub(super) async fn operate(&mut self) -> Verdict {
        use Act::*;
        let mut acts = vec![
            Finish,
            Disarm,
            ChangeUser,
            SwitchAuth,
            Compact,
            Redeploy,
            Rival,
            RestartCopy,
            RestartSource,
            Separate,
        ];
        acts.retain(|_| self.chance.per_mille(500));
        acts.push(ChangeUser);
        let aborts = self.chance.pick(&[0, 0, 700]);
        let end = self.fleet.now + nanos(self.fleet.swarm.trouble);
        while self.fleet.now < end {
            let phase = self.copy_view().phase;
            let act = match phase {
                Some(Phase::Aborted) if self.chance.per_mille(500) => Redeploy,
                Some(Phase::Following) if self.chance.per_mille(aborts) => Finish,
                _ if self.chance.per_mille(aborts / 20) => Abort,
                _ => self.chance.pick(&acts),
            };
            self.act(act)?;
            if matches!(act, Finish) {
                self.await_any_step().await?;
                let act =
                    if self.chance.per_mille(aborts) { Abort } else { self.chance.pick(&acts) };
                self.act(act)?;
            }
            let pause = self.chance.between(0, 3 * SECOND);
            self.wait(pause).await?;
        }
        Ok(())
    }

    /// Waits until `finish` has reached a random step, before or after it raises the fence.
    pub(super) async fn await_any_step(&mut self) -> Verdict {
        if self.chance.per_mille(700) {
            self.wait_until(SECOND, |it| !it.checker.source().alarms.is_empty()).await?;
        }
        if self.chance.per_mille(600) {
            let turns = self.driver_turns + self.chance.pick(&[1, 1, 2]);
            return self.wait_until(SECOND, |it| it.driver_turns >= turns).await.map(drop);
        }
        let count = self.calls.importer_requests + self.chance.between(0, 10);
        self.wait_until(SECOND, |it| it.calls.importer_requests >= count).await.map(drop)
    }

    /// Starts an operator action without waiting for its result.
    pub(super) fn act(&mut self, act: Act) -> Verdict {
        self.note(&format!("the operator acts: {act:?}"));
        let source = SOURCE + self.chance.index(self.source.len());
        let copy = COPY + self.chance.index(self.copy.len());
        let (chance, is_enabled) = (self.chance.fork(), self.checker.source().access.is_enabled);
        match act {
            Act::Finish => drop(self.spawn(async move |it| command(&it, copy, "finish").await)),
            Act::Abort => drop(self.spawn(async move |it| command(&it, copy, "abort").await)),
            Act::Disarm => drop(self.spawn(async move |it| disarm(&it, source).await)),
            Act::ChangeUser => {
                for (at, chance) in [(source, chance), (copy, self.chance.fork())] {
                    self.spawn(async move |it| change_user(&it.open(at), chance).await);
                }
            }
            Act::SwitchAuth => {
                drop(self.spawn(async move |it| switch_auth(&it.open(source), !is_enabled).await));
            }
            Act::Compact => drop(self.spawn(async move |it| compact(&it.open(source)).await)),
            Act::Redeploy => self.deploy_import(self.copy.clone(), self.flags())?,
            Act::Rival if self.deployment(RIVAL).is_none() => {
                self.deploy_import(RIVAL..MACHINES, self.flags())?;
            }
            Act::Rival => drop(self.spawn(async |it| command(&it, RIVAL, "finish").await)),
            Act::RestartCopy => {
                self.copy.clone().for_each(|at| self.fleet.crash(at, Crash::Process));
            }
            Act::RestartSource => {
                self.source.clone().for_each(|at| self.fleet.crash(at, Crash::Process));
            }
            Act::Separate => {
                let time = self.chance.between(SECOND, 10 * SECOND);
                self.separate(time);
            }
        }
        Ok(())
    }

    pub(super) fn separate(&mut self, time: u64) {
        let (imports, source) = (Vec::from_iter(COPY..MACHINES), Vec::from_iter(SOURCE..COPY));
        self.cut(time, |network| network.separate(&imports, &source));
    }
}

/// Sends the request of `quorractl import ACTION`.
pub(super) async fn command(dialer: &Dialer, at: usize, action: &str) -> Option<ImportResponse> {
    let (channel, request) =
        (dialer.open(at), ImportRequest { action: action.into() }.encode_to_vec());
    let status: ImportResponse =
        decode(channel.unary("quorra.Admin/Import", &request, TIMEOUT).await.ok()?);
    if action == "abort" && matches!(status.phase.as_str(), "releasing" | "aborted") {
        dialer.report(Report::Client(Response::Aborted(channel.reached())));
    }
    Some(status)
}

/// Removes the source's fences as `etcdctl alarm disarm` does, and tries to write before one is raised again.
pub(super) async fn disarm(dialer: &Dialer, at: usize) -> Option<()> {
    let source = dialer.open(at);
    let listed: AlarmResponse = source.ask("Maintenance/Alarm", AlarmRequest::default()).await?;
    for AlarmMember { member_id, alarm } in listed.alarms {
        dialer.report(Report::Client(Response::Disarming(member_id)));
        let request = AlarmRequest { action: AlarmAction::DEACTIVATE, member_id, alarm };
        source.ask::<()>("Maintenance/Alarm", request).await?;
    }
    let key = Bytes::from_static(b"slipped");
    let request = PutRequest { key: key.clone(), ..Default::default() };
    let revision = source.ask::<PutResponse>("KV/Put", request).await?.header?.revision;
    dialer.report(Report::Client(Response::Written { by: source.reached(), revision, key }));
    Some(())
}

/// Writes a key, and compacts at the revision of that write.
pub(super) async fn compact(channel: &Channel) -> Option<i64> {
    let request = PutRequest { key: "compacted".into(), ..Default::default() };
    let revision = channel.ask::<PutResponse>("KV/Put", request).await?.header?.revision;
    channel.ask::<()>("KV/Compact", CompactionRequest { revision, physical: false }).await?;
    Some(revision)
}

pub(super) async fn switch_auth(channel: &Channel, enables: bool) -> Option<()> {
    channel.ask(if enables { "Auth/AuthEnable" } else { "Auth/AuthDisable" }, ()).await
}

/// Adds a user and a role of the same name, unless they exist.
async fn add_user(channel: &Channel, name: &str, password: &str) -> Option<()> {
    let user =
        AuthUserAddRequest { name: name.into(), password: password.into(), ..Default::default() };
    channel.ask::<()>("Auth/UserAdd", user).await;
    channel.ask::<()>("Auth/RoleAdd", AuthRoleAddRequest { name: name.into() }).await;
    channel
        .ask(
            "Auth/UserGrantRole",
            AuthUserGrantRoleRequest { user: name.into(), role: name.into() },
        )
        .await
}

async fn change_user(channel: &Channel, mut chance: Chance) -> Option<()> {
    let (name, password) = (String::from(chance.pick(&["ann", "bob"])), chance.bits().to_string());
    match chance.index(7) {
        0 => channel.ask("Auth/UserDelete", AuthUserDeleteRequest { name }).await,
        1 => channel.ask("Auth/RoleDelete", AuthRoleDeleteRequest { role: name }).await,
        2 => {
            let request = AuthUserChangePasswordRequest { name, password, ..Default::default() };
            channel.ask("Auth/UserChangePassword", request).await
        }
        3 => {
            let request = AuthRoleRevokePermissionRequest {
                role: name,
                key: CONFIGURATION,
                ..Default::default()
            };
            channel.ask("Auth/RoleRevokePermission", request).await
        }
        _ => {
            add_user(channel, &name, &password).await?;
            let perm_type = chance.pick(&[PermissionType::READ, PermissionType::READWRITE]);
            let perm = Some(Permission { perm_type, key: CONFIGURATION, ..Default::default() });
            channel
                .ask("Auth/RoleGrantPermission", AuthRoleGrantPermissionRequest { name, perm })
                .await
        }
    }
}
