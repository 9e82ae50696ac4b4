//! Scripted imports. They are not in `tests/scenarios`, because they need this workload's two clusters.

use std::collections::BTreeSet;

use madsim::runtime::Runtime;
use quorra_core::store::live_import::Phase;
use quorra_net::proto::{RequestOpKind as Op, *};

use super::clients::{LOCK, TTL_MAX};
use super::importer::Flags;
use super::operator::{Act, PATIENCE, SOURCE_ID, command, switch_auth};
use super::rpc::{Dialer, ROOT};
use super::{COPY, ImportWorld, MACHINES, MILLISECOND, RIVAL, SECOND, SOURCE};
use crate::case::Case;
use crate::check::{Verdict, Violation};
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

/// Writes one revision at the source, which puts and deletes these keys.
async fn write(
    world: &mut ImportWorld,
    puts: &'static [&str],
    deletions: &'static [&str],
) -> Verdict {
    let task = async move |dialer: Dialer| {
        let puts =
            puts.iter().map(|key| Op::Put(PutRequest { key: (*key).into(), ..Default::default() }));
        let deletions = deletions.iter().map(|key| {
            Op::DeleteRange(DeleteRangeRequest { key: (*key).into(), ..Default::default() })
        });
        let success = puts.chain(deletions).map(|it| RequestOp { request: Some(it) }).collect();
        dialer.open(SOURCE).ask::<()>("KV/Txn", TxnRequest { success, ..Default::default() }).await
    };
    world.repeat("a write", task).await
}

/// Starts an import, and then deletes the key `stale` in a revision with these puts. The source's watch omits
/// that deletion, and the source is compacted at its revision.
async fn omit_a_deletion(world: &mut ImportWorld, puts: &'static [&str]) -> Verdict {
    write(world, &["stale", "other"], &[]).await?;
    let revision = world.checker.source().revision + 1;
    world.checker.omitted_deletions = Some(revision);
    world.deploy_import(world.copy.clone(), world.flags())?;
    world.await_phase(Phase::Following).await?;
    // Let the first comparison pass. The next one is ten minutes later.
    world.wait(5 * SECOND).await?;
    write(world, puts, &["stale"]).await?;
    world.wait(SECOND).await?;
    compact_at(world, revision).await?;
    assert!(world.copy_view().keys.iter().any(|pair| pair.key == "stale"));
    Ok(())
}

async fn compact_at(world: &mut ImportWorld, revision: i64) -> Verdict {
    let request = move || CompactionRequest { revision, physical: true };
    world
        .repeat("a compaction", async move |it| it.open(SOURCE).ask("KV/Compact", request()).await)
        .await
}

#[test]
fn an_import_that_has_missed_a_deletion_loads_a_new_snapshot() {
    for trigger in ["comparison", "silence", "restart", "put", "put and compaction"] {
        run(async |world| {
            omit_a_deletion(world, if trigger == "silence" { &[] } else { &["new"] }).await?;
            match trigger {
                "comparison" | "silence" => {}
                "restart" => world.act(Act::RestartCopy)?,
                // The copy applies the first put of this revision, and rejects the second.
                _ => write(world, &["first", "stale", "new"], &["other"]).await?,
            }
            if trigger == "put and compaction" {
                world
                    .wait_until(PATIENCE, |it| it.copy_view().phase == Some(Phase::Loading))
                    .await?;
                world.act(Act::Compact)?;
            }
            assert_eq!(world.finish().await?, Phase::Finished, "{trigger}");
            assert_eq!(world.copy_view().keys, world.checker.source().keys, "{trigger}");
            let kept = world.copy_view().kept.last().copied();
            assert_eq!(unproven_revision(world).await?, kept, "{trigger}");
            Ok(())
        });
    }
}

/// The revision of the replaced copy that the status warns about.
async fn unproven_revision(world: &mut ImportWorld) -> Result<Option<i64>, Violation> {
    let status = world.repeat("the status", async |it| command(&it, COPY, "status").await).await?;
    let rest = status.warning.split("the import replaced its copy at revision ").nth(1);
    Ok(rest.and_then(|it| it.split(' ').next()?.parse().ok()))
}

