//! `quorractl member replace`.

use super::plan::{find, looks_like_id};
use super::{Cluster, Environment, Error, Plan, Step};
use crate::proto::Member;

/// What `member replace` and `member retire` tell the operator.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Progress<'a> {
    /// The step at this index of the plan begins.
    Step(&'a Plan, usize),
    /// The member of this name is about to be removed before its replacement is added. If the command is
    /// interrupted in between, the operator must repeat it with the plan's peer URLs as `--peer-urls`.
    Vacating(&'a str, &'a Plan),
    /// The operator must start the new member now.
    Start {
        /// Its name.
        name: &'a str,
        /// Its entry in `members`.
        new: &'a Member,
        /// All members.
        members: &'a [Member],
    },
    /// The member of this name is replaced, and has this ID.
    Replaced(&'a str, u64),
    /// There is nothing to do, for this reason.
    Nothing(&'a str),
}

/// Replaces the member with this name or hexadecimal ID by one of the same name at `peer_urls`. If
/// those are empty, the new member takes the URLs of the old one.
///
/// # Errors
/// If it is not clear which member is meant, or the cluster refuses a step.
pub async fn replace<E: Environment>(
    cluster: &mut Cluster<'_, E>,
    target: &str,
    peer_urls: Vec<String>,
    is_dry_run: bool,
    mut report: impl FnMut(Progress<'_>),
) -> Result<(), Error> {
    let survey = cluster.survey().await?;
    let (members, is_up) = (&survey.members, |member: &Member| survey.is_up(member));
    let by_id = find(members, target).into_iter().find(|it| it.name != target);
    let name = by_id.map_or(target, |old| &old.name);
    let plan = match by_id {
        Some(old) => Plan::for_member(members, old, peer_urls, is_up),
        None => Plan::new(members, name, peer_urls, is_up),
    };
    let plan = plan.map_err(Error::Failed)?;
    check_is_known(name, &plan, members).map_err(Error::Failed)?;
    if plan.steps.is_empty() {
        report(Progress::Nothing(&format!(
            "{name} is a running voter, so nothing was changed. To replace it, stop it first, or give \
             the --peer-urls of another host."
        )));
        return Ok(());
    }
    let listed = plan.successor(members).filter(|_| !plan.steps.contains(&Step::Add));
    cluster.expect_successor(listed.map(|new| new.id));
    let mut members = members.clone();
    for (place, step) in plan.steps.iter().copied().enumerate() {
        report(Progress::Step(&plan, place));
        if is_dry_run {
            continue;
        }
        match (step, plan.successor(&members)) {
            (Step::Remove(_), _) if plan.steps.len() > 1 && place == 0 => {
                report(Progress::Vacating(name, &plan));
            }
            (Step::Await, Some(new)) => report(Progress::Start { name, new, members: &members }),
            _ => {}
        }
        let urls = plan.peer_urls.join(",");
        members = cluster.perform(&plan, step).await.map_err(|error| {
            error.map(|text| {
                format!(
                    "{text}. When that is fixed, run \"member replace {name} --peer-urls {urls}\""
                )
            })
        })?;
        if let Some(new) =
            plan.successor(&members).filter(|it| step == Step::Await && it.name != name)
        {
            return Err(Error::Failed(format!(
                "the member at {urls} has started as {}, not as {name}, so it was not promoted. Check \
                 \"member list\"",
                new.name
            )));
        }
    }
    if let Some(new) = plan.successor(&members).filter(|_| !is_dry_run) {
        report(Progress::Replaced(name, new.id));
    }
    Ok(())
}

/// Fails for an unknown name, so that a typo does not add a member.
///
/// An interrupted replacement may already have removed the name. That is assumed if the new member is listed,
/// or if the number of voters is even, since a complete cluster usually has an odd number.
fn check_is_known(name: &str, plan: &Plan, members: &[Member]) -> Result<(), String> {
    let voters = members.iter().filter(|member| !member.is_learner).count();
    if members.iter().any(|it| it.name == name) {
        Ok(())
    } else if looks_like_id(name) {
        Err(format!(
            "no member has the ID {name}. To continue a replacement that has already removed it, give \
             its name and --peer-urls"
        ))
    } else if plan.successor(members).is_some() || voters.is_multiple_of(2) {
        Ok(())
    } else {
        Err(format!("no member is named {name}. To add one, use \"member add\""))
    }
}
