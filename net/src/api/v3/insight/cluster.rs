//! The calls about members: how they are, in a sentence and in figures; who led when; and the figures of
//! the last quarter of an hour.

use quorra_core::time::WallTime;
use serde_json::{Value, json};

use super::standing::{Role, Seen, Standing, campaigns};
use crate::api::View;
use crate::options::Ui;
use crate::statistics::{Event, Figure, PLOTS};

const MILLISECOND: i64 = 1_000_000;

fn millis(time: WallTime) -> i64 {
    time.0 / MILLISECOND
}

/// `overview`
pub(super) fn overview(view: View<'_>) -> Value {
    let standing = Standing::of(view);
    let status = view.replica.status();
    let (level, verdict, then) = verdict(&standing, view);
    json!({
        "answers": standing.name(status.member),
        "ui": match view.options.ui { Ui::Edit => "edit", Ui::Read | Ui::Off => "read" },
        "level": level,
        "verdict": verdict,
        "then": then,
        "term": status.term.0,
        "leader": standing.leader.map(|leader| standing.name(leader)),
        "revision": view.replica.header().revision,
        "members": Value::from_iter(standing.members.iter().map(|seen| member(&standing, seen))),
        "links": links(&standing, view),
    })
}

/// How the cluster is, what that means, and a word for the one who has to hurry.
pub(super) fn verdict(standing: &Standing<'_>, view: View<'_>) -> (&'static str, String, String) {
    let (voters, answering) = (standing.voters(), standing.answering());
    let members = if voters == 1 { "member" } else { "members" };
    let needed = standing.needed();
    let Some(leader) = standing.leader.filter(|_| answering >= needed) else {
        let what = match answering < needed {
            true if standing.leader.is_some() => {
                format!(
                    "No majority: {answering} of {voters} {members} answers, {needed} are needed."
                )
            }
            true => format!(
                "No leader: {answering} of {voters} {members} answers, {needed} are needed."
            ),
            false if campaigns(view) => "No leader: an election is under way.".to_owned(),
            false => "No leader yet.".to_owned(),
        };
        let then =
            "Writes wait, and so do reads that must be current. You see what this member knows.";
        return ("bad", what, then.to_owned());
    };
    let since = standing.led_since().unwrap_or(view.statistics.leader_since.0);
    let led = span(view.now.wall.0.saturating_sub(since));
    let led = format!("{} has led for {led}.", standing.name(leader));
    if view.replica.state().alarms().iter().next().is_some() {
        let more = standing.margin();
        let what = format!(
            "Writes are refused: {answering} of {voters} {members}, survives the loss of {more}."
        );
        return ("bad", what, format!("An alarm is raised. {led}"));
    }
    if answering < voters {
        let what = match standing.margin() {
            0 => format!("Working without reserve: {answering} of {voters} {members}."),
            more => format!(
                "Working: {answering} of {voters} {members}, survives the loss of {more} more."
            ),
        };
        return ("warn", what, led);
    }
    let what = match standing.margin() {
        0 => format!("Healthy: {answering} of {voters} {members}, survives the loss of none."),
        more => format!("Healthy: {answering} of {voters} {members}, survives the loss of {more}."),
    };
    let then = match standing.needed() {
        1 => led,
        needed => format!("{led} Every write is on at least {needed} disks before it is answered."),
    };
    ("good", what, then)
}

/// A length of time by its largest unit.
pub(super) fn span(nanos: i64) -> String {
    let seconds = nanos.max(0) / 1_000_000_000;
    let told = |count: i64, unit: &str| match count {
        1 => format!("1 {unit}"),
        _ => format!("{count} {unit}s"),
    };
    match seconds {
        0..100 => told(seconds, "second"),
        100..5_400 => told(seconds / 60, "minute"),
        5_400..129_600 => told(seconds / 3_600, "hour"),
        _ => told(seconds / 86_400, "day"),
    }
}

