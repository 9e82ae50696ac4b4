//! Signed tokens (`--auth-token=jwt,..`): made and read with the operator's keys.
//!
//! Who has logged in holds a text that says who he is, since when and until when, with a signature that
//! every member can check: no member has to remember him, and a restart logs nobody out. What is claimed
//! is etcd's: `username`, `revision` (of users and roles) and `exp`.
//!
//! A signature takes a processor up to some milliseconds, so a thread of its own makes and checks them.
//! The keys are read again when their files change.

mod es512;
mod keys;
mod settings;

use std::path::{Path, PathBuf};

use jsonwebtoken::{DecodingKey, EncodingKey, Header, Validation, decode, encode};
use quorra_core::replica::Bearer;
use quorra_core::time::WallTime;
use serde::{Deserialize, Serialize};

pub use settings::{AuthToken, SignMethod, SignedTokens};

use crate::reloading::Reloading;

const NANOSECONDS: i64 = 1_000_000_000;

/// Makes and reads tokens.
pub struct Tokens {
    settings: SignedTokens,
    keys: Reloading<Keys>,
}

/// What a token of ours says.
#[derive(Debug, Serialize)]
struct Claims {
    username: String,
    revision: u64,
    exp: u64,
}

/// What is read of a token. Others sign some as well: those may have no end, or fractions of seconds.
#[derive(Debug, Deserialize)]
struct Shown {
    username: String,
    revision: f64,
    exp: Option<f64>,
}

struct Keys {
    /// None where tokens are only read.
    signing: Option<EncodingKey>,
    reading: DecodingKey,
}

impl Tokens {
    /// # Errors
    /// The keys cannot be read, or are no pair.
    pub fn new(settings: SignedTokens) -> Result<Self, String> {
        let (algorithm, private, public) =
            (settings.algorithm, settings.private_key.clone(), settings.public_key.clone());
        let files = [&private, &public].into_iter().flatten().cloned().collect();
        let make = move || Keys::read(algorithm, private.as_ref(), public.as_ref());
        let keys = Reloading::new("the keys of --auth-token", files, make)?;
        Ok(Self { settings, keys })
    }

    /// A token for a user who was known at this revision, from `now` on. None if there is no key to
    /// sign it with.
    pub fn sign(&self, username: String, revision: u64, now: WallTime) -> Option<String> {
        let keys = self.keys.current();
        let key = keys.signing.as_ref()?;
        let end = (now + self.settings.ttl).0 / NANOSECONDS;
        let claims = Claims { username, revision, exp: u64::try_from(end).unwrap_or_default() };
        encode_with(self.settings.algorithm, &claims, key)
    }

    /// What a token says, if it was signed with our key and has not expired.
    pub fn read(&self, token: &str) -> Option<Bearer> {
        let shown = decode_with(self.settings.algorithm, token, &self.keys.current().reading)?;
        // What is beyond all numbers becomes the last of them.
        let end = shown.exp.map_or(i64::MAX, |end| (end * NANOSECONDS as f64) as i64);
        let revision = shown.revision as u64;
        Some(Bearer { user: shown.username, revision, end: WallTime(end) })
    }
}

fn encode_with(method: SignMethod, claims: &Claims, key: &EncodingKey) -> Option<String> {
    match method {
        SignMethod::Standard(algorithm) => encode(&Header::new(algorithm), claims, key).ok(),
        SignMethod::Es512 => es512::encode(claims, key),
    }
}

fn decode_with(method: SignMethod, token: &str, key: &DecodingKey) -> Option<Shown> {
    let SignMethod::Standard(algorithm) = method else { return es512::decode(token, key) };
    let mut validation = Validation::new(algorithm);
    validation.leeway = 0;
    validation.validate_aud = false;
    validation.validate_nbf = true;
    validation.required_spec_claims.clear();
    Some(decode(token, key, &validation).ok()?.claims)
}

impl Keys {
    fn read(
        method: SignMethod,
        private: Option<&PathBuf>,
        public: Option<&PathBuf>,
    ) -> Result<Self, String> {
        let private = private.map(|path| read_key(path, method, keys::private_key)).transpose()?;
        let public = public.map(|path| read_key(path, method, keys::public_key)).transpose()?;
        match (private, public) {
            (Some((_, own)), Some(public))
                if own.try_get_as_bytes().ok() != public.try_get_as_bytes().ok() =>
            {
                Err("--auth-token: the pub-key does not belong to the priv-key".into())
            }
            (Some((signing, reading)), _) => Ok(Self { signing: Some(signing), reading }),
            (None, Some(reading)) => Ok(Self { signing: None, reading }),
            (None, None) => Err("--auth-token=jwt needs a pub-key or a priv-key".into()),
        }
    }
}

fn read_key<T>(
    path: &Path,
    method: SignMethod,
    parse: fn(SignMethod, &[u8]) -> Result<T, String>,
) -> Result<T, String> {
    let file = std::fs::read(path).map_err(|error| error.to_string());
    file.and_then(|file| parse(method, &file)).map_err(|reason| {
        format!("--auth-token: cannot use {} as a key for {method}: {reason}", path.display())
    })
}

#[cfg(test)]
mod tests;
