//! A refused restore offers other restore points. The simulated operator retries with the printed name of
//! one.

use quorra_core::backup::{Recovered, Refusal, Refused, Request};

use super::BackupWorld;
use crate::backup_target::as_advised;
use crate::check::{Rule, Violation};

impl BackupWorld {
    /// Restores `request`, or if that is refused, one of the offered points. Returns the number of the
    /// cluster that the data comes from, and the data. `None` if nothing could be restored.
    pub(super) fn restore_as_advised(
        &mut self,
        request: &Request,
        denied: Option<String>,
    ) -> Result<Option<(usize, Recovered)>, Violation> {
        let Refused { refusal, offers, .. } = match self.restore(request, denied)? {
            Ok(found) => return Ok(Some(found)),
            Err(refused) if refused.offers.is_empty() => return Ok(None),
            Err(refused) => refused,
        };
        let name = self.chance.pick(&offers);
        let result = self.restore(&as_advised(name), None)?;
        self.trace.count("advised restores");
        let has_twin = self.model.writers[&name.series].iter().any(|it| self.model.has_twin(*it));
        let is_intact = self.model.harmed.is_empty() && !has_twin;
        let promises_end = request.series.is_none()
            && matches!(*refusal, Refusal::Uncovered { .. } | Refusal::Unused(..));
        let holds = match &result {
            Ok((number, _)) => {
                !(promises_end && is_intact)
                    || name.index >= self.model.histories[*number].confirmed
            }
            Err(again) => match *again.refusal {
                Refusal::Unlisted(_) | Refusal::Unreadable(_) => self.target.failure_rate > 0,
                _ => !is_intact,
            },
        };
        Rule::ExactRestore.require(holds, || {
            format!(
                "{refusal:?} offers {name}, which lacks writes or is refused: {:?}",
                result.as_ref().err()
            )
        })?;
        Ok(result.ok())
    }
}
