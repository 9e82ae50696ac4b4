//! Findings: rules that detect present or coming problems in the members' reports. Each has a
//! stable ID, evidence, consequences, and a command if one fixes it.

mod access;
mod backup;
mod checklist;
mod disk;
mod histories;
mod loading;
mod operations;
mod progress;
mod repair;
mod throttling;
mod upgrade;

use quorra_core::store::alarm::Kind;
use quorra_core::time::Duration;

use self::access::open_access;
use self::loading::snapshot_loading;
use self::repair::self_repair;
use super::cluster::{alarm_name, reachable, span, verdict};
use super::standing::{Role, Seen, Standing};
use super::{Query, Step};
use crate::api::View;
use crate::proto::insight::{self, FindingsRequest, FindingsResponse};
use crate::statistics::{Condition, MemoryUse, Vitals};

/// How long a disk or a link must be slow, and a member a learner, before that is reported.
const SLOW_FOR: Duration = Duration::from_secs(15);
const LEARNS_FOR: Duration = Duration::from_secs(600);
/// How far ahead a full quota or an expiring certificate is reported, in nanoseconds.
const NOTICE: i64 = 14 * 24 * HOUR;
const HOUR: i64 = 3_600_000_000_000;
/// Replication lag is reported if it exceeds both of these.
const LAG_ENTRIES: u64 = 1_000;
const LAG_SECONDS: f64 = 3.0;
const SKEW: Duration = Duration::from_secs(1);
/// More than `ELECTIONS_MAX` elections within this time are reported.
const LATELY: Duration = Duration::from_secs(900);
const ELECTIONS_MAX: usize = 2;
/// The percentage of the quota, or of the memory limit, from which usage is reported.
const FULL_PERCENT: u128 = 80;
const FILES_MIN: u64 = 4_096;

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    /// Critical: clients are affected now.
    Bad,
    /// Warning: clients may be affected soon.
    Warn,
    /// Info: nothing is broken, but the setup could be better.
    Advice,
}

#[derive(Debug)]
struct Finding {
    id: &'static str,
    level: Level,
    /// The name of the member that it concerns; none for the whole cluster.
    about: Option<String>,
    what: String,
    evidence: String,
    follows: String,
    /// A command that fixes it, or nothing.
    mend: String,
}

impl Query for FindingsRequest {
    type Response = FindingsResponse;
    type State = ();

    fn step(&self, (): &mut (), view: View<'_>) -> Step<FindingsResponse> {
        Ok(Some(findings(view)))
    }
}

fn findings(view: View<'_>) -> FindingsResponse {
    let standing = Standing::of(view);
    let mut found = Vec::new();
    found.extend(histories::disputes(&standing, view));
    of_cluster(&standing, view, &mut found);
    standing.members.iter().for_each(|seen| of_member(&standing, seen, view, &mut found));
    found.extend(standing.members.iter().filter_map(memory_limit));
    found.extend(standing.members.iter().filter_map(disk::hung_disk));
    found.extend(progress::all(&standing, view));
    of_process(&standing, view, &mut found);
    found.extend(open_access(&standing, view));
    found.extend(histories::disagreement(&standing, view));
    found.extend(self_repair(&standing, view));
    found.extend(snapshot_loading(&standing, view));
    found.extend(backup::all(&standing, view));
    found.extend(operations::import(view));
    found.extend(throttling::client_limited(&standing, view));
    found.extend(upgrade::pending(view));
    found.extend(operations::import_watch(view));
    found.extend(operations::import_second_writer(view));
    advice(&standing, view, &mut found);
    found.extend(checklist::all(view));
    found.sort_by_key(|finding| finding.level);
    let found = found.into_iter().map(|finding| {
        let Finding { id, level, about, what, mut evidence, follows, mend } = finding;
        let member = standing.members.iter().find(|seen| Some(seen.name()) == about);
        if let Some(host) = member.and_then(host_of) {
            evidence += &format!(" The member's host is {host}.");
        }
        let level = match level {
            Level::Bad => "bad",
            Level::Warn => "warn",
            Level::Advice => "note",
        };
        let (id, level) = (id.into(), level.into());
        insight::Finding { id, level, about, what, evidence, follows, mend }
    });
    let (level, verdict, _) = verdict(&standing, view);
    let member = view.replica.id().to_string();
    let protections = view.statistics.protections.current();
    FindingsResponse {
        member,
        level: level.into(),
        verdict,
        findings: found.collect(),
        protections,
    }
}

