//! Clients that watch v2 keys, with consecutive long polls or with streams.
//!
//! The received events are compared with those that the committed log produces: they must be in order,
//! without duplicates, and without gaps from the wait index to the last one received. A client may only
//! receive an event if it had read permission at the event's index or later.
//!
//! "The history" is the window of recent events that a member keeps for watches with a past wait index.

use quorra_core::replica::{Read, Request};
use quorra_core::store::v2::auth::{Access, Caller, Claim};
use quorra_core::store::v2::{Action, Event, Path, Watch};
use quorra_net::host::Listener;

use super::listening::{Ear, Told};
use super::{Actor, HostWorld, v2};
use crate::callers::Callers;
use crate::check::{Verdict, Violation, require};
use crate::fleet::step::Traffic;
use crate::http::talk::{Call, field};
use crate::model::auth::Model;

/// One watch request and everything that it received.
#[derive(Clone, Debug)]
pub(super) struct Record {
    pub(super) watch: Watch,
    /// The caller, in worlds with v2 users.
    claim: Option<Claim>,
    /// The store's index when the watch was registered.
    registered: Option<u64>,
    heard: Vec<Event>,
    /// The store's index in the `EventIndexCleared` error, if the watch got one.
    cleared: Option<u64>,
    /// If permission was denied: the range of store indices within which the member decided that.
    refused: Option<(u64, u64)>,
}

#[derive(Debug)]
struct Line {
    ear: Ear,
    status: u16,
    seat: usize,
    /// The member's incarnation and v2 index when the latest request was sent.
    asked_at: Option<(u64, u64)>,
    record: Record,
}

/// A client that watches v2 keys.
#[derive(Debug, Default)]
pub(super) struct Watcher {
    line: Option<Box<Line>>,
    /// The watch that resumes after the last received event.
    resume: Option<Watch>,
    asked: u64,
}

impl Watcher {
    pub(super) fn ear(&mut self) -> Option<&mut Ear> {
        self.line.as_mut().map(|line| &mut line.ear)
    }
}

impl HostWorld {
    fn watcher(&mut self, actor: usize) -> &mut Watcher {
        match &mut self.actors[actor] {
            Actor::Watcher(watcher) => watcher,
            _ => unreachable!("actors keep their kind"),
        }
    }

    pub(super) fn on_watcher(&mut self, actor: usize) -> Verdict {
        if !self.fleet.troubled {
            return Ok(());
        }
        if self.watcher(actor).line.is_none() {
            let resumes = self.watcher(actor).resume.clone();
            let watch = resumes.filter(|_| self.fleet.chance.per_mille(700));
            let watch = watch.unwrap_or_else(|| self.draw_watch());
            let seat = self.fleet.chance.index(self.fleet.machines.len());
            let wire = self.call_up(actor, seat, Listener::Client);
            let line = Line {
                ear: Ear::new(wire),
                status: 0,
                seat,
                asked_at: None,
                record: Record::of(watch),
            };
            self.watcher(actor).line = Some(Box::new(line));
            self.watch(actor);
        } else if self.fleet.chance.per_mille(200) {
            self.end_watch(actor, true);
        }
        let next = self.fleet.now + self.fleet.chance.between(50_000_000, 2_000_000_000);
        self.wait(actor, next);
        self.listen(actor)
    }

    fn draw_watch(&mut self) -> Watch {
        let directory = self.fleet.chance.between(1, 3);
        let (path, recursive) = match self.fleet.chance.between(0, 3) {
            0 => ("/".to_owned(), true),
            1 => (format!("/dir{directory}/file01"), false),
            _ => (format!("/dir{directory}"), self.fleet.chance.per_mille(800)),
        };
        // Prefer a wait index near the oldest event that members still keep.
        let newest = self.fleet.machines.iter().map(|member| member.told.1).max().unwrap_or(0);
        let edge = (newest + self.fleet.chance.between(0, 4))
            .saturating_sub(self.fleet.swarm.knobs.v2_history_events as u64);
        let index = if edge > 0 { edge } else { self.fleet.chance.between(1, 60) };
        let wait_index = self.fleet.chance.per_mille(300).then_some(index);
        let stream = self.fleet.chance.per_mille(500);
        Watch { path: Path::clean(path.as_bytes()), recursive, stream, wait_index }
    }