fn member(standing: &Standing<'_>, seen: &Seen<'_>) -> Value {
    let (role, since) = match seen.role {
        Role::Leads => ("leads", None),
        Role::Follows => ("follows", None),
        Role::Learns => ("learns", None),
        Role::Asks => ("asks", None),
        Role::Silent(since) => ("silent", Some(millis(since))),
    };
    let mut told = json!({ "id": seen.member.id.to_string(), "name": seen.name(), "role": role });
    told["urls"] = seen.member.client_urls.clone().into();
    if let Some(since) = since {
        told["since"] = since.into();
    }
    let Some(vitals) = seen.vitals else { return told };
    told["behind"] = seen.behind.into();
    told["late"] = standing.late(seen).into();
    told["sync"] = (vitals.sync_micros as f64 / 1e3).into();
    told["size"] = vitals.state_bytes.into();
    if vitals.quota_bytes > 0 {
        told["disk"] = (vitals.state_bytes as f64 * 100.0 / vitals.quota_bytes as f64).into();
    }
    told["clients"] = vitals.clients.into();
    told["watchers"] = vitals.watchers.into();
    told["version"] = (&*vitals.version).into();
    if seen.role == Role::Learns {
        let applied = vitals.applied.0 as f64;
        told["has"] = (applied / (applied + seen.behind as f64).max(1.0)).into();
    }
    told
}

/// The ways between members: this one's, and what the others tell of theirs.
fn links(standing: &Standing<'_>, view: View<'_>) -> Value {
    let me = view.replica.status().member;
    let mut links = Vec::new();
    for (place, one) in standing.members.iter().enumerate() {
        for other in &standing.members[place + 1..] {
            let between = [one.name(), other.name()];
            let lost = [one, other].into_iter().find_map(|seen| match seen.role {
                Role::Silent(since) => Some(millis(since)),
                _ => None,
            });
            let is_own = one.member.id == me || other.member.id == me;
            if let Some(lost) = lost.filter(|_| is_own) {
                links.push(json!({ "between": between, "lost": lost }));
            }
            let told = |from: &Seen<'_>, to: &Seen<'_>| {
                let trips = &from.vitals.filter(|_| lost.is_none())?.round_trips;
                trips.iter().find(|(peer, _)| *peer == to.member.id).map(|(_, micros)| *micros)
            };
            if let Some(micros) = told(one, other).or_else(|| told(other, one)) {
                links.push(json!({ "between": between, "ms": micros as f64 / 1e3 }));
            }
        }
    }
    links.into()
}

/// `timeline`: the newest of what has happened from `since` on, in milliseconds.
pub(super) fn timeline(since: i64, before: u64, view: View<'_>) -> Value {
    let standing = Standing::of(view);
    let story = &view.statistics.story;
    let now = millis(view.now.wall);
    let since = WallTime(since.saturating_mul(MILLISECOND));
    let excerpt = story.excerpt(since, before, |member| standing.name(member));
    let terms = excerpt.reigns.iter().map(|reign| {
        json!({
            "term": reign.term.0,
            "leader": standing.name(reign.leader),
            "from": millis(reign.from),
            "to": reign.to.map_or(now, millis),
            "why": reign.why,
        })
    });
    let events = excerpt.events.iter().map(|event| {
        let Event { time, to, member, .. } = event;
        let name = standing.name(*member);
        let (kind, text) = event.words(&name);
        let mut told = json!({ "time": millis(*time), "member": name, "kind": kind, "text": text });
        if kind == "away" {
            told["to"] = to.map_or(now, millis).into();
        }
        told
    });
    let first = story.reigns.iter().map(|reign| reign.from);
    let first = first.chain(story.events.iter().map(|event| event.time)).min();
    json!({
        "from": first.map_or(now, millis),
        "to": now,
        "before": excerpt.before,
        "members": Value::from_iter(standing.members.iter().map(Seen::name)),
        "terms": Value::from_iter(terms),
        "events": Value::from_iter(events),
    })
}

/// `series`, from `ago` milliseconds ago on, without the last `before` of them.
pub(super) fn series(view: View<'_>, ago: i64, before: i64) -> Value {
    let window = view.statistics.series.window(ago, before);
    let plots = PLOTS.map(|plot| {
        let mut told = json!({ "name": plot.name, "unit": plot.unit, "digits": plot.digits });
        let lines = plot.lines.iter().map(|(label, figure)| {
            Value::from_iter([
                ("label", Value::from(*label)),
                ("values", window.values(*figure).collect()),
            ])
        });
        told["lines"] = lines.collect();
        if let Some(quota) = view.options.quota_bytes.filter(|_| plot.lines[0].1 == Figure::Size) {
            told["top"] = (quota as f64 / 1e6).into();
        }
        told
    });
    Value::from_iter([
        ("interval", Value::from(window.interval)),
        ("series", Value::from_iter(plots)),
    ])
}