/// A source that was compacted while the import was cut off may also have been restored from a backup.
#[test]
fn the_status_warns_about_a_copy_that_was_replaced_without_proof() {
    // An empty copy has no keys to compare, but a restored source would have lost their deletion.
    for deletions in [&[][..], &["configuration"]] {
        run(async |world| {
            write(world, &[], deletions).await?;
            compact_at(world, world.checker.source().revision).await?;
            world.deploy_import(world.copy.clone(), world.flags())?;
            world.await_phase(Phase::Following).await?;
            assert_eq!(unproven_revision(world).await?, None);
            let old = world.copy_view().revision;
            world.separate(20 * SECOND);
            world.wait(10 * SECOND).await?;
            for _ in 0..3 {
                write(world, &["unseen"], &[]).await?;
            }
            compact_at(world, old + 3).await?;
            assert!(world.wait_until(PATIENCE, |it| it.copy_view().copied == old + 3).await?);
            assert_eq!(unproven_revision(world).await?, Some(old));

            world.act(Act::RestartCopy)?;
            assert_eq!(world.finish().await?, Phase::Finished);
            assert_eq!(unproven_revision(world).await?, Some(old));
            assert_eq!(world.copy_view().kept, BTreeSet::from([old]));
            Ok(())
        });
    }
}

/// The restored source has the copy's old keys, and has passed its revision and Raft index.
#[test]
fn a_restored_source_is_not_taken_for_missed_changes() {
    for loss in ["put", "deletion", "temporary key"] {
        run(async |world| {
            write(world, &["doomed", "new"], &[]).await?;
            let backup =
                world.repeat("a backup", async |it| it.open(SOURCE).snapshot().await.ok()).await?;
            world.deploy_import(world.copy.clone(), world.flags())?;
            world.await_phase(Phase::Following).await?;
            match loss {
                "put" => write(world, &["lost"], &[]).await?,
                "deletion" => write(world, &[], &["doomed"]).await?,
                // Only the restored source's own writes to `new` then show that it has another history.
                _ => {
                    write(world, &["temporary"], &[]).await?;
                    write(world, &[], &["temporary"]).await?;
                }
            }
            world.wait(SECOND).await?;
            let keys = world.copy_view().keys.clone();
            world.checker.is_source_gone = true;
            world.remove(world.source.clone());
            world.deploy_source(SOURCE_ID, Some(&backup))?;
            world.outgrow_copy(true).await?;
            world.wait(PATIENCE).await?;
            let status = world.perform(async |it| command(&it, COPY, "status").await).await?;
            let problem = status.expect("the copy responds").problem;
            assert!(problem.contains("has other keys than the copy"), "{problem}");
            assert_eq!(world.copy_view().keys, keys);
            Ok(())
        });
    }
}

/// Writes so many keys that sort first that the import's sample has no room for other old keys.
async fn fill_sample(world: &mut ImportWorld) -> Verdict {
    let task = async |dialer: Dialer| {
        let put = |n| Op::Put(PutRequest { key: format!("a{n}").into(), ..Default::default() });
        let success = (0..40).map(|n| RequestOp { request: Some(put(n)) }).collect();
        let request = TxnRequest { success, ..Default::default() };
        dialer.open(SOURCE).ask::<()>("KV/Txn", request).await
    };
    world.repeat("the first keys", task).await
}

