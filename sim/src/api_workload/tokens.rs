//! The auth tokens that clients have received, and which callers the member may derive from them.

use std::collections::BTreeMap;

use quorra_core::raft::Index;
use quorra_core::store::v3::auth::{Caller, Refusal};

use super::SECOND;
use super::ledger::State;

/// A canceled call may still reach the member for this long.
const SLACK: u64 = SECOND / 4;

/// The credentials that a call carries.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Credential {
    /// A position in [`Tokens::issued`].
    pub(super) token: Option<usize>,
    /// The token was unused for longer than its TTL when the call was sent.
    pub(super) is_expired: bool,
    /// The name in the connection's certificate.
    pub(super) certificate: Option<&'static str>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Proof {
    /// A simple token, with the log index of the login that issued it.
    Login(Index),
    /// A JWT, with the auth revision at which it was signed.
    Signed(u64),
    Forged,
}

pub(super) struct Token {
    pub(super) text: String,
    pub(super) user: String,
    pub(super) proof: Proof,
    valid_until: u64,
    /// When the last call with a simple token ended, or when a JWT was signed.
    used_until: u64,
}

/// A login that the member has applied, and whose token no client has received yet.
pub(super) struct Login {
    pub(super) user: String,
    pub(super) index: Index,
    pub(super) time: u64,
    /// The index in `Ledger::states` of the state after the login.
    pub(super) state: usize,
}

pub(super) struct Tokens {
    /// `--auth-token-ttl`, or the TTL of a JWT.
    pub(super) ttl: u64,
    pub(super) are_signed: bool,
    pub(super) issued: Vec<Token>,
    /// The last log index before the member's latest start. Simple tokens issued up to it are invalid,
    /// because they do not survive a restart.
    pub(super) forgotten: Index,
    /// The logins whose token no client has received yet, by the text of that token.
    pub(super) logins: BTreeMap<String, Login>,
}

impl Tokens {
    pub(super) fn new(ttl: u64, are_signed: bool) -> Self {
        let mut tokens = Self {
            ttl,
            are_signed,
            issued: Vec::new(),
            forgotten: Index(0),
            logins: BTreeMap::new(),
        };
        // One forged token names a log index that gets applied, the other an index that is never
        // reached.
        for text in ["forged.1", "forged.99999999"] {
            tokens.add(text.into(), String::new(), Proof::Forged, 0);
        }
        tokens
    }

    fn add(&mut self, text: String, user: String, proof: Proof, time: u64) {
        let valid_until = time + self.ttl;
        self.issued.push(Token { text, user, proof, valid_until, used_until: time });
    }

    /// Registers the token from a login response that has passed its check.
    pub(super) fn on_token(&mut self, text: String) {
        if let Some(Login { user, index, time, .. }) = self.logins.remove(&text) {
            self.add(text, user, Proof::Login(index), time);
        } else if let Some((user, revision, signed)) = read_jwt(&text) {
            self.add(text.clone(), user.into(), Proof::Signed(revision), signed);
        }
    }

    /// Updates a simple token's expiry when a call ends. `accepted` is the call's send time, if the
    /// member has accepted the token.
    pub(super) fn on_use(&mut self, credential: Credential, accepted: Option<u64>, now: u64) {
        let Some(token) = credential.token.filter(|_| !self.are_signed) else { return };
        let ttl = self.ttl;
        let token = &mut self.issued[token];
        if !credential.is_expired {
            token.used_until = now;
        }
        // The member only refreshes a token's TTL once a sixteenth of it has passed.
        token.valid_until = token.valid_until.max(accepted.map_or(0, |sent| sent + ttl / 16 * 15));
    }

    /// Whether a token has certainly expired, provided that no open call uses it.
    pub(super) fn is_expired(&self, token: usize, now: u64) -> bool {
        self.issued[token].used_until + self.ttl + SLACK < now
    }

    /// The user that a credential names, whether or not it is valid.
    pub(super) fn user(&self, credential: Credential) -> Option<&str> {
        let token = credential.token.map(|token| &self.issued[token]);
        token.filter(|it| it.proof != Proof::Forged).map(|it| it.user.as_str())
    }

    pub(super) fn newest(&self, user: &str) -> Option<usize> {
        self.issued.iter().rposition(|token| token.user == user)
    }

    /// The possible results of identifying a credential in `state`, at some time up to `now`.
    pub(super) fn identify(
        &self,
        credential: Credential,
        state: &State,
        now: u64,
    ) -> Vec<Result<Caller, Refusal>> {
        let v3_auth = &state.admin.v3_auth;
        let user =
            |name: &str, revision| Ok(Caller::User { name: name.to_owned().into(), revision });
        let Some(token) = credential.token.map(|token| &self.issued[token]) else {
            let named = credential.certificate.map(|name| user(name, v3_auth.revision()));
            // While authentication is disabled, the member reads the certificate only for some
            // requests.
            let is_unasked = named.is_none() || !v3_auth.rules.enabled;
            return named.into_iter().chain(is_unasked.then_some(Ok(Caller::Nobody))).collect();
        };
        let is_known = |index| index > self.forgotten && v3_auth.logins.contains_key(&index);
        let expired = (now >= token.valid_until).then_some(Err(Refusal::UnknownToken));
        let valid = |revision| [user(&token.user, revision)].into_iter().chain(expired).collect();
        match token.proof {
            _ if !v3_auth.rules.enabled => vec![Ok(Caller::Nobody)],
            _ if credential.is_expired => vec![Err(Refusal::UnknownToken)],
            Proof::Signed(revision) => valid(revision),
            Proof::Login(index) if is_known(index) => valid(v3_auth.revision()),
            Proof::Login(_) | Proof::Forged => vec![Err(Refusal::UnknownToken)],
        }
    }
}

/// A simulated JWT.
pub(super) fn jwt(user: &str, revision: u64, signed: u64) -> String {
    format!("{user}@{revision}@{signed}")
}

/// The counterpart of [`jwt`].
pub(super) fn read_jwt(text: &str) -> Option<(&str, u64, u64)> {
    let mut parts = text.split('@');
    Some((parts.next()?, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}