    /// The current incarnation and v2 index of the member that the watcher is connected to.
    fn watched_member(&mut self, actor: usize) -> Option<(u64, u64)> {
        let seat = self.watcher(actor).line.as_ref()?.seat;
        let member = &self.fleet.machines[seat];
        Some((member.incarnation, member.replica()?.state().v2().index()))
    }

    fn watch(&mut self, actor: usize) {
        let asked_at = self.watched_member(actor);
        let reader = self.callers.as_mut().map(Callers::reader);
        let watcher = self.watcher(actor);
        let token = watcher.asked;
        watcher.asked += 1;
        if let Some(line) = &mut watcher.line {
            let watch = line.record.watch.clone();
            let (slash, recursive) = (watch.path.is_root(), watch.recursive);
            let (caller, authorization) = reader.unzip();
            line.record.claim = caller.map(|caller| Claim { caller, slash, recursive });
            let request = Request::Read(Read::V2Watch(watch));
            let call = Call { authorization, ..v2::call(&request) };
            line.asked_at = asked_at;
            line.ear.ask(token, &call);
        }
    }

    pub(super) fn on_told(&mut self, actor: usize, told: Told) -> Verdict {
        let Some(line) = &mut self.watcher(actor).line else { return Ok(()) };
        match told {
            Told::Head(status, fields) => {
                line.status = status;
                let index = field(&fields, "x-etcd-index").and_then(|text| text.parse().ok());
                line.record.registered = index.filter(|_| status == 200);
            }
            Told::Line(text) => return self.on_event_line(actor, &text),
            Told::End(_) => {
                let next =
                    Watch { wait_index: line.record.next_index(), ..line.record.watch.clone() };
                let heard = std::mem::replace(&mut line.record, Record::of(next));
                self.watched.push(heard);
                if self.fleet.troubled {
                    self.watch(actor);
                }
            }
            Told::Over => self.end_watch(actor, false),
        }
        Ok(())
    }

    /// One line of a watch's body.
    fn on_event_line(&mut self, actor: usize, text: &[u8]) -> Verdict {
        let (now, told_at) = (self.fleet.now, self.watched_member(actor));
        let Some(line) = &mut self.watcher(actor).line else { return Ok(()) };
        let value = v2::parse(text)?;
        if line.status != 200 {
            let code = value["errorCode"].as_u64();
            require(matches!(code, Some(110 | 300 | 401)), || {
                format!("a watch is refused: {value}")
            })?;
            if code == Some(110) {
                let of_one_start =
                    line.asked_at.zip(told_at).filter(|(asked, told)| asked.0 == told.0);
                line.record.refused =
                    Some(of_one_start.map_or((0, u64::MAX), |(asked, told)| (asked.1, told.1)));
            }
            if code == Some(401) {
                line.record.cleared = value["index"].as_u64();
                line.record.registered = line.record.cleared;
            }
            return Ok(());
        }
        let event = v2::event(&value)?;
        let index = event.node.modified_index;
        let key = String::from_utf8_lossy(event.node.path.as_bytes()).into_owned();
        line.record.heard.push(event);
        self.fleet.trace.record(now, &Traffic::Heard { client: actor, index, key: &key });
        Ok(())
    }

    /// Ends the watcher's connection, keeps its record for the final check, and notes where to resume.
    pub(super) fn end_watch(&mut self, actor: usize, leaves: bool) {
        let Some(line) = self.watcher(actor).line.take() else { return };
        match leaves {
            true => drop(self.disconnect(line.ear.wire)),
            false => self.fleet.wires.close(line.ear.wire, 0),
        }
        let wait_index = line.record.next_index();
        self.watcher(actor).resume = Some(Watch { wait_index, ..line.record.watch.clone() });
        self.watched.push(line.record);
    }

