//! `--join-history`, `--overrule-history` and `--force-new-cluster-on`.
//!
//! A *history* is one line of committed log entries, begun by a bootstrap, a restore or
//! `--force-new-cluster`. If members of two histories meet, one side stops serving clients.

use std::fmt;

use quorra_core::history::HistoryId;

use super::values::Values;
use super::{Config, Given};
use crate::storage::data_dir::{Contents, Paths};
use crate::transport::urls::Url;

const ID_DIGITS: usize = 32;

/// The operator's decision to join another history, or to *overrule* it: to serve clients despite the
/// conflict with it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Histories {
    /// `--join-history`
    pub join: Option<HistoryId>,
    /// The peer URL in `--join-history=ID@URL`.
    pub join_at: Option<Url>,
    /// `--overrule-history`
    pub overrule: Option<HistoryId>,
}

#[derive(Debug)]
pub(super) enum Error {
    Id { flag: &'static str, text: String },
    Url(String),
    Contradiction,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id { flag, text } => write!(
                f,
                "--{flag}: {text:?} is not a history ID, which has {ID_DIGITS} hexadecimal digits. Copy \
                 the value from the log or from \"quorractl doctor\""
            ),
            Self::Url(reason) => write!(f, "--join-history needs a peer URL after the @: {reason}"),
            Self::Contradiction => f.write_str(
                "--join-history and --overrule-history name the same history. Remove one",
            ),
        }
    }
}

impl Histories {
    pub(super) fn read(values: &Values<'_>) -> Result<Self, Error> {
        let join = values.text("join-history");
        let (join, url) = join.split_once('@').map_or((&*join, None), |(id, url)| (id, Some(url)));
        let join =
            (url.is_some() || !join.is_empty()).then(|| id("join-history", join)).transpose()?;
        let overrule = Some(values.text("overrule-history")).filter(|text| !text.is_empty());
        let overrule = overrule.map(|text| id("overrule-history", &text)).transpose()?;
        if join.is_some() && join == overrule {
            return Err(Error::Contradiction);
        }
        let join_at = url.map(|url| Url::parse(url.trim())).transpose().map_err(Error::Url)?;
        Ok(Self { join, join_at, overrule })
    }
}

/// Whether `--force-new-cluster-on` names this member, and the member has data. Naming an empty member by
/// mistake must not create a new cluster without data.
pub(super) fn is_chosen_survivor(
    given: &Given,
    config: &Config,
    warnings: &mut Vec<String>,
) -> bool {
    if given.get("force-new-cluster-on").is_none_or(|it| it.is_empty() || *it != config.name) {
        return false;
    }
    let paths = Paths::new(&config.data_dir, config.wal_dir.as_deref());
    let is_empty = matches!(Contents::of(&config.data_dir, &paths), Ok(Contents::Empty));
    if is_empty {
        warnings.push("--force-new-cluster-on is ignored, because this member has no data. Name one that has.".into());
    }
    !is_empty
}

fn id(flag: &'static str, text: &str) -> Result<HistoryId, Error> {
    let number =
        u128::from_str_radix(text.trim(), 16).ok().filter(|_| text.trim().len() == ID_DIGITS);
    number.map(HistoryId).ok_or_else(|| Error::Id { flag, text: text.into() })
}