/// Only a comparison of all data finds this difference, so a new connection does not see it at once.
#[test]
fn a_copy_that_differs_is_not_followed_again_while_downloads_fail() {
    run(async |world| {
        fill_sample(world).await?;
        omit_a_deletion(world, &["new"]).await?;
        world.calls.dropped_method = Some("Snapshot");
        world.act(Act::RestartCopy)?;
        assert!(world.wait_until(PATIENCE, |it| !it.copy_view().kept.is_empty()).await?);
        let revision = world.copy_view().revision;
        for _ in 0..60 {
            write(world, &["later"], &[]).await?;
            world.wait(SECOND).await?;
            assert_eq!(world.copy_view().revision, revision);
        }

        // The outdated copy still serves serializable reads, so it must learn of new permissions. It does not
        // wait for the download to time out.
        for _ in 0..4 {
            let was_enabled = world.checker.source().access.is_enabled;
            world.act(Act::SwitchAuth)?;
            let has_switched = |it: &ImportWorld| it.copy_view().access.is_enabled != was_enabled;
            assert!(world.wait_until(4 * SECOND, has_switched).await?);
            world.wait(SECOND / 2).await?;
            let status =
                world.repeat("the status", async |it| command(&it, COPY, "status").await).await?;
            assert_ne!(status.problem, "");
        }
        assert_eq!(world.copy_view().revision, revision);

        world.calls.dropped_method = None;
        assert!(world.wait_until(PATIENCE, |it| it.copy_view().copied > revision).await?);
        assert_eq!(world.finish().await?, Phase::Finished);
        assert_eq!(world.copy_view().keys, world.checker.source().keys);
        assert_eq!(world.copy_view().kept, BTreeSet::from([revision]));
        Ok(())
    });
}

/// Starts an import from a source with authentication, and makes it begin a reload. The download takes 50
/// seconds.
async fn begin_slow_reload(world: &mut ImportWorld) -> Verdict {
    world.repeat("auth enable", async |it| switch_auth(&it.open(SOURCE), true).await).await?;
    let download_time = std::time::Duration::from_secs(50);
    world.deploy_import(world.copy.clone(), Flags { download_time, ..world.flags() })?;
    world.await_phase(Phase::Following).await?;
    world.separate(20 * SECOND);
    world.wait(10 * SECOND).await?;
    for _ in 0..3 {
        write(world, &["unseen"], &[]).await?;
    }
    compact_at(world, world.checker.source().revision).await?;
    assert!(world.wait_until(PATIENCE, |it| !it.copy_view().kept.is_empty()).await?);
    world.wait(3 * SECOND).await
}

async fn is_copy_readable(world: &mut ImportWorld) -> Result<bool, Violation> {
    let request = RangeRequest { key: "key".into(), serializable: true, ..Default::default() };
    world.perform(async |it| it.open(COPY).ask::<()>("KV/Range", request).await.is_some()).await
}

#[test]
fn a_reload_rejects_reads_once_the_source_rejects_the_imports_password() {
    run(async |world| {
        begin_slow_reload(world).await?;
        assert!(is_copy_readable(world).await?);
        let change = async |it: Dialer| {
            let (name, password) = (ROOT.into(), "unknown to the import".into());
            let request = AuthUserChangePasswordRequest { name, password, ..Default::default() };
            it.open(SOURCE).ask::<()>("Auth/UserChangePassword", request).await
        };
        world.repeat("a new password", change).await?;
        world.wait(4 * SECOND).await?;
        assert!(!is_copy_readable(world).await?);
        Ok(())
    });
}

/// A member that is cut off from its cluster still sends its snapshot, but fails requests that need a quorum.
#[test]
fn a_download_survives_a_short_failure_of_its_member_but_not_a_long_one() {
    for (is_reload, seconds) in [(false, 28), (false, 42), (true, 28), (true, 42)] {
        run(async |world| {
            if is_reload {
                begin_slow_reload(world).await?;
            } else {
                let download_time = std::time::Duration::from_secs(50);
                world
                    .deploy_import(world.copy.clone(), Flags { download_time, ..world.flags() })?;
                world.wait(6 * SECOND).await?;
            }
            write(world, &["newest"], &[]).await?;
            world.calls.dropped_method = Some("KV/Range");
            world.wait(seconds * SECOND).await?;
            world.calls.dropped_method = None;
            let is_loaded =
                |it: &ImportWorld| it.copy_view().keys.iter().any(|it| it.key == "newest");
            let was_completed = world.wait_until((60 - seconds) * SECOND, is_loaded).await?;
            assert_eq!(was_completed, seconds < 30, "{is_reload}, {seconds}");
            assert!(world.wait_until(PATIENCE, is_loaded).await?);
            Ok(())
        });
    }
}

