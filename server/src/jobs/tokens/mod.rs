//! Signs and verifies JWTs (`--auth-token=jwt,..`) with the operator's keys.
//!
//! Every member can verify a JWT, so members need no session state and a restart logs no user out. The claims
//! are etcd's: `username`, `revision` (the auth revision) and `exp`.
//!
//! A signature can take milliseconds of CPU time, so signing and verification run on a separate thread. The
//! keys are reloaded when their files change.

mod es512;
mod keys;
mod settings;

use std::path::{Path, PathBuf};

use jsonwebtoken::{DecodingKey, EncodingKey, Header, Validation, decode, encode};
use quorra_core::replica::Bearer;
use quorra_core::time::WallTime;
use serde::{Deserialize, Serialize};

pub use settings::{AuthToken, SignMethod, SignedTokens};

use crate::util::reloading::Reloading;

const NANOSECONDS: i64 = 1_000_000_000;

/// Signs and verifies JWTs.
pub struct Tokens {
    settings: SignedTokens,
    keys: Reloading<Keys>,
}

/// The claims of a JWT that this member issues.
#[derive(Debug, Serialize)]
struct Claims {
    username: String,
    revision: u64,
    exp: u64,
}

/// The claims of a JWT that a client presents. Other issuers may omit `exp` or use fractional seconds.
#[derive(Debug, Deserialize)]
struct Shown {
    username: String,
    revision: f64,
    exp: Option<f64>,
}

struct Keys {
    /// `None` if this member only verifies JWTs.
    signing: Option<EncodingKey>,
    reading: DecodingKey,
}

impl Tokens {
    /// # Errors
    /// If a key cannot be read, or the public key does not match the private key.
    pub fn new(settings: SignedTokens) -> Result<Self, String> {
        let (algorithm, private, public) =
            (settings.algorithm, settings.private_key.clone(), settings.public_key.clone());
        let files = [&private, &public].into_iter().flatten().cloned().collect();
        let make = move || Keys::read(algorithm, private.as_ref(), public.as_ref());
        let keys = Reloading::new("the keys of --auth-token", files, make)?;
        Ok(Self { settings, keys })
    }

    /// Issues a JWT for a user who was authenticated at this auth revision. It expires one TTL after `now`.
    /// Returns `None` if there is no signing key.
    pub fn sign(&self, username: String, revision: u64, now: WallTime) -> Option<String> {
        let keys = self.keys.current();
        let key = keys.signing.as_ref()?;
        let end = (now + self.settings.ttl).0 / NANOSECONDS;
        let claims = Claims { username, revision, exp: u64::try_from(end).unwrap_or_default() };
        encode_with(self.settings.algorithm, &claims, key)
    }

    /// The claims of a JWT, if its signature is valid and it has not expired.
    pub fn read(&self, token: &str) -> Option<Bearer> {
        let shown = decode_with(self.settings.algorithm, token, &self.keys.current().reading)?;
        // These casts saturate if a claim is out of range.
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
