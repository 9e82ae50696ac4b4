//! The value of the keys that describe a service instance while it has no *record*, the key that lists it for
//! consumers.

use serde::{Deserialize, Serialize};

use super::record::{RECORD_BYTES_MAX, check_metadata};
use super::{Address, Invalid, Metadata};

const REASON_CHARACTERS_MAX: usize = 256;

/// Only a passing instance gets traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum State {
    /// Its checks pass.
    Passing,
    /// Its checks fail.
    Failing,
    /// Its checks have not decided yet, or it is about to be listed.
    Starting,
    /// An operator has taken it out of service.
    Drained,
}

impl State {
    pub(crate) const ALL: [Self; 4] = [Self::Passing, Self::Failing, Self::Starting, Self::Drained];

    /// The same word as in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Failing => "failing",
            Self::Starting => "starting",
            Self::Drained => "drained",
        }
    }
}

/// The state of an instance, as the instance or an operator has published it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// Identifies the instance within its service.
    pub address: Address,
    /// See [`State`].
    pub state: State,
    /// One short line, which may be empty.
    pub reason: String,
    /// The metadata that the instance's record would have if the instance were listed.
    pub metadata: Metadata,
}

#[derive(Serialize, Deserialize)]
#[serde(expecting = "a JSON object")]
struct Fields {
    address: String,
    state: State,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    reason: String,
    #[serde(default, skip_serializing_if = "Metadata::is_empty")]
    meta: Metadata,
}

impl Status {
    /// The reason is shortened, and its control characters become spaces.
    #[must_use]
    pub fn new(address: Address, state: State, reason: &str, metadata: Metadata) -> Self {
        let reason = reason.chars().take(REASON_CHARACTERS_MAX);
        let reason = reason.map(|it| if it.is_control() { ' ' } else { it }).collect();
        Self { address, state, reason, metadata }
    }

    /// The value of its key.
    #[must_use]
    pub fn encode(self) -> String {
        let Self { address, state, reason, metadata: meta } = self;
        let fields = Fields { address: address.to_string(), state, reason, meta };
        serde_json::to_string(&fields).expect("it has only strings")
    }

    /// # Errors
    /// The value is not a valid status.
    pub fn decode(value: &[u8]) -> Result<Self, Invalid> {
        // The metadata of the largest record must fit beside a reason.
        if value.len() > 2 * RECORD_BYTES_MAX {
            return Err(Invalid::TooLarge);
        }
        let Fields { address, state, reason, meta } = serde_json::from_slice(value)?;
        check_metadata(&meta)?;
        Ok(Self::new(address.parse()?, state, &reason, meta))
    }
}
