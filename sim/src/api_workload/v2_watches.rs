//! One v2 watch: which events it must get, from the history or as they happen, and when it must end.

use bytes::BytesMut;
use quorra_core::store::v2::{Action, Event, Get, Path};
use serde_json::json;

use super::ledger::{Ledger, Sent};
use super::response::{Response, one_of};
use super::v2;
use crate::check::{Verdict, Violation, require};
use crate::host_workload::v2::parse;
use crate::model::v2::Model;

pub(super) struct V2Watch {
    pub(super) request: v2::Request,
    path: Path,
    is_recursive: bool,
    is_stream: bool,
    /// The first index that the watch may receive as a live event. `None` until the watch is accepted.
    from: Option<u64>,
    /// If the event history had a match: the index of that event, the only one that the watch receives.
    past: Option<u64>,
    received: usize,
}

impl V2Watch {
    pub(super) fn new(request: v2::Request) -> Self {
        let (Get { path, recursive, .. }, is_stream) = (request.get(), request.flag("stream"));
        let (from, past) = (None, None);
        Self { request, path, is_recursive: recursive, is_stream, from, past, received: 0 }
    }

    /// The watch's effective wait index, if the member is at `index` when the request arrives.
    fn first(&self, index: u64) -> u64 {
        self.request.text("waitIndex").parse().ok().filter(|it| *it > 0).unwrap_or(index + 1)
    }

    /// The member's v2 index when the request arrived, taken from `X-Etcd-Index` and checked against the
    /// model.
    fn arrival(response: &Response, ledger: &Ledger, sent: Sent) -> Result<u64, Violation> {
        let index = response.number("x-etcd-index");
        one_of(&index, ledger.since(sent).iter().map(|state| Some(state.v2.index())))?;
        Ok(index.unwrap_or(0))
    }

    pub(super) fn on_head(&mut self, response: &Response, ledger: &Ledger, sent: Sent) -> Verdict {
        if response.status != 200 {
            return Ok(());
        }
        let index = Self::arrival(response, ledger, sent)?;
        v2::check_headers(response, ledger, ledger.since(sent)[0].index)?;
        let first = self.first(index);
        require(first >= oldest(ledger, index), || {
            format!("a watch from {first} is accepted at index {index}")
        })?;
        let mut history = ledger.v2_events.range(first..).take_while(|(it, _)| **it <= index);
        self.past = history.find(|(_, (event, _))| self.finds(event)).map(|(index, _)| *index);
        self.from = Some(first.max(index + 1));
        Ok(())
    }

    /// Whether an event in the history matches this watch. As in etcd, hidden keys match too, and so does a
    /// deleted directory whose path is a string prefix of the watched key.
    fn finds(&self, event: &Event) -> bool {
        let (key, watched) = (event.node.path.as_bytes(), self.path.as_bytes());
        let is_deleted = matches!(event.action, Action::Delete | Action::Expire)
            && event.node.directory
            && watched.starts_with(key);
        let is_within = self.is_recursive && below(key, watched).is_some();
        !event.refresh && (key == watched || is_within || is_deleted)
    }

    /// How many times the watch receives a live event. etcd reports a watched key's own removal twice.
    fn hears(&self, event: &Event, before: &Model) -> usize {
        let (key, watched) = (event.node.path.as_bytes(), self.path.as_bytes());
        let is_removal =
            matches!(event.action, Action::Delete | Action::CompareAndDelete | Action::Expire);
        let is_visible = |rest: &[u8]| !rest.windows(2).any(|pair| pair == b"/_");
        let is_within = self.is_recursive && below(key, watched).is_some_and(is_visible);
        let get = Get { path: self.path.clone(), recursive: false, sorted: false };
        let is_removed = is_removal
            && (key == watched || below(watched, key).is_some() && before.get(&get).is_ok());
        usize::from(is_removed) + usize::from(!event.refresh && (key == watched || is_within))
    }

    /// The next event that it has not received.
    fn due<'a>(&self, ledger: &'a Ledger) -> Option<&'a Event> {
        if self.received > 0 && (self.past.is_some() || !self.is_stream) {
            return None;
        }
        if let Some(index) = self.past {
            return Some(&ledger.v2_events[&index].0);
        }
        let later = ledger.v2_events.range(self.from?..).map(|(_, it)| it);
        later
            .flat_map(|(event, before)| std::iter::repeat_n(event, self.hears(event, before)))
            .nth(self.received)
    }

    /// Takes the lines that are complete.
    pub(super) fn on_body(&mut self, body: &mut BytesMut, ledger: &Ledger) -> Verdict {
        while let Some(end) = body.iter().position(|byte| *byte == b'\n') {
            let line = parse(&body.split_to(end + 1))?;
            let due = self.due(ledger).ok_or_else(|| {
                Violation(format!("{:?} gets {line}, which no change explains", self.request))
            })?;
            self.request.check_event(line, due)?;
            self.received += 1;
        }
        Ok(())
    }

    pub(super) fn on_end(&self, response: &Response, ledger: &Ledger, sent: Sent) -> Verdict {
        if self.from.is_some() {
            let is_done = !self.is_stream && self.received == 1 && response.body.is_empty();
            return require(is_done, || format!("{:?} ends early", self.request));
        }
        let index = Self::arrival(response, ledger, sent)?;
        let (first, oldest) = (self.first(index), oldest(ledger, index));
        let cleared = json!({
            "errorCode": 401,
            "message": "The event in requested index is outdated and cleared",
            "cause": format!("the requested history has been cleared [{oldest}/{first}]"),
            "index": index,
        });
        let expected = (first < oldest).then_some((400, cleared));
        one_of(&Some((response.status, parse(&response.body)?)), [expected])
    }

    /// Checks that no event is outstanding. The member must be idle.
    pub(super) fn check_complete(&self, ledger: &Ledger) -> Verdict {
        let missed = self.due(ledger).map(|event| event.index);
        require(missed.is_none(), || format!("{:?} misses index {missed:?}", self.request))?;
        require(self.is_stream || self.received == 0, || {
            format!("{:?} does not end after its event", self.request)
        })
    }

    /// Whether the member's statistics count this watch. A watch that was answered from the history is not
    /// registered for live events, even if it is a stream.
    pub(super) fn is_registered(&self) -> bool {
        self.past.is_none()
    }
}

/// The oldest index in the event history of a member that is at `index`.
fn oldest(ledger: &Ledger, index: u64) -> u64 {
    index.saturating_sub(ledger.v2_history) + 1
}

/// The part of `key` below `directory`, including the leading slash.
fn below<'a>(key: &'a [u8], directory: &[u8]) -> Option<&'a [u8]> {
    let rest = if directory == b"/" { Some(key) } else { key.strip_prefix(directory) };
    rest.filter(|rest| rest.starts_with(b"/"))
}
