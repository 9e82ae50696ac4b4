//! Scripted scenarios with more watches or leases than the member handles in one batch.

use bytes::Bytes;

use quorra_net::proto::{
    self, PutRequest, RequestOpKind as Op, WatchCreateRequest, WatchRequest, WatchRequestKind,
};

use super::{delete, grant, put, txn, write};
use crate::api_workload::activity::{Activity, Client};
use crate::api_workload::session::Session;
use crate::api_workload::validation::TXN_OPS_MAX;
use crate::api_workload::{SECOND, admin, v3};
use crate::chance::nanos;
use crate::check::{Verdict, Violation};

/// More than the 1,000 watches or leases that make a batch.
const MANY: usize = 1_100;
/// The number of writes between two waits for the member. Few open calls keep the models fast.
pub(super) const BATCH: usize = 100;

impl Session<'_> {
    pub(super) fn put_keys(
        &mut self,
        client: Client,
        puts: impl Iterator<Item = PutRequest>,
    ) -> Verdict {
        let puts = Vec::from_iter(puts.map(Op::Put));
        for batch in puts.chunks(BATCH) {
            for ops in batch.chunks(TXN_OPS_MAX) {
                self.send_v3_as(client, txn(ops.iter().cloned()));
            }
            self.settle()?;
        }
        Ok(())
    }

    /// One stream has many watches with progress notifications, and then their user loses its role.
    pub(super) fn open_many_watches(&mut self) -> Verdict {
        let root = self.log_in("root")?;
        let client = self.add_watcher(root)?;
        let stream = self.open_watch_stream(client);
        let count = MANY * self.world.chance.pick(&[1, 1, 2]);
        // Half of the time, all watches are for single keys (width 0). With that many, the member tests each
        // changed key against a filter before it looks up the watches.
        let widths: &[usize] = self.world.chance.pick(&[&[0], &[0, 0, 1, 3, 40]]);
        let key = |number: usize| Bytes::from(format!("w{number:04}"));
        for _ in 0..count {
            let chance = &mut self.world.chance;
            let (first, width) = (chance.index(count), chance.pick(widths));
            let range_end = if width == 0 { Bytes::new() } else { key(first + width) };
            let (key, progress_notify) = (key(first), chance.per_mille(900));
            let create =
                WatchCreateRequest { key, range_end, progress_notify, ..Default::default() };
            self.send_watch(
                stream,
                WatchRequest { request: Some(WatchRequestKind::Create(create)) },
            );
        }
        self.settle()?;
        for _ in 0..2 {
            let keys = Vec::from_iter((0..40).map(|_| key(self.world.chance.index(count))));
            keys.into_iter().for_each(|key| _ = self.send_v3_as(root, write(put(key, 1))));
            for _ in 0..40 {
                let watch_id = self.world.chance.index(count) as i64;
                let cancel = WatchRequestKind::Cancel(proto::WatchCancelRequest { watch_id });
                self.send_watch(stream, WatchRequest { request: Some(cancel) });
            }
            self.settle()?;
        }
        self.send_v3_as(root, delete("w", "x"));
        self.wait(nanos(self.world.swarm.knobs.election_timeout) * 8 + SECOND)?;
        self.probe()?;
        self.world.checker.check_idle()?;
        if self.is_enabled() {
            let revoke =
                proto::AuthUserRevokeRoleRequest { name: "dan".into(), role: "root".into() };
            let root = self.log_in("root")?;
            self.send_admin(root, admin::Request::RevokeRole(revoke));
            self.settle()?;
            self.probe()?;
            self.world.checker.check_idle()?;
        }
        self.cancel_call(stream);
        Ok(())
    }

    /// A user that may read everything.
    fn add_watcher(&mut self, root: Client) -> Result<Client, Violation> {
        let (name, password) = ("dan".to_owned(), self.world.generator.password(1));
        let grant = proto::AuthUserGrantRoleRequest { user: name.clone(), role: "root".into() };
        let add = proto::AuthUserAddRequest { name, password, ..Default::default() };
        for request in [admin::Request::AddUser(add), admin::Request::GrantRole(grant)] {
            self.send_admin(root, request);
            self.settle()?;
        }
        self.log_in("dan")
    }

    /// Many leases are checkpointed, renewed, listed, and expire together.
    pub(super) fn grant_many_leases(&mut self) -> Verdict {
        let (client, first) = (Client::default(), self.now() as i64);
        let ids = Vec::from_iter(first..first + MANY as i64);
        for batch in ids.chunks(BATCH) {
            batch.iter().for_each(|id| _ = self.send_v3_as(client, grant(*id, 3)));
            self.settle()?;
        }
        let puts =
            ids.iter().step_by(20).map(|id| PutRequest { lease: *id, ..put(format!("l{id}"), 1) });
        self.put_keys(client, puts)?;
        self.wait(2 * SECOND)?;
        for &id in ids.iter().step_by(5) {
            if self.world.setup.allows(Activity::KeepAlive) {
                self.renew_as(client, &proto::LeaseKeepAliveRequest { id });
            }
        }
        self.send_v3_as(client, v3::Request::Leases(Default::default()));
        self.wait(4 * SECOND)
    }
}