fn of_cluster(standing: &Standing<'_>, view: View<'_>, found: &mut Vec<Finding>) {
    if standing.leader.is_none() {
        let silent = standing.members.iter().filter(|seen| seen.is_silent());
        let any_is_unknown = silent.clone().any(|seen| seen.member.name.is_empty());
        let silent = silent.map(|seen| match seen.member.name.is_empty() {
            true => format!("{} at {}", seen.name(), seen.member.peer_urls.join(" or ")),
            false => with_host(seen),
        });
        let silent = silent.collect::<Vec<_>>().join(", ");
        let own = standing.name(view.replica.id());
        let evidence = match silent.is_empty() {
            true => "All members are reachable, but none has won an election yet.".to_owned(),
            false if any_is_unknown => format!(
                "{own} cannot reach {silent}. A member that is listed by its ID has never \
                 joined: it is not running, its peer URL is wrong (check http and https), or it was first started with a \
                 different --initial-cluster."
            ),
            false => format!("{own} cannot reach {silent}."),
        };
        found.push(Finding {
            id: "no-leader",
            about: None,
            level: Level::Bad,
            what: "The cluster has no leader".into(),
            evidence,
            follows: "Writes and linearizable reads are blocked until a quorum of members is \
                      running and connected."
                .into(),
            mend: String::new(),
        });
    }
    let (voters, answering) = (standing.voters(), standing.answering());
    if standing.leader.is_some() && voters > 1 && standing.margin() == 0 {
        let down = standing.members.iter().filter(|it| it.is_silent() && !it.member.is_learner);
        let advice = match answering < voters {
            true => format!("Start {}.", Vec::from_iter(down.map(with_host)).join(" and ")),
            false if standing.working() < voters => "Fix the disk that hangs.".to_owned(),
            false => "Add a third member.".to_owned(),
        };
        found.push(Finding {
            id: "no-margin",
            about: None,
            level: Level::Warn,
            what: "The cluster tolerates 0 failures".into(),
            evidence: format!("{}, and a quorum needs {}.", reachable(standing), standing.needed()),
            follows: format!(
                "One more failure or restart loses quorum and stops all writes. {advice}"
            ),
            mend: String::new(),
        });
    }
    let state = view.replica.state();
    for alarm in state.alarms().iter() {
        let (what, follows) = match alarm.kind {
            Kind::NoSpace => (
                "has reached its storage quota",
                "Writes that add data are rejected. Delete keys and compact, then run \
                 \"quorractl alarm disarm\".",
            ),
            Kind::Corrupt => (
                "has data that differs from the other members",
                "Writes are rejected. Replace the member, then run \"quorractl alarm disarm\".",
            ),
        };
        found.push(Finding {
            id: "alarm",
            about: Some(standing.name(alarm.member)),
            level: Level::Bad,
            what: format!("{} {what}", standing.name(alarm.member)),
            evidence: format!("The {} alarm is active.", alarm_name(alarm.kind)),
            follows: follows.into(),
            mend: String::new(),
        });
    }
    let since = view.now.wall.0.saturating_sub(LATELY.as_nanos() as i64);
    let elections = view.statistics.story.reigns.iter().skip(1).filter(|one| one.from.0 > since);
    let elections = elections.count();
    if elections > ELECTIONS_MAX {
        found.push(Finding {
            id: "elections",
            about: None,
            level: Level::Warn,
            what: "Leader elections are frequent".into(),
            evidence: format!("There were {elections} elections in the last 15 minutes."),
            follows: "Each election can block all writes for a second or more.".into(),
            mend: String::new(),
        });
    }
    let versions = standing.members.iter().filter_map(|seen| Some(&*seen.vitals?.version));
    let mut versions: Vec<&str> = versions.filter(|version| !version.is_empty()).collect();
    versions.sort_unstable();
    versions.dedup();
    if versions.len() > 1 {
        found.push(Finding {
            id: "mixed-versions",
            about: None,
            level: Level::Warn,
            what: "Members run different versions".into(),
            evidence: format!("The versions are {}.", versions.join(" and ")),
            follows: "This is expected only during a rolling upgrade. Finish the upgrade.".into(),
            mend: String::new(),
        });
    }
}

