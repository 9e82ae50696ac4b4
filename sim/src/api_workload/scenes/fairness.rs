//! Scripted scenarios in which some calls are stuck, and others must not wait for them.

use quorra_net::proto::{self, RangeRequest, RequestOpKind as Op};

use super::{grant, put, range, read, txn, write};
use crate::api_workload::activity::{Activity, Client};
use crate::api_workload::checker::is_refused_for_load;
use crate::api_workload::session::Session;
use crate::api_workload::{MILLISECOND, SECOND, admin, v2, v3};
use crate::check::{Rule, Verdict};
use crate::http::habits::Habits;
use crate::http::protocol::Talk;

/// The most large responses of one class that may be in progress on a connection.
const LARGE_RESPONSES_MAX: usize = 1_024;
/// The most large responses that may be sent concurrently.
const LARGE_SENT_MAX: usize = 64;
/// The most logins that may wait for their password check.
const LOGINS_MAX: usize = 256;

/// A request class. Each has its own limits on an HTTP/2 connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    List,
    Get,
    Transaction,
    Other,
}

impl Session<'_> {
    /// Changes v2 keys while a list of all of them waits for its reader.
    pub(super) fn list_slowly(&mut self) -> Verdict {
        // These large values come first in the list, and fill the connection's buffer, so the list pauses.
        for letter in ["a", "b", "c", "d"] {
            self.send_v2(v2::Request::new("POST", "/0", "value", &letter.repeat(40_000)));
        }
        self.settle()?;
        let end = self.now() + SECOND / 2;
        self.server.connections.iter_mut().for_each(|it| it.stalled_until = end);
        self.send_v2(v2::Request::new("GET", "/", "recursive", "true"));
        while self.now() < end {
            self.interfere_until(self.now() + SECOND / 20)?;
            self.act(Activity::V2);
        }
        Ok(())
    }

    /// A client reads none of its large responses. Its small calls must still be answered, except those of a
    /// class that has reached `LARGE_RESPONSES_MAX`.
    pub(super) fn leave_unread(&mut self) -> Verdict {
        for key in ["u1", "u2"] {
            self.send_v3_as(Client::default(), write(put(key, 33_000)));
        }
        self.settle()?;
        let grpc = self.connect_again(Habits::withholding(), Client::default());
        let json = Client { prefers_json: true, ..grpc };
        let (class, client, limit) = self.world.chance.pick(&[
            (Class::List, grpc, 0),
            (Class::List, grpc, 17),
            (Class::List, json, 0),
            (Class::Get, grpc, 16),
            (Class::Transaction, grpc, 0),
            (Class::Transaction, json, 0),
        ]);
        let (mut unread, full) = (Vec::new(), self.world.chance.per_mille(600).then_some(class));
        for left in (0..3 + full.map_or(LARGE_SENT_MAX, |_| LARGE_RESPONSES_MAX)).rev() {
            let list = RangeRequest { limit, serializable: true, ..range("u", "v") };
            let list =
                if class == Class::Transaction { txn([Op::Range(list)]) } else { read(list) };
            unread.extend(self.send_v3_as(client, list));
            // The member begins requests that arrive together even beyond the limit, so send the last ones
            // one at a time.
            if left < 32 || left % 32 == 0 {
                self.wait(5 * MILLISECOND)?;
            }
        }
        self.wait(50 * MILLISECOND)?;
        let calls = &self.world.checker.calls;
        let begun = unread.iter().filter(|it| calls[it].response.status != 0).count();
        let sending = unread.iter().filter(|it| !calls[it].response.body.is_empty()).count();
        Rule::Bounded.require(begun <= LARGE_RESPONSES_MAX && sending <= LARGE_SENT_MAX, || {
            format!("m0 holds {begun} large responses for one connection, and sends {sending}")
        })?;

        self.call_beside(full, grpc)?;
        self.call_beside(full, json)?;
        // Free most slots by canceling their calls, and the rest by reading the responses.
        let kept = self.world.chance.pick(&[4, 4, LARGE_SENT_MAX + 3]);
        unread[..unread.len() - kept].iter().for_each(|token| self.cancel_call(*token));
        if let Talk::Http2(talk) = &mut self.server.connections[grpc.connection].talk {
            talk.open_windows();
        }
        Ok(())
    }

    fn call_beside(&mut self, full: Option<Class>, client: Client) -> Verdict {
        let none = || range("t", "u");
        let few = if client.prefers_json { Class::List } else { Class::Get };
        let time_to_live = proto::LeaseTimeToLiveRequest { id: 77, keys: false };
        let v3 = [
            (Class::List, read(none())),
            (Class::List, v3::Request::RangeStream(none())),
            (Class::Get, read(range("t", ""))),
            (Class::Get, v3::Request::TimeToLive(time_to_live)),
            (few, read(RangeRequest { limit: 16, ..none() })),
            (few, read(RangeRequest { count_only: true, ..range("u", "v") })),
            (Class::Transaction, txn([Op::Range(none())])),
            (
                if client.prefers_json { Class::Other } else { Class::Get },
                txn([Op::Range(range("t", ""))]),
            ),
            (Class::Other, txn([Op::Put(put("s", 1))])),
            (Class::Other, write(put("s", 1))),
            (Class::Other, grant(0, 1)),
            (Class::Other, v3::Request::Admin(admin::Request::Status)),
        ];
        let v2 = [
            (Class::List, v2::Request::new("GET", "/none", "recursive", "true")),
            (Class::Get, v2::Request::new("GET", "/none", "quorum", "true")),
            (Class::Other, v2::Request::new("PUT", "/small", "value", "a")),
        ];
        let mut tokens = Vec::new();
        for (_, request) in v3.into_iter().filter(|(class, _)| Some(*class) != full) {
            tokens.extend(self.send_v3_as(client, request));
        }
        for (_, request) in v2.into_iter().filter(|(class, _)| Some(*class) != full) {
            tokens.extend(self.send_v2_on(client.connection, request));
        }
        self.await_calls(&tokens, "answer small calls beside unread responses")
    }

    /// One connection guesses passwords. Logins on other connections, even for the same user, must not
    /// queue behind all the guesses.
    pub(super) fn guess_passwords(&mut self) -> Verdict {
        if !self.is_enabled() {
            return Ok(());
        }
        self.world.checker.is_overloaded = true;
        let login = |name: &str, password: String| {
            let login = proto::AuthenticateRequest { name: name.into(), password };
            v3::Request::Admin(admin::Request::LogIn(login))
        };
        let (mut guesses, now) = (Vec::new(), self.now());
        for number in 0..LOGINS_MAX + 60 {
            guesses.extend(
                self.send_v3_as(Client::default(), login("root", format!("{now}-{number}"))),
            );
        }
        self.wait(20 * MILLISECOND)?;
        let mut others = Vec::new();
        for (connection, name) in [(2, "root"), (3, "nobody")] {
            let client = Client { connection, token: None, prefers_json: true };
            others.extend(self.send_v3_as(client, login(name, format!("{now}"))));
        }
        let sent = self.now();
        self.settle()?;
        for (token, (time, call)) in others.iter().filter_map(|it| Some((it, self.finished(*it)?)))
        {
            let is_served = time - sent < 100 * MILLISECOND && !is_refused_for_load(&call.response);
            Rule::Fair.require_at(*time, is_served, || {
                format!("the login of call {token} waits behind guessed passwords at m0")
            })?;
        }
        let finished = guesses.iter().filter_map(|token| self.finished(*token));
        let checked = finished.filter(|(_, call)| !is_refused_for_load(&call.response)).count();
        Rule::Bounded.require((LOGINS_MAX - others.len()..guesses.len()).contains(&checked), || {
            format!("m0 checks {checked} of {} passwords that arrive at once", guesses.len())
        })
    }
}
