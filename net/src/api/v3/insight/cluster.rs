//! `Overview` and `Timeline`: the health and statistics of the members, and the history of leaders.

use quorra_core::replica::{LeaderReason, Obstacle};
use quorra_core::store::alarm::Kind;
use quorra_core::time::WallTime;

use super::standing::{Role, Seen, Standing, campaigns};
use super::{MILLISECOND, Query, Step, millis};
use crate::api::View;
use crate::options::Ui;
use crate::proto::insight::*;
use crate::statistics::Cursor;

impl Query for OverviewRequest {
    type Response = OverviewResponse;
    type State = ();

    fn is_stream(&self) -> bool {
        self.stream
    }

    fn step(&self, (): &mut (), view: View<'_>) -> Step<OverviewResponse> {
        let standing = Standing::of(view);
        let status = view.replica.status();
        let (level, verdict, then) = verdict(&standing, view);
        Ok(Some(OverviewResponse {
            member: status.member.to_string(),
            answers: standing.name(status.member),
            ui: if view.options.ui == Ui::Edit { "edit" } else { "read" }.into(),
            level: level.into(),
            verdict,
            then,
            term: status.term.0,
            leader: standing.leader.map(|leader| standing.name(leader)),
            revision: view.replica.header().revision,
            members: standing.members.iter().map(|seen| member(&standing, seen)).collect(),
            links: links(&standing, view),
            cluster: status.cluster.to_string(),
            backup: crate::api::v3::backup::window(view),
        }))
    }
}

/// The cluster's health: a severity level, a one-line summary, and further detail.
pub(super) fn verdict(standing: &Standing<'_>, view: View<'_>) -> (&'static str, String, String) {
    if let Some(dispute) = view.statistics.split.disputes().find(|it| !it.is_over) {
        return ("bad", format!("Two histories: {}.", dispute.summary), dispute.evidence.clone());
    }
    if let Some(refusal) = crate::api::refusal(view) {
        return ("bad", format!("Unavailable: {refusal}."), String::new());
    }
    let (voters, answering, needed) = (standing.voters(), standing.answering(), standing.needed());
    let reachable = reachable(standing);
    if answering >= needed && standing.working() < needed {
        let what = format!("Writes are blocked: {reachable}. A quorum needs {needed}.");
        return ("bad", what, "A member whose disk hangs cannot store writes.".to_owned());
    }
    let Some(leader) = standing.leader.filter(|_| answering >= needed) else {
        let what = match answering < needed {
            true if standing.leader.is_some() => {
                format!("No quorum: {reachable}, and a quorum needs {needed}.")
            }
            true => format!("No leader: {reachable}, and a quorum needs {needed}."),
            false if campaigns(view) => "No leader: an election is in progress.".to_owned(),
            false => "No leader: none has been elected yet.".to_owned(),
        };
        let then = "Writes and linearizable reads are blocked. This is the member's local state.";
        return ("bad", what, then.to_owned());
    };
    let since = standing.led_since().unwrap_or(view.statistics.leader_since.0);
    let led = span(view.now.wall.0.saturating_sub(since));
    let because = match view.replica.leader_reason() {
        LeaderReason::Elected => String::new(),
        reason => format!(", because {}", reason.describe()),
    };
    let led = format!("{} has been the leader for {led}{because}.", standing.name(leader));
    let tolerance = match standing.margin() {
        1 => "The cluster tolerates 1 failure.".to_owned(),
        failures => format!("The cluster tolerates {failures} failures."),
    };
    if view.replica.disagreement().is_some() {
        return (
            "bad",
            format!("Members have different data: the CORRUPT alarm is active. {reachable}."),
            led,
        );
    }
    if let Some(alarm) = view.replica.alarms().first() {
        let cause = match view.replica.short_of_memory().next() {
            Some(member) => format!("{} has reached its memory limit", standing.name(member)),
            None => format!("the {} alarm is active", alarm_name(alarm.kind)),
        };
        let what = format!("Writes are rejected: {cause}. {reachable}.");
        return ("bad", what, format!("{tolerance} {led}"));
    }
    match obstacles(standing, view).first() {
        Some((Obstacle::NoCommits(_), what)) => {
            return ("bad", format!("Writes are blocked: {what}."), led);
        }
        Some((_, what)) => return ("warn", format!("Degraded: {what}. {reachable}."), led),
        None => {}
    }
    if let Some(peer) = view.statistics.split.withdrawn_peers.first() {
        let name = standing.name(*peer);
        let what =
            format!("Degraded: {name} serves no clients, because it has met another history.");
        return ("warn", format!("{what} {reachable}."), led);
    }
    if standing.working() < voters {
        return ("warn", format!("Degraded: {reachable}. {tolerance}"), led);
    }
    let then = match needed {
        1 => led,
        _ => format!("{led} A write is acknowledged once {needed} members have it on disk."),
    };
    ("good", format!("Healthy: {reachable}. {tolerance}"), then)
}