fn of_member(standing: &Standing<'_>, seen: &Seen<'_>, view: View<'_>, found: &mut Vec<Finding>) {
    let name = seen.name();
    let mut warn = |id, what: String, evidence: String, follows: &str, mend: &str| {
        let (follows, mend) = (follows.to_owned(), mend.to_owned());
        found.push(Finding {
            id,
            about: Some(name.clone()),
            level: Level::Warn,
            what,
            evidence,
            follows,
            mend,
        });
    };
    let (id, trends) = (seen.member.id, &view.statistics.trends);
    let lasted = |condition| trends.lasted(view.now.monotonic, id, condition);
    let is_stuck = lasted(Condition::Learner) > LEARNS_FOR;
    if is_stuck {
        let (evidence, mend) = match seen.behind {
            _ if seen.is_silent() => {
                ("It is unreachable.".into(), format!("quorractl member remove {id}"))
            }
            0..=LAG_ENTRIES => {
                ("It has caught up.".into(), format!("quorractl member promote {id}"))
            }
            behind => (format!("Its replication lag is {behind} entries."), String::new()),
        };
        let long = span(lasted(Condition::Learner).as_nanos() as i64);
        let what = format!("{name} has been a learner for {long}");
        warn("learner-stuck", what, evidence, "A learner does not count toward quorum.", &mend);
    }
    if let Role::Silent(since) = seen.role {
        if standing.leader.is_some() && !is_stuck {
            let ago = span(view.now.wall.0.saturating_sub(since.0));
            let follows = match seen.member.is_learner {
                true => "The learner cannot catch up. Start it, or check its log.",
                false => {
                    "The cluster tolerates fewer failures. Start the member, or check its log."
                }
            };
            let evidence = format!("No message has arrived from it for {ago}.");
            warn("member-down", format!("{name} is unreachable"), evidence, follows, "");
        }
        return;
    }
    let Some(vitals) = seen.vitals else { return };
    let Vitals { sync_micros, state_bytes, quota_bytes, .. } = *vitals;
    if lasted(Condition::SlowDisk) >= SLOW_FOR {
        let evidence = format!("Its WAL fsync latency (p99) is {} ms.", sync_micros / 1_000);
        let follows =
            "Every write waits for an fsync on a quorum of members, so write latency may rise.";
        warn("slow-disk", format!("The disk of {name} is slow"), evidence, follows, "");
    }
    let late = standing.late(seen);
    if seen.behind > LAG_ENTRIES && late > LAG_SECONDS && !seen.member.is_learner {
        let evidence =
            format!("It has {} entries to apply, about {late:.0} seconds of writes.", seen.behind);
        let follows = "Its serializable reads return stale data, and its watches are delayed.";
        warn("lag", format!("{name} has high replication lag"), evidence, follows, "");
    }
    let skew = standing.skew(seen);
    if skew.unsigned_abs() > SKEW.as_nanos() as u64 {
        let way = if skew > 0 { "ahead of" } else { "behind" };
        let evidence =
            format!("It is {} {way} the median of all members.", span(skew.saturating_abs()));
        let follows = "Key history records the leader's time, which jumps when the leader changes. \
                       Enable NTP on that host.";
        warn(
            "clock-skew",
            format!("The clock of {name} is skewed"),
            evidence,
            follows,
            "timedatectl set-ntp true",
        );
    }
    if quota_bytes > 0 && view.replica.state().alarms().iter().next().is_none() {
        let percent = u128::from(state_bytes) * 100 / u128::from(quota_bytes);
        let hours = |growth| quota_bytes.saturating_sub(state_bytes) as f64 / growth as f64;
        let what = match trends.growth().map(|growth| (hours(growth) * HOUR as f64) as i64) {
            Some(left @ ..NOTICE) => {
                Some(format!("{name} will reach its storage quota in {}", span(left)))
            }
            _ => (percent >= FULL_PERCENT)
                .then(|| format!("{name} uses {percent} % of its storage quota")),
        };
        if let Some(what) = what {
            let evidence = format!(
                "It stores {}, and the quota is {}.",
                megabytes(state_bytes),
                megabytes(quota_bytes)
            );
            let follows = "At the quota, the NOSPACE alarm rejects writes. \
                           \"quorractl top --by size\" lists the largest prefixes.";
            warn("quota-forecast", what, evidence, follows, "");
        }
    }
    for (peer, micros) in &vitals.round_trips {
        if name < standing.name(*peer) && lasted(Condition::SlowLink(*peer)) >= SLOW_FOR {
            let what = format!("The network between {name} and {} is slow", standing.name(*peer));
            let evidence = format!("The round-trip time is {} ms.", micros / 1_000);
            let follows =
                "Elections may start although no member has failed. Raise --election-timeout.";
            warn("slow-link", what, evidence, follows, "");
        }
    }
}

