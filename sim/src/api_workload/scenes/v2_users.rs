//! A scripted scenario with v2 authentication, in which only v2's root may change v3 auth and client limits,
//! or get the v2 keys in a snapshot.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorra_core::store::v3::auth::Refusal;
use quorra_net::proto::AuthRoleAddRequest;
use quorra_net::proto::admin::LimitDeleteRequest;
use serde_json::{Value, json};

use crate::api_workload::response::{Response, one_of, owned};
use crate::api_workload::session::Session;
use crate::api_workload::validation::failure;
use crate::api_workload::{admin, snapshots, v2, v3};
use crate::check::{Rule, Under, Verdict, Violation};
use crate::http::talk::Call;

const ROOT: Option<&str> = Some("root:first");
const JOE: Option<&str> = Some("joe:second");
const GUESSER: Option<&str> = Some("root:second");

impl Session<'_> {
    pub(super) fn use_v2_users(&mut self) -> Verdict {
        self.cancel_watches()?;
        self.send_v2(v2::Request::new("PUT", "/secret", "value", "a"));
        self.settle()?;
        let lists = |pattern| json!({"kv": {"read": [pattern], "write": [pattern]}});
        let role = |name, pattern| json!({"role": name, "permissions": lists(pattern)});
        let [root, guest, own] = [role("root", "/*"), role("guest", "/*"), role("own", "/joe*")];
        let joe = json!({"user": "joe", "password": "second", "roles": ["own"]});
        for (method, path, body, status) in [
            ("PUT", "enable", Value::Null, 409),
            ("PUT", "users/root", json!({"user": "root", "password": "first"}), 201),
            ("PUT", "roles/own", own.clone(), 201),
            ("PUT", "roles/root", root.clone(), 403),
            ("PUT", "users/joe", joe, 200),
            ("PUT", "enable", Value::Null, 200),
        ] {
            self.administer_v2(None, (method, path, &body), status, None)?;
        }
        let users =
            [json!({"user": "joe", "roles": [own]}), json!({"user": "root", "roles": [root]})];
        for (path, shown) in [
            ("users", json!({"users": users})),
            ("users/joe", users[0].clone()),
            ("roles", json!({"roles": [guest, own, root]})),
            ("roles/own", own),
        ] {
            let other = self.world.chance.pick(&[None, JOE, GUESSER]);
            self.administer_v2(other, ("GET", path, &Value::Null), 401, None)?;
            self.administer_v2(ROOT, ("GET", path, &Value::Null), 200, Some(shown))?;
        }
        self.use_v3_as_v2_users().under(Rule::Permission)?;
        for (user, path, status) in [
            (JOE, "enable", 401),
            (ROOT, "users/root", 403),
            (ROOT, "roles/root", 403),
            (ROOT, "enable", 200),
            (None, "users/root", 200),
            (None, "users/joe", 200),
            (None, "roles/own", 200),
        ] {
            self.administer_v2(user, ("DELETE", path, &Value::Null), status, None)?;
        }
        Ok(())
    }

    fn use_v3_as_v2_users(&mut self) -> Verdict {
        let name = format!("of v2 at {}", self.now());
        for request in [
            admin::Request::AddRole(AuthRoleAddRequest { name: name.clone() }),
            admin::Request::DeleteLimit(LimitDeleteRequest { identity: name }),
        ] {
            let call = v3::Request::Admin(request).call(None);
            for (user, refusal) in [
                (None, Some(Refusal::Nameless)),
                (JOE, Some(Refusal::NotPermitted)),
                (GUESSER, Some(Refusal::WrongPassword)),
                (ROOT, None),
            ] {
                let error = self.call_as(user, call.clone())?.error();
                one_of(&error, [refusal.map(failure).map(owned)])?;
            }
        }
        let download = v3::Request::Snapshot.call(None);
        let error = self.call_as(GUESSER, download.clone())?.error();
        one_of(&error, [Some(owned(failure(Refusal::WrongPassword)))])?;
        for user in [self.world.chance.pick(&[None, JOE]), ROOT] {
            let sent = self.world.checker.ledger.sent_now();
            let response = self.call_as(user, download.clone())?;
            let (ledger, knobs) = (&self.world.checker.ledger, &self.world.swarm.knobs);
            snapshots::check(&response, (ledger, sent), knobs, user == ROOT)?;
        }
        Ok(())
    }

    fn administer_v2(
        &mut self,
        user: Option<&str>,
        (method, path, body): (&'static str, &str, &Value),
        status: u16,
        shown: Option<Value>,
    ) -> Verdict {
        let body = if body.is_null() { String::new() } else { body.to_string() }.into();
        let (target, media) = (format!("/v2/auth/{path}"), "application/json");
        let response =
            self.call_as(user, Call { method, target, media, authorization: None, body })?;
        let received = shown.as_ref().and_then(|_| serde_json::from_slice(&response.body).ok());
        one_of(&(method, path, response.status, received), [(method, path, status, shown)])
            .under(Rule::Explained)
    }

    fn call_as(&mut self, user: Option<&str>, call: Call) -> Result<Response, Violation> {
        let authorization = user.map(|it| format!("Basic {}", STANDARD.encode(it)));
        let token = self.send_scripted(Call { authorization, ..call });
        self.await_calls(&[token], "answer a v2 user")?;
        Ok(self.finished(token).map(|(_, call)| call.response.clone()).unwrap_or_default())
    }
}
