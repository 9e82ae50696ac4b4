//! Scripted imports. They are not in `tests/scenarios`, because they need this workload's two clusters.

use std::collections::BTreeSet;

use madsim::runtime::Runtime;
use quorra_net::proto::*;

use super::clients::{LOCK, TTL_MAX};
use super::operator::command;
use super::rpc::Dialer;
use super::{COPY, ImportWorld, MILLISECOND, SECOND, SOURCE};
use crate::case::Case;
use crate::check::Verdict;
use crate::fleet::waiting::Waiting;
use crate::trace::Trace;

const LEASE: i64 = 7;

/// Runs a script without faults or other clients, once the source has started.
fn run(script: impl AsyncFnOnce(&mut ImportWorld) -> Verdict) {
    let case = Case { faults: Some(BTreeSet::new()), ..Case::default() };
    let mut world = ImportWorld::of_case(0, &case, Trace::new(false));
    let verdict = Runtime::with_seed_and_config(0, madsim::Config::default()).block_on(async {
        world.fleet.versions.request_finalization();
        world.fleet.tick_every(25 * MILLISECOND);
        world.set_up().await?;
        script(&mut world).await
    });
    assert_eq!(verdict.map_err(|it| it.0), Ok(()));
}

/// Acquires the lock at the source (the cluster being imported), and renews its lease there every second.
async fn hold_lock(dialer: Dialer) -> Option<()> {
    let source = dialer.open(SOURCE);
    let grant = LeaseGrantRequest { id: LEASE, ttl: TTL_MAX.cast_signed() };
    source.ask::<()>("Lease/LeaseGrant", grant).await?;
    source
        .ask::<()>("KV/Put", PutRequest { key: LOCK, lease: LEASE, ..Default::default() })
        .await?;
    loop {
        source.ask::<()>("Lease/LeaseKeepAlive", LeaseKeepAliveRequest { id: LEASE }).await?;
        madsim::time::sleep(std::time::Duration::from_secs(1)).await;
    }
}

#[test]
fn end_watch_does_not_free_a_lock_that_is_renewed_at_the_source() {
    run(async |world| {
        world.spawn(hold_lock);
        world.begin_import().await?;
        world.finish().await?;
        let response = world.perform(async |it| command(&it, COPY, "end-watch").await).await?;
        world.wait(3 * TTL_MAX * SECOND).await?;
        let is_held = world.copy_view().keys.iter().any(|pair| pair.key == LOCK);
        assert!(is_held, "the lock is free at the copy, while its holder renews it at the source");
        assert_eq!(response, None, "end-watch must be refused");
        Ok(())
    });
}