/// A defragmentation of etcd blocks reads until all downloads have ended, including that of `finish`.
#[test]
fn finish_fails_if_the_member_that_sends_its_download_stops_serving() {
    run(async |world| {
        world.repeat("auth enable", async |it| switch_auth(&it.open(SOURCE), true).await).await?;
        let download_time = std::time::Duration::from_secs(55);
        let flags = Flags { download_time, is_source_old: true, ..world.flags() };
        world.deploy_import(world.copy.clone(), flags)?;
        world.wait(30 * SECOND).await?;
        world.await_phase(Phase::Following).await?;
        world.act(Act::Finish)?;
        world.await_phase(Phase::Finishing).await?;
        world.wait(3 * SECOND).await?;
        world.calls.dropped_method = Some("KV/Range");
        world.trouble(45 * SECOND);
        let has_failed = |it: &ImportWorld| it.copy_view().phase != Some(Phase::Finishing);
        assert!(world.wait_until(45 * SECOND, has_failed).await?);
        world.calls.dropped_method = None;
        world.await_phase(Phase::Following).await
    });
}

/// Behind an HTTP/2 proxy, the connection that was checked reaches the wiped source.
#[test]
fn a_source_that_is_wiped_during_a_reload_does_not_disable_authentication() {
    run(async |world| {
        begin_slow_reload(world).await?;
        let keys = world.copy_view().keys.clone();
        world.calls.is_proxied = true;
        world.checker.is_source_gone = true;
        world.remove(world.source.clone());
        world.deploy_source(SOURCE_ID, None)?;
        assert!(!world.wait_until(PATIENCE, |it| !it.copy_view().access.is_enabled).await?);
        assert_eq!(world.copy_view().keys, keys);
        Ok(())
    });
}

/// Behind an HTTP/2 proxy, the connection that has just shown the fence reaches another cluster. It has the
/// source's cluster ID and revisions and a longer Raft log, so only the newest value tells them apart. The link is
/// too slow to compare all values.
#[test]
fn a_cluster_that_differs_from_the_source_only_in_a_value_is_not_fenced() {
    run(async |world| {
        write(world, &["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"], &[]).await?;
        let backup =
            world.repeat("a backup", async |it| it.open(SOURCE).snapshot().await.ok()).await?;
        write(world, &["last"], &[]).await?;
        world.deploy_import(world.copy.clone(), world.flags())?;
        assert_eq!(world.finish().await?, Phase::Finished);

        let other = world.deploy(RIVAL..MACHINES, SOURCE_ID, None, Some(&backup))?;
        world.checker.views.entry(other).or_default();
        world.wait(5 * SECOND).await?;
        let entries = 2 * world.checker.source().applied;
        let diverge = async move |dialer: Dialer| {
            let channel = dialer.open(RIVAL);
            let put =
                PutRequest { key: "last".into(), value: "other".into(), ..Default::default() };
            channel.ask::<()>("KV/Put", put).await?;
            let nothing = DeleteRangeRequest { key: "absent".into(), ..Default::default() };
            for _ in 0..entries {
                channel.ask::<()>("KV/DeleteRange", nothing.clone()).await?;
            }
            Some(())
        };
        assert_eq!(world.perform(diverge).await?, Some(()));
        assert_eq!(world.checker.views[&other].revision, world.copy_view().switch_revision);

        let delay = std::time::Duration::from_millis(50);
        world.fleet.wires.network.weather.delay = (delay, delay);
        (world.calls.is_proxied, world.calls.redirected_to) = (true, Some(RIVAL));
        world.checker.is_source_gone = true;
        world.remove(world.source.clone());
        world.wait(PATIENCE).await?;
        assert!(world.checker.views[&other].alarms.is_empty());
        let status =
            world.repeat("the status", async |it| command(&it, COPY, "status").await).await?;
        assert!(status.unverified.contains("but not its history"), "{status:?}");
        Ok(())
    });
}