fn memory_limit(seen: &Seen<'_>) -> Option<Finding> {
    let vitals = seen.vitals.filter(|_| !seen.is_silent())?;
    let MemoryUse { resident_bytes, limit_bytes, is_short } = vitals.memory?;
    let (name, percent) =
        (seen.name(), u128::from(resident_bytes) * 100 / u128::from(limit_bytes.max(1)));
    let (level, what, effect) = match (is_short, percent) {
        (true, _) => (Level::Bad, format!("{name} has reached its memory limit"), "Writes"),
        (false, FULL_PERCENT..) => (
            Level::Warn,
            format!("{name} uses {percent} % of its memory limit"),
            "At the limit, writes",
        ),
        _ => return None,
    };
    Some(Finding {
        id: "memory-limit",
        about: Some(name),
        level,
        what,
        evidence: format!("It uses {} of {}.", megabytes(resident_bytes), megabytes(limit_bytes)),
        follows: format!(
            "{effect} that add data are rejected. Delete keys and compact, or raise --memory-limit."
        ),
        mend: String::new(),
    })
}

/// The findings about this member's process, which the other members cannot see.
fn of_process(standing: &Standing<'_>, view: View<'_>, found: &mut Vec<Finding>) {
    let name = standing.name(view.replica.status().member);
    if let Some(split) = view.statistics.split.describe(view.replica) {
        found.push(Finding {
            id: "cluster-replaced",
            about: Some(name.clone()),
            level: Level::Bad,
            what: split.summary,
            evidence: split.holdings,
            follows: split.advice,
            mend: String::new(),
        });
    }
    if let Some(path) = &view.statistics.unused_directory {
        found.push(Finding {
            id: "unused-etcd-data",
            about: Some(name.clone()),
            level: Level::Warn,
            what: format!("{name} does not use etcd's data directory"),
            evidence: format!("It was started without --data-dir, and {path} contains data."),
            follows: format!(
                "Those keys are not served. Restart it with --data-dir {path}, or move that \
                 directory away and restart it."
            ),
            mend: String::new(),
        });
    }
    if let Some(expiry) = &view.statistics.expiry
        && let left @ ..NOTICE = expiry.at.0.saturating_sub(view.now.wall.0)
    {
        let (level, when) = match left {
            1.. => (Level::Warn, format!("expires in {}", span(left))),
            _ => (Level::Bad, format!("expired {} ago", span(left.saturating_neg()))),
        };
        found.push(Finding {
            id: "cert-expiry",
            about: Some(name.clone()),
            level,
            what: format!("A certificate of {name} {when}"),
            evidence: format!("The certificate file is {}.", expiry.file),
            follows:
                "New TLS connections fail once it has expired. Replace the file; no restart is \
                 needed."
                    .into(),
            mend: String::new(),
        });
    }
    if let files @ 1..FILES_MIN = view.options.file_descriptor_limit {
        found.push(Finding {
            id: "few-files",
            level: Level::Advice,
            what: format!("{name} has a low limit on open files"),
            about: Some(name),
            evidence: format!("The process may open {files} files."),
            follows: "Each client connection needs one file descriptor. Raise the limit, for \
                      example with LimitNOFILE= in the systemd unit."
                .into(),
            mend: String::new(),
        });
    }
}

