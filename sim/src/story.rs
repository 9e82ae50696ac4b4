//! The events of a run that a reader needs: calls, faults, restarts and terms. It is the source of the brief
//! trace (`--brief`), of the calls in a failure report, and of the timeline page.

use std::collections::BTreeMap;

use crate::describe::Time;

/// The timeline of a run. Times are virtual nanoseconds.
#[derive(Debug, Default)]
pub struct Story {
    /// All events, in order of time.
    pub(crate) moments: Vec<Moment>,
    /// The calls, by number.
    pub(crate) calls: BTreeMap<usize, Call>,
    /// For each member, when it took each role.
    pub(crate) roles: BTreeMap<usize, Vec<(u64, Role)>>,
}

#[derive(Debug)]
pub(crate) struct Moment {
    pub(crate) time: u64,
    pub(crate) kind: Kind,
    pub(crate) text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A fault hits a member, or ends.
    Fault(usize),
    /// The links between members change.
    Network,
    /// A member does something of its own accord.
    Member(usize),
    /// The call of this number begins, or gets a response.
    Call(usize),
    /// A phase of the run begins.
    Phase,
}

#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) seat: usize,
    pub(crate) started: u64,
    pub(crate) request: String,
    /// Each response and its time. A stream may have several.
    pub(crate) responses: Vec<(u64, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Down,
    Follower { term: u64 },
    Leader { term: u64 },
}

impl Story {
    pub(crate) fn note(&mut self, time: u64, kind: Kind, text: String) {
        self.moments.push(Moment { time, kind, text });
    }

    pub(crate) fn asked(&mut self, time: u64, call: usize, seat: usize, request: String) {
        self.note(time, Kind::Call(call), format!("call {call} to m{seat}: {request}"));
        self.calls.insert(call, Call { seat, started: time, request, responses: Vec::new() });
    }

    pub(crate) fn answered(&mut self, time: u64, call: usize, response: String) {
        self.note(time, Kind::Call(call), format!("call {call} returns: {response}"));
        if let Some(call) = self.calls.get_mut(&call) {
            call.responses.push((time, response));
        }
    }

    pub(crate) fn takes_role(&mut self, time: u64, seat: usize, role: Role) {
        let roles = self.roles.entry(seat).or_default();
        let before = roles.last().map(|(_, role)| *role);
        if before == Some(role) {
            return;
        }
        roles.push((time, role));
        let text = match (before, role) {
            (_, Role::Leader { term }) => format!("m{seat} becomes the leader of term {term}"),
            (Some(Role::Leader { .. }), Role::Follower { .. }) => format!("m{seat} steps down"),
            _ => return,
        };
        self.note(time, Kind::Member(seat), text);
    }

    /// The brief trace up to a time.
    pub fn lines(&self, until: u64) -> impl Iterator<Item = String> {
        let moments = self.moments.iter().take_while(move |moment| moment.time <= until);
        moments.map(|moment| format!("{:>14}  {}", Time(moment.time).to_string(), moment.text))
    }

    /// The calls that a text mentions as `call 57`.
    pub(crate) fn mentioned(&self, text: &str) -> BTreeMap<usize, &Call> {
        let numbers = text.split("call ").skip(1).filter_map(|rest| {
            rest.split(|letter: char| !letter.is_ascii_digit()).next()?.parse().ok()
        });
        numbers.filter_map(|number| Some((number, self.calls.get(&number)?))).collect()
    }
}

impl Call {
    /// The last response up to a time.
    pub(crate) fn response(&self, until: u64) -> Option<&(u64, String)> {
        self.responses.iter().rfind(|(time, _)| *time <= until)
    }

    /// The call in one line, as it stood at a time.
    pub(crate) fn summary(&self, number: usize, until: u64) -> String {
        let Self { seat, started, request, .. } = self;
        let end = self.response(until).map_or_else(
            || "no response".to_owned(),
            |(time, response)| format!("at {}: {response}", Time(*time)),
        );
        format!("call {number} to m{seat} at {}: {request} -> {end}", Time(*started))
    }
}