/// After a compaction at the newest revision, the sample has only the first keys, which a backup has too.
#[test]
fn a_restored_source_with_the_sampled_keys_is_followed_only_if_it_has_all_keys() {
    for (is_complete, hangs) in [(false, false), (false, true), (true, false), (true, true)] {
        run(async |world| {
            fill_sample(world).await?;
            let snapshot = async |it: Dialer| it.open(SOURCE).snapshot().await.ok();
            let mut backup = world.repeat("a backup", snapshot).await?;
            world.deploy_import(world.copy.clone(), world.flags())?;
            world.await_phase(Phase::Following).await?;
            write(world, &["last"], &[]).await?;
            let revision = world.checker.source().revision;
            compact_at(world, revision).await?;
            if is_complete {
                backup = world.repeat("a backup", snapshot).await?;
            }
            world.wait(5 * SECOND).await?;
            let keys = world.copy_view().keys.clone();

            world.checker.is_source_gone = true;
            world.separate(10 * SECOND);
            world.remove(world.source.clone());
            world.deploy_source(SOURCE_ID, Some(&backup))?;
            if !is_complete {
                write(world, &["other"], &[]).await?;
            }
            // A comparison that times out must not delay the next one, or hide the restore.
            if hangs {
                world.calls.dropped_method = Some("HashKV");
                world.wait(60 * SECOND).await?;
                if !is_complete {
                    world.outgrow_copy(true).await?;
                }
                world.calls.dropped_method = None;
            }
            world.wait(PATIENCE).await?;
            let status =
                world.repeat("the status", async |it| command(&it, COPY, "status").await).await?;
            match is_complete {
                true => assert_eq!(status.problem, ""),
                false => assert!(status.problem.contains("has begun a new Raft log"), "{status:?}"),
            }
            assert_eq!(world.copy_view().keys, keys);
            Ok(())
        });
    }
}

/// The first restore lacks a key at a compacted revision, as if the source's watch had omitted its deletion.
#[test]
fn an_import_keeps_its_copy_if_a_wrong_restore_is_followed_by_a_complete_one() {
    run(async |world| {
        let snapshot = async |it: Dialer| it.open(SOURCE).snapshot().await.ok();
        let older = world.repeat("a backup", snapshot).await?;
        world.deploy_import(world.copy.clone(), world.flags())?;
        world.await_phase(Phase::Following).await?;
        write(world, &["lost"], &[]).await?;
        write(world, &["last"], &[]).await?;
        let revision = world.checker.source().revision;
        compact_at(world, revision).await?;
        let complete = world.repeat("a backup", snapshot).await?;
        world.wait(5 * SECOND).await?;
        let keys = world.copy_view().keys.clone();

        world.checker.is_source_gone = true;
        world.calls.dropped_method = Some("Snapshot");
        for (backup, is_complete) in [(older, false), (complete, true)] {
            world.separate(10 * SECOND);
            world.remove(world.source.clone());
            world.deploy_source(SOURCE_ID, Some(&backup))?;
            if !is_complete {
                write(world, &["other"], &[]).await?;
                write(world, &["last"], &[]).await?;
                compact_at(world, revision).await?;
            }
            world.wait(PATIENCE).await?;
            let status =
                world.repeat("the status", async |it| command(&it, COPY, "status").await).await?;
            assert_eq!(status.problem.is_empty(), is_complete, "{status:?}");
            assert_eq!(world.copy_view().keys, keys);
        }
        assert_eq!(world.copy_view().kept, BTreeSet::new());
        assert_eq!(unproven_revision(world).await?, None);
        Ok(())
    });
}