    /// Finds a long poll that is still open on a running member although a matching event has occurred.
    pub(super) fn unanswered_poll(&self, events: &[Event]) -> Option<&Watch> {
        let watchers = self.actors.iter().filter_map(|actor| match actor {
            Actor::Watcher(Watcher { line: Some(line), .. }) => Some(line),
            _ => None,
        });
        let mut served = watchers.filter(|line| self.is_served(line.ear.wire));
        served.find_map(|line| line.record.is_unanswered(events).then_some(&line.record.watch))
    }
}

impl Record {
    fn of(watch: Watch) -> Self {
        let (claim, registered, cleared) = (None, None, None);
        Self { watch, claim, registered, heard: Vec::new(), cleared, refused: None }
    }

    /// Whether the caller could read the watched path at `index` or later.
    ///
    /// A watch that began while authentication was disabled never had its password checked, so it may
    /// also receive what the guest role may read.
    fn may_read_since(&self, index: u64, rules: &[(u64, Model)]) -> bool {
        let place = |index| rules.partition_point(|(since, _)| *since <= index).saturating_sub(1);
        let began = self.registered.and_then(|index| rules.get(place(index)));
        let unasked = began.is_some_and(|(_, rules)| !rules.is_enabled());
        let guest = self.claim.clone().map(|claim| Claim { caller: Caller::Guest, ..claim });
        let path = self.watch.path.as_bytes();
        rules[place(index)..].iter().any(|(_, rules)| {
            rules.permits(self.claim.as_ref(), path, Access::Read)
                || unasked && rules.permits(guest.as_ref(), path, Access::Read)
        })
    }

    /// Whether this is a long poll that should have received an event by now.
    ///
    /// Two kinds of watch are exempt. A stream delivers nothing more once it has served an event from the
    /// history. In runs with v2 users, any watch may go silent because its user has lost permission.
    fn is_unanswered(&self, events: &[Event]) -> bool {
        let waits = !self.watch.stream && self.heard.is_empty() && self.claim.is_none();
        let Some(registered) = self.registered.filter(|_| waits && self.cleared.is_none()) else {
            return false;
        };
        let next = self.watch.wait_index.unwrap_or(registered + 1);
        events.iter().any(|event| event.index >= next && self.surely_hears(event))
    }

    /// The wait index to resume from, if there is one.
    fn next_index(&self) -> Option<u64> {
        if self.cleared.is_some() {
            return None;
        }
        let last = self.heard.last().map(|event| event.node.modified_index + 1);
        last.or(self.watch.wait_index).or_else(|| self.registered.map(|index| index + 1))
    }

    /// Compares the received events with `events`, the complete ordered history. Members keep the last
    /// `window` events for watches with a wait index.
    ///
    /// # Errors
    /// If an event is wrong, duplicated, out of order or missing, or if `EventIndexCleared` was wrongly
    /// returned or withheld.
    pub(super) fn check(&self, events: &[Event], window: u64) -> Verdict {
        let Some(registered) = self.registered else { return Ok(()) };
        let told = self.cleared.unwrap_or(registered);
        let is_outside = self.watch.wait_index.is_some_and(|index| index + window <= told);
        require(self.cleared.is_some() == is_outside, || {
            format!("{:?} at index {told} is told of what is gone: {:?}", self.watch, self.cleared)
        })?;
        if self.cleared.is_some() {
            return Ok(());
        }
        let mut next = self.watch.wait_index.unwrap_or(registered + 1);
        let mut last = 0;
        require(self.watch.stream || self.heard.len() <= 1, || {
            format!("a long poll of {:?} hears {} events", self.watch, self.heard.len())
        })?;
        for heard in &self.heard {
            let index = heard.node.modified_index;
            let again = index + 1 == next && index == last && self.hears_twice(heard);
            require(index >= next || again, || {
                format!("{:?} hears {index} after {next}", self.watch)
            })?;
            last = index;
            let missed = events
                .iter()
                .find(|event| (next..index).contains(&event.index) && self.surely_hears(event));
            require(missed.is_none(), || format!("{:?} misses {missed:?}", self.watch))?;
            let made = events.iter().find(|event| event.index == index);
            let same = made.is_some_and(|made| {
                (made.action, &made.node, &made.previous)
                    == (heard.action, &heard.node, &heard.previous)
            });
            require(same, || format!("{:?} hears {heard:?}, which was {made:?}", self.watch))?;
            require(self.may_hear(heard), || format!("{:?} hears {heard:?}", self.watch))?;
            next = next.max(index + 1);
        }
        Ok(())
    }