/// The obstacles that block the progress of running members, each with a description. Omits those caused by a
/// hung disk, or by a member that has stopped serving clients because of a split brain. Those two causes are
/// reported separately.
pub(super) fn obstacles(standing: &Standing<'_>, view: View<'_>) -> Vec<(Obstacle, String)> {
    let name = |id| standing.name(id);
    let split = &view.statistics.split;
    let is_withdrawn =
        |id| split.withdrawn_peers.contains(&id) || split.is_withdrawn && id == view.replica.id();
    let described = view.replica.obstacles().filter_map(|obstacle| {
        let what = match obstacle {
            Obstacle::NoCommits(id) if standing.working() >= standing.needed() => {
                format!("{} leads, but cannot commit", name(id))
            }
            Obstacle::Stalled(id) | Obstacle::NoLeader(id) if is_withdrawn(id) => return None,
            Obstacle::Stalled(id) if standing.hung().all(|it| it.member.id != id) => {
                format!("{} cannot store new writes", name(id))
            }
            Obstacle::NoLeader(id) => format!("{} has no leader", name(id)),
            Obstacle::LinkDown(one, other) => {
                format!("{} and {} cannot reach each other", name(one), name(other))
            }
            Obstacle::LinkBlocked(from, to) => {
                format!("{} receives no large messages from {}", name(to), name(from))
            }
            _ => return None,
        };
        Some((obstacle, what))
    });
    described.collect()
}

/// How many of the voters are reachable, and whose disks hang, as a clause.
pub(super) fn reachable(standing: &Standing<'_>) -> String {
    let (voters, answering) = (standing.voters(), standing.answering());
    let members = if voters == 1 { "member" } else { "members" };
    let verb = if answering == 1 { "is" } else { "are" };
    let hung = match &Vec::from_iter(standing.hung().map(Seen::name))[..] {
        [] => String::new(),
        [name] => format!(", but the disk of {name} hangs"),
        names => format!(", but the disks of {} hang", names.join(" and ")),
    };
    format!("{answering} of {voters} {members} {verb} reachable{hung}")
}

/// The name that etcd gives an alarm.
pub(super) fn alarm_name(kind: Kind) -> &'static str {
    match kind {
        Kind::NoSpace => "NOSPACE",
        Kind::Corrupt => "CORRUPT",
    }
}

/// Formats a duration for people, rounded down to a single unit, such as "90 seconds" or "5 days".
pub(in crate::api::v3) fn span(nanos: i64) -> String {
    let seconds = nanos.max(0) / 1_000_000_000;
    let told = |count: i64, unit: &str| match count {
        1 => format!("1 {unit}"),
        _ => format!("{count} {unit}s"),
    };
    match seconds {
        0..100 => told(seconds, "second"),
        100..5_400 => told(seconds / 60, "minute"),
        5_400..345_600 => told(seconds / 3_600, "hour"),
        _ => told(seconds / 86_400, "day"),
    }
}

