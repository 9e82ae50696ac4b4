//! Reads the variables from the cluster, and follows their changes.

use quorra_net::grpc::Code;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::environment::{BadVariables, Rules, Variables};
use crate::exclusions::Exclusions;
use crate::v3::client::{CallError, Client};
use crate::v3::config::schedule::Schedule;
use crate::v3::report::Warnings;
use crate::v3::revision_reader::{
    Query, ReadError, RevisionReader, Trigger, Triggers, code_of, explain,
};

#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error("cannot log in: {}", explain(.0))]
    Login(CallError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("no key has the prefix {0:?}. To accept that, add --allow-empty")]
    NoKeys(String),
    #[error(transparent)]
    Keys(#[from] BadVariables),
}

impl SourceError {
    /// Whether the error can go away without a change to the command line, the permissions or the keys.
    fn is_transient(&self) -> bool {
        let (Self::Login(error) | Self::Read(ReadError::Call(_, error))) = self else {
            return false;
        };
        !matches!(error, CallError::Distrust(_))
            && !matches!(
                code_of(error),
                Some(Code::PermissionDenied | Code::InvalidArgument | Code::Unauthenticated)
            )
    }
}

/// The variables of one revision.
#[derive(Clone, Default)]
pub(super) struct Version {
    pub(super) variables: Variables,
    pub(super) revision: i64,
}

pub(super) struct Source<'a> {
    pub(super) client: Client,
    pub(super) prefixes: Vec<&'a str>,
    pub(super) exclusions: Exclusions,
    pub(super) rules: Rules<'a>,
    pub(super) allows_empty: bool,
    pub(super) is_logged_in: bool,
    pub(super) warnings: Warnings,
}

impl Source<'_> {
    pub(super) async fn read_once(&mut self) -> Result<Version, SourceError> {
        self.read(&mut RevisionReader::new(&self.client, None)).await
    }

    async fn read(&mut self, reader: &mut RevisionReader) -> Result<Version, SourceError> {
        if !self.is_logged_in {
            let endpoint = self.client.pinned();
            let login = self.client.connect().await;
            login.inspect_err(|_| self.client.pass_over(endpoint)).map_err(SourceError::Login)?;
            self.is_logged_in = true;
        }
        let (mut layers, mut revision) = (Vec::new(), 0);
        for &prefix in &self.prefixes {
            let (mut pairs, position) = reader.read(&Query::Prefix(prefix.into())).await?;
            // A cluster that has lost its data must not restart the program without its settings.
            if pairs.is_empty() && !self.allows_empty {
                return Err(SourceError::NoKeys(prefix.into()));
            }
            pairs.retain(|pair| !self.exclusions.contains(&pair.key));
            layers.push((prefix, pairs));
            revision = position.revision;
        }
        let (variables, warnings) = self.rules.apply(&layers)?;
        self.warnings.set(warnings);
        Ok(Version { variables, revision })
    }

    /// Publishes each version that it reads. Returns only if it cannot get a first one.
    pub(super) async fn follow(
        &mut self,
        mut schedule: Schedule,
        versions: &watch::Sender<Version>,
    ) -> SourceError {
        let queries = Vec::from_iter(self.prefixes.iter().map(|&it| Query::Prefix(it.into())));
        let (start, mut errors, mut has_published) = (Instant::now(), Warnings::default(), false);
        loop {
            let mut reader = RevisionReader::new(&self.client, None);
            let outcome = self.read(&mut reader).await;
            schedule.rendered(start.elapsed(), outcome.is_ok(), None);
            // Do not watch after a failed read. The watch would probably fail too, and trigger a retry before
            // the backoff is over.
            let position =
                reader.position().filter(|_| !matches!(outcome, Err(SourceError::Read(_))));
            match outcome {
                Ok(version) => {
                    versions.send_replace(version);
                    errors.set([]);
                    has_published = true;
                }
                Err(error) if has_published => {
                    errors.set([format!("keeping the last environment: {error}")]);
                }
                Err(error) if error.is_transient() => {
                    errors.set([format!("waiting for the cluster: {error}")]);
                }
                Err(error) => return error,
            }
            let mut triggers = Triggers::new(&self.client, &queries, position);
            while !schedule.is_render_due(start.elapsed()) {
                tokio::select! {
                    trigger = triggers.next() => match trigger {
                        Trigger::Changed => schedule.changed(start.elapsed()),
                        Trigger::Interrupted => schedule.interrupted(start.elapsed()),
                    },
                    () = sleep_until(start + schedule.next()) => {}
                }
            }
        }
    }
}