    /// Whether the watch must receive this event.
    ///
    /// As in etcd, two kinds of event are not guaranteed. Events of hidden keys (whose names start with `_`)
    /// are delivered only from the history. The removal of an ancestor directory is delivered only if the
    /// watched key existed.
    fn surely_hears(&self, event: &Event) -> bool {
        let (path, own) = (&event.node.path, &self.watch.path);
        let shown = below(path, own).is_some_and(|rest| {
            !rest.split(|byte| *byte == b'/').any(|name| name.starts_with(b"_"))
        });
        path == own || self.watch.recursive && shown
    }

    /// etcd sends a stream the deletion or expiry of the watched key twice.
    fn hears_twice(&self, event: &Event) -> bool {
        let ends =
            matches!(event.action, Action::Delete | Action::CompareAndDelete | Action::Expire);
        self.watch.stream && ends && event.node.path == self.watch.path
    }

    /// Whether the watch may receive this event: it is for the watched key, for a descendant if the
    /// watch is recursive, or removes an ancestor directory.
    fn may_hear(&self, event: &Event) -> bool {
        let (path, own) = (&event.node.path, &self.watch.path);
        let ends = matches!(event.action, Action::Delete | Action::Expire);
        path == own
            || self.watch.recursive && below(path, own).is_some()
            || ends && event.node.directory && below(own, path).is_some()
    }
}

/// The part of `path` relative to `ancestor`, if it lies below it.
fn below<'a>(path: &'a Path, ancestor: &Path) -> Option<&'a [u8]> {
    if ancestor.is_root() {
        return path.as_bytes().strip_prefix(b"/");
    }
    path.as_bytes().strip_prefix(ancestor.as_bytes())?.strip_prefix(b"/")
}

/// Checks the events that all v2 watches received.
///
/// # Errors
/// At the first watch with a wrong result.
pub(super) fn check(records: &[Record], events: &[Event], window: u64) -> Result<(), Violation> {
    records.iter().try_for_each(|record| record.check(events, window))
}

