//! Parses `--auth-token`.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use jsonwebtoken::Algorithm;

/// The kind of token that a login returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthToken {
    /// Opaque tokens that members keep track of.
    Simple,
    /// JWTs.
    Signed(SignedTokens),
}

/// The options of `--auth-token=jwt`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedTokens {
    /// `sign-method`
    pub algorithm: SignMethod,
    /// `priv-key`; without it, JWTs can be verified but not issued.
    pub private_key: Option<PathBuf>,
    /// `pub-key`
    pub public_key: Option<PathBuf>,
    /// `ttl`
    pub ttl: Duration,
}

/// The signature algorithm of JWTs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignMethod {
    /// One that the jsonwebtoken crate implements.
    Standard(Algorithm),
    /// ECDSA on P-521 with SHA-512.
    Es512,
}

impl fmt::Display for SignMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Standard(algorithm) => write!(f, "{algorithm:?}"),
            Self::Es512 => f.write_str("ES512"),
        }
    }
}

/// etcd's default lifetime of a JWT.
const TTL_DEFAULT: Duration = Duration::from_secs(300);

impl AuthToken {
    /// Reads the flag: `simple`, or `jwt` and options separated by commas.
    ///
    /// # Errors
    /// A message for the operator, if the value is invalid.
    pub fn parse(flag: &str) -> Result<Self, String> {
        let wrong = |what: String| format!("--auth-token: {what}");
        let mut parts = flag.split(',');
        match parts.next() {
            Some("simple") => return Ok(Self::Simple),
            Some("jwt") => {}
            _ => {
                return Err(wrong(format!(
                    "{flag:?} must be 'simple', or 'jwt' followed by options"
                )));
            }
        }
        let (mut private_key, mut public_key, mut algorithm, mut ttl) = (None, None, None, None);
        let mut seen = Vec::new();
        for part in parts {
            let Some((name, value)) = part.split_once('=') else {
                return Err(wrong(format!("{part:?} does not have the form option=value")));
            };
            if seen.contains(&name) {
                return Err(wrong(format!("{name} is given twice")));
            }
            seen.push(name);
            match name {
                "priv-key" => private_key = Some(PathBuf::from(value)),
                "pub-key" => public_key = Some(PathBuf::from(value)),
                "sign-method" => algorithm = Some(method(value).map_err(wrong)?),
                "ttl" => ttl = Some(time(value).map_err(wrong)?),
                _ => log::warn!("--auth-token: ignoring the unknown option {name:?}"),
            }
        }
        let algorithm = algorithm.ok_or_else(|| wrong("jwt needs a sign-method".into()))?;
        if private_key.is_none() && public_key.is_none() {
            return Err(wrong("jwt needs a pub-key or a priv-key".into()));
        }
        let ttl = ttl.unwrap_or(TTL_DEFAULT);
        Ok(Self::Signed(SignedTokens { algorithm, private_key, public_key, ttl }))
    }
}

fn method(name: &str) -> Result<SignMethod, String> {
    match (name, name.parse()) {
        ("ES512", _) => Ok(SignMethod::Es512),
        (_, Ok(algorithm)) => Ok(SignMethod::Standard(algorithm)),
        _ => Err(format!(
            "the sign-method {name:?} is unknown; use EdDSA, or RS, PS, ES or HS followed by 256, \
             384 or 512"
        )),
    }
}

fn time(text: &str) -> Result<Duration, String> {
    let time = humantime::parse_duration(text).ok().filter(|time| !time.is_zero());
    time.ok_or_else(|| format!("the ttl {text:?} is not a positive duration such as 5m"))
}