/// The info findings about the cluster's layout and storage use.
fn advice(standing: &Standing<'_>, view: View<'_>, found: &mut Vec<Finding>) {
    let mut advise = |id, what: &str, evidence: String, follows: &str, mend: &str| {
        let (what, follows, mend) = (what.to_owned(), follows.to_owned(), mend.to_owned());
        found.push(Finding {
            id,
            about: None,
            level: Level::Advice,
            what,
            evidence,
            follows,
            mend,
        });
    };
    let voters = standing.voters();
    if voters > 1 && voters.is_multiple_of(2) {
        let evidence = format!("The cluster has {voters} voting members.");
        let follows = "It tolerates no more failures than it would with one member fewer.";
        advise("even-voters", "The number of voting members is even", evidence, follows, "");
    }
    let hosts = standing.members.iter().filter(|seen| !seen.member.is_learner);
    let mut hosts: Vec<_> = hosts.filter_map(host_of).collect();
    hosts.sort_unstable();
    if let Some(shared) = hosts.windows(2).find(|pair| pair[0] == pair[1]) {
        let count = hosts.iter().filter(|host| **host == shared[0]).count();
        let evidence = format!("{count} members run on {}.", shared[0]);
        let follows = "One host failure stops them all.";
        advise("same-host", "Members share a host", evidence, follows, "");
    }
    let Some(usage) = view.statistics.trends.usage else { return };
    let (store, held) = (view.replica.state().v3(), view.replica.status().counted_bytes);
    let part = |bytes| format!("{} of {}", megabytes(bytes), megabytes(held));
    // Per-key overhead alone can make tiny keys look like a small part of the storage. So also require more
    // uncompacted revisions than keys.
    let revisions = store.revision() - store.compact_revision().max(1);
    if usage.present < held / 4 && revisions.unsigned_abs() > store.live_keys() as u64 {
        let evidence = format!("The current keys and values take only {}.", part(usage.present));
        let follows =
            "Older revisions stay until they are compacted. Set --auto-compaction-retention.";
        let mend = format!("quorractl compaction {}", store.revision());
        advise(
            "no-compaction",
            "Older revisions take most of the storage",
            evidence,
            follows,
            &mend,
        );
    }
    if usage.largest_prefix > held / 2 {
        let evidence = format!("It takes {}.", part(usage.largest_prefix));
        let follows = "If it fills the quota, the NOSPACE alarm rejects writes to all keys. \
                       \"quorractl top --by size\" shows which prefix it is.";
        advise("big-prefix", "One prefix takes most of the storage", evidence, follows, "");
    }
}

fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}

/// Where a member runs, by its first peer URL.
fn host_of<'a>(seen: &Seen<'a>) -> Option<&'a str> {
    host(seen.member.peer_urls.first()?)
}

fn with_host(seen: &Seen<'_>) -> String {
    host_of(seen).map_or_else(|| seen.name(), |host| format!("{} on {host}", seen.name()))
}

/// The host of a URL.
fn host(url: &str) -> Option<&str> {
    let (_, rest) = url.split_once("://")?;
    let end = rest.rfind(':').filter(|end| !rest[*end..].contains(']')).unwrap_or(rest.len());
    Some(&rest[..end])
}

fn is_local(host: &str) -> bool {
    host == "localhost" || host == "[::1]" || host.starts_with("127.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_found_in_urls() {
        let rows = [
            ("http://10.0.0.1:2380", Some("10.0.0.1")),
            ("https://[::1]:2380", Some("[::1]")),
            ("http://[fe80::1]", Some("[fe80::1]")),
            ("http://infra0", Some("infra0")),
            ("infra0", None),
        ];
        for (url, expected) in rows {
            assert_eq!(host(url), expected, "{url}");
        }
        assert!(is_local("127.0.0.1") && is_local("[::1]") && !is_local("10.0.0.1"));
    }
}