/// Checks that v2 watches respect read permissions. Delivery can be delayed, so an event is allowed if the
/// caller had permission at the event's index or at any later one.
///
/// # Errors
/// If a caller received an event without permission, or was denied despite having permission.
pub(super) fn check_permissions(records: &[Record], rules: &[(u64, Model)]) -> Verdict {
    for record in records {
        let (claim, path) = (record.claim.as_ref(), record.watch.path.as_bytes());
        let is_closed = |rules: &Model| !rules.permits(claim, path, Access::Read);
        if let Some((asked, told)) = record.refused {
            let first = rules.partition_point(|(since, _)| *since < asked).saturating_sub(1);
            let mut meanwhile = rules[first..].iter().take_while(|(since, _)| *since <= told);
            require(meanwhile.any(|(_, rules)| is_closed(rules)), || {
                format!("{:?} of {claim:?} is refused at {asked}..={told}, wrongly", record.watch)
            })?;
        }
        for heard in &record.heard {
            require(record.may_read_since(heard.node.modified_index, rules), || {
                format!("{:?} of {:?} hears {heard:?}", record.watch, record.claim)
            })?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorra_core::store::v2::NodeView;
    use quorra_core::store::v2::auth::{Change, PasswordHash};

    fn event(index: u64, key: &str) -> Event {
        let node = NodeView {
            path: Path::clean(key.as_bytes()),
            value: None,
            directory: false,
            expiration: None,
            nodes: Vec::new(),
            modified_index: index,
            created_index: index,
        };
        let (previous, at) = (None, None);
        Event { action: Action::Set, node, previous, index, at, created: false, refresh: false }
    }

    fn record(heard: &[(u64, &str)]) -> Record {
        let path = Path::clean(b"/a");
        let watch = Watch { path, recursive: true, stream: true, wait_index: None };
        let heard = heard.iter().map(|(index, key)| event(*index, key)).collect();
        Record { registered: Some(3), heard, ..Record::of(watch) }
    }

    #[test]
    fn gaps_doubles_and_strangers_are_caught() {
        let events: Vec<Event> =
            [(3, "/a/x"), (4, "/a/x"), (5, "/b"), (6, "/a/_h"), (7, "/a/y"), (8, "/a/z")]
                .map(|(index, key)| event(index, key))
                .into();
        let check = |heard: &[(u64, &str)]| record(heard).check(&events, 1_000).is_ok();
        assert!(check(&[(4, "/a/x"), (7, "/a/y")]) && check(&[]));
        assert!(!check(&[(7, "/a/y")]), "a gap");
        assert!(!check(&[(4, "/a/x"), (4, "/a/x")]), "a double");
        assert!(!check(&[(3, "/a/x")]), "from before the watch");
        assert!(!check(&[(4, "/a/q")]), "another key");
        assert!(!check(&[(4, "/a/x"), (5, "/b")]), "a stranger");
    }

    #[test]
    fn whoever_hears_what_he_may_not_read_is_caught() {
        let root = Claim { caller: Caller::User("root".into()), slash: false, recursive: false };
        let mut closed = Model::default();
        for change in [
            Change::PutUser {
                name: "root".to_owned(),
                hash: Some(PasswordHash("x".to_owned())),
                has_list: false,
            },
            Change::Enable,
            Change::DeleteRole("guest".to_owned()),
        ] {
            closed.apply(Some(&root), &change).1.expect("a change that can be made");
        }
        let rules = [(0, Model::default()), (5, closed)];
        let check = |heard: &[(u64, &str)]| check_permissions(&[record(heard)], &rules).is_ok();
        assert!(check(&[(4, "/a/x")]), "a guest could read it then");
        assert!(!check(&[(4, "/a/x"), (6, "/a/x")]));
        let refused = |at| [Record { refused: Some(at), ..record(&[]) }];
        assert!(
            check_permissions(&refused((3, 5)), &rules).is_ok(),
            "a guest could not read it at 5"
        );
        assert!(
            check_permissions(&refused((3, 4)), &rules).is_err(),
            "everybody could read it then"
        );
    }

    /// Bob's watch begins before authentication is enabled, so he is never authenticated. The check
    /// must allow what the guest role may read, even if its own roles do not.
    #[test]
    fn a_watch_from_before_authentication_receives_what_guests_may_read() {
        let hash = Some(PasswordHash("x".to_owned()));
        let mut open = Model::default();
        let root = Change::PutUser { name: "root".to_owned(), hash, has_list: false };
        for change in [root, Change::Enable] {
            open.apply(None, &change).1.expect("a change that can be made");
        }
        let rules = [(0, Model::default()), (5, open)];
        let check = |registered| {
            let caller = Caller::User("bob".into());
            let claim = Some(Claim { caller, slash: false, recursive: true });
            let record = Record { claim, registered: Some(registered), ..record(&[(6, "/a/x")]) };
            check_permissions(&[record], &rules).is_ok()
        };
        assert!(check(4));
        assert!(!check(5), "he said who he is, and has no role");
    }

    #[test]
    fn what_is_gone_is_told_and_only_that() {
        for (wait_index, cleared, fine) in [
            (4, None, true),
            (3, None, false),
            (3, Some(13), true),
            (4, Some(13), false),
            (4, Some(14), true),
        ] {
            let mut record = record(&[]);
            record.watch.wait_index = Some(wait_index);
            (record.registered, record.cleared) = (Some(13), cleared);
            assert_eq!(record.check(&[], 10).is_ok(), fine, "{wait_index} {cleared:?}");
        }
    }
}