fn member(standing: &Standing<'_>, seen: &Seen<'_>) -> Member {
    let (role, since) = match seen.role {
        Role::Leads => ("leads", None),
        Role::Follows => ("follows", None),
        Role::Learns => ("learns", None),
        Role::Asks => ("asks", None),
        Role::Silent(since) => ("silent", Some(millis(since))),
    };
    let known = Member {
        id: seen.member.id.to_string(),
        name: seen.name(),
        role: role.into(),
        urls: seen.member.client_urls.clone(),
        peer_urls: seen.member.peer_urls.clone(),
        since,
        ..Member::default()
    };
    let Some(vitals) = seen.vitals else { return known };
    let (applied, quota) = (vitals.applied.0 as f64, vitals.quota_bytes);
    Member {
        behind: (seen.behind > 0 || !seen.is_silent()).then_some(seen.behind),
        late: (!seen.is_silent()).then(|| standing.late(seen)),
        sync: Some(vitals.sync_micros as f64 / 1e3),
        size: Some(vitals.state_bytes),
        disk: (quota > 0).then(|| vitals.state_bytes as f64 * 100.0 / quota as f64),
        clients: Some(vitals.clients),
        watchers: Some(vitals.watchers),
        version: Some(vitals.version.clone()),
        has: (seen.role == Role::Learns).then(|| applied / (applied + seen.behind as f64).max(1.0)),
        memory: vitals.memory.map(|memory| memory.resident_bytes),
        memory_limit: vitals.memory.map(|memory| memory.limit_bytes),
        ..known
    }
}

/// The links between members, from this member's measurements and the others' reports.
fn links(standing: &Standing<'_>, view: View<'_>) -> Vec<Link> {
    let me = view.replica.status().member;
    let mut links = Vec::new();
    for (place, one) in standing.members.iter().enumerate() {
        for other in &standing.members[place + 1..] {
            let between = vec![one.name(), other.name()];
            let lost = [one, other].into_iter().find_map(|seen| match seen.role {
                Role::Silent(since) => Some(millis(since)),
                _ => None,
            });
            let is_own = one.member.id == me || other.member.id == me;
            if let Some(lost) = lost.filter(|_| is_own) {
                links.push(Link { between: between.clone(), ms: None, lost: Some(lost) });
            }
            let (low, high) =
                (one.member.id.min(other.member.id), one.member.id.max(other.member.id));
            if lost.is_none()
                && let Some(since) = view.replica.obstacle_since(Obstacle::LinkDown(low, high))
            {
                links.push(Link { between, ms: None, lost: Some(millis(since)) });
                continue;
            }
            let told = |from: &Seen<'_>, to: &Seen<'_>| {
                let trips = &from.vitals.filter(|_| lost.is_none())?.round_trips;
                trips.iter().find(|(peer, _)| *peer == to.member.id).map(|(_, micros)| *micros)
            };
            if let Some(micros) = told(one, other).or_else(|| told(other, one)) {
                links.push(Link { between, ms: Some(micros as f64 / 1e3), lost: None });
            }
        }
    }
    links
}

impl Query for TimelineRequest {
    type Response = TimelineResponse;
    type State = Option<Cursor>;

    fn is_stream(&self) -> bool {
        self.stream
    }

    fn step(&self, told: &mut Option<Cursor>, view: View<'_>) -> Step<TimelineResponse> {
        let (standing, story) = (Standing::of(view), &view.statistics.story);
        let now = millis(view.now.wall);
        let name = |member| story.former_name(member).unwrap_or_else(|| standing.name(member));
        let since = WallTime(self.since.saturating_mul(MILLISECOND));
        let excerpt = match told.replace(story.cursor()) {
            Some(told) => story.since(&told, name),
            None => story.excerpt(since, self.before, name),
        };
        let terms = excerpt.reigns.iter().map(|reign| Reign {
            term: reign.term.0,
            leader: name(reign.leader),
            from: millis(reign.from),
            to: reign.to.map_or(now, millis),
            why: reign.why.into(),
        });
        let events = excerpt.events.iter().map(|event| {
            let member = name(event.member);
            let (kind, text) = story.words(event, &member);
            let to = if event.lasts() { Some(now) } else { event.to.map(millis) };
            Event { time: millis(event.time), to, member, kind: kind.into(), text }
        });
        let first = story.reigns.iter().map(|reign| reign.from);
        let first = first.chain(story.events.iter().map(|event| event.time)).min();
        Ok(Some(TimelineResponse {
            member: view.replica.id().to_string(),
            from: first.map_or(now, millis),
            to: now,
            members: standing.members.iter().map(Seen::name).collect(),
            terms: terms.collect(),
            events: events.collect(),
            before: excerpt.before,
        }))
    }
}
