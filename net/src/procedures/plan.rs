//! Which membership changes replace a member, and in which order.
//!
//! The plan depends only on the member list, so an interrupted replacement continues where it was.
//! No step lowers the number of live voters: only a member that is down is removed before its
//! successor votes.

use std::fmt;

use super::Retirement;
use crate::proto::Member;

/// One step of a replacement. The new member is the one with the plan's peer URLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Remove the member with this ID.
    Remove(u64),
    /// Add the new member as a learner.
    Add,
    /// Wait until the new member has started and caught up.
    Await,
    /// Make the new member a voter.
    Promote,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Remove(id) => write!(f, "remove the old member {id:x}"),
            Self::Add => f.write_str("add the new member as a learner"),
            Self::Await => f.write_str("wait for the new member to start and catch up"),
            Self::Promote => f.write_str("promote the new member"),
        }
    }
}

/// What is left to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The new member's peer URLs, sorted.
    pub peer_urls: Vec<String>,
    /// The remaining steps. Empty if a running voter already has the requested name and peer URLs.
    pub steps: Vec<Step>,
}

impl Plan {
    /// The plan for the member `name`. Without `peer_urls`, the new member takes those of the old one.
    ///
    /// # Errors
    /// If it is not clear which member is meant.
    pub fn new(
        members: &[Member],
        name: &str,
        mut peer_urls: Vec<String>,
        is_up: impl Fn(&Member) -> bool,
    ) -> Result<Self, String> {
        if peer_urls.is_empty() {
            peer_urls = implied_urls(members, name)?;
        }
        peer_urls.sort();
        let mut elsewhere =
            members.iter().filter(|member| member.name == name && !has_urls(member, &peer_urls));
        let old = elsewhere.next();
        if elsewhere.next().is_some() {
            return Err(format!("several members are named {name}. Give the ID of the old one"));
        }
        Self::moving(members, name, old, peer_urls, is_up)
    }

    /// The plan for the member `old`, which was given by its ID. No other member is removed.
    pub(super) fn for_member(
        members: &[Member],
        old: &Member,
        mut peer_urls: Vec<String>,
        is_up: impl Fn(&Member) -> bool,
    ) -> Result<Self, String> {
        let id = old.id;
        if old.name.is_empty() {
            return Err(format!(
                "the member {id:x} has never started. Start it, or run \"member remove {id:x}\""
            ));
        }
        if members.iter().any(|member| member.name == format!("{id:x}")) {
            return Err(format!("{id:x} is the ID of {}, and another member's name", old.name));
        }
        if peer_urls.is_empty() {
            peer_urls.clone_from(&old.peer_urls);
        }
        peer_urls.sort();
        let elsewhere = Some(old).filter(|old| !has_urls(old, &peer_urls));
        let plan = Self::moving(members, &old.name, elsewhere, peer_urls, is_up)?;
        match plan.steps.iter().find(|it| matches!(it, Step::Remove(other) if *other != id)) {
            Some(step) => Err(format!("these peer URLs are in use. First {step}")),
            None => Ok(plan),
        }
    }

    /// `old` is the member to replace, if it is at other URLs than the new one.
    fn moving(
        members: &[Member],
        name: &str,
        old: Option<&Member>,
        peer_urls: Vec<String>,
        is_up: impl Fn(&Member) -> bool,
    ) -> Result<Self, String> {
        let at_address = members.iter().find(|member| has_urls(member, &peer_urls));
        if let Some(other) = at_address.filter(|it| !it.name.is_empty() && it.name != name) {
            return Err(format!("these peer URLs belong to the member {}", other.name));
        }
        let mut steps = match at_address {
            None => vec![Step::Add, Step::Await, Step::Promote],
            // Two members cannot have one URL, so a failed one must go first.
            Some(it) if !it.name.is_empty() && !is_up(it) => {
                vec![Step::Remove(it.id), Step::Add, Step::Await, Step::Promote]
            }
            Some(it) => [(it.name.is_empty(), Step::Await), (it.is_learner, Step::Promote)]
                .into_iter()
                .filter_map(|(is_due, step)| is_due.then_some(step))
                .collect(),
        };
        if let Some(old) = old {
            // Remove the old member first if it is down, and otherwise last. While a voter is down,
            // `--strict-reconfig-check` can refuse even a learner, and a promotion would raise the quorum.
            steps.insert(if is_up(old) { steps.len() } else { 0 }, Step::Remove(old.id));
        }
        Ok(Self { peer_urls, steps })
    }

    /// The plan that removes these members, given as for [`Retirement::Listed`], and adds none.
    ///
    /// # Errors
    /// If it is not clear which members are meant, or the others would not have quorum.
    pub fn retirement(
        members: &[Member],
        names: &[&str],
        is_up: impl Fn(&Member) -> bool,
    ) -> Result<Self, String> {
        Self::removal(members, &Retirement::Listed(names).resolve(members)?, is_up)
    }

    /// Members that are down go first, so that every step keeps quorum.
    pub(super) fn removal(
        members: &[Member],
        ids: &[u64],
        is_up: impl Fn(&Member) -> bool,
    ) -> Result<Self, String> {
        let (mut leaving, mut staying): (Vec<_>, Vec<_>) =
            members.iter().partition(|member| ids.contains(&member.id));
        staying.retain(|member| !member.is_learner);
        let (voters, live) = (staying.len(), staying.iter().filter(|it| is_up(it)).count());
        if !leaving.is_empty() && live <= voters / 2 {
            return Err(format!(
                "only {live} of the {voters} remaining voters are running, which is no quorum, so \
                 nothing was changed. Start them first, or retire fewer members"
            ));
        }
        leaving.sort_by_key(|member| is_up(member));
        let steps = leaving.iter().map(|member| Step::Remove(member.id)).collect();
        Ok(Self { peer_urls: Vec::new(), steps })
    }

    /// The new member, if it is listed.
    #[must_use]
    pub fn successor<'a>(&self, members: &'a [Member]) -> Option<&'a Member> {
        members.iter().find(|member| has_urls(member, &self.peer_urls))
    }
}

fn has_urls(member: &Member, sorted: &[String]) -> bool {
    let mut own = member.peer_urls.clone();
    own.sort();
    own == sorted
}

/// The members that have this name, or this hexadecimal ID.
pub(super) fn find<'a>(members: &'a [Member], word: &str) -> Vec<&'a Member> {
    let id = u64::from_str_radix(word, 16).ok().filter(|_| looks_like_id(word));
    let is_meant =
        |it: &&Member| it.name == word || Some(it.id) == id || format!("{:x}", it.id) == word;
    members.iter().filter(is_meant).collect()
}

/// Whether `word` could be a member ID. IDs are 64 random bits, printed in hexadecimal without leading zeros,
/// so their length varies.
pub(super) fn looks_like_id(word: &str) -> bool {
    (12..=16).contains(&word.len()) && word.bytes().all(|it| it.is_ascii_hexdigit())
}

/// The peer URLs of the member with this name. An unnamed learner is never assumed to be that member.
fn implied_urls(members: &[Member], name: &str) -> Result<Vec<String>, String> {
    let named: Vec<&Member> = members.iter().filter(|member| member.name == name).collect();
    match named[..] {
        [member] => Ok(member.peer_urls.clone()),
        [] => Err(format!(
            "no member is named {name}. Check \"member list\". To continue a replacement that has \
             already removed it, give --peer-urls"
        )),
        _ => Err(format!(
            "several members are named {name}. Give an ID, or the new one's --peer-urls"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::Step::{Add, Await, Promote, Remove};
    use super::*;

    /// Each member is `ID NAME URL`, and `learner` or `down` may follow. `-` is no name.
    fn steps(list: &[&str], name: &str, url: Option<&str>) -> Result<Vec<Step>, String> {
        let member = |line: &&str| {
            let words: Vec<&str> = line.split(' ').collect();
            Member {
                id: words[0].parse().expect("an ID"),
                name: words[1].replace('-', ""),
                peer_urls: vec![words[2].into()],
                is_learner: words.contains(&"learner"),
                ..Member::default()
            }
        };
        let members: Vec<Member> = list.iter().map(member).collect();
        let is_up =
            |it: &Member| !list.iter().any(|line| member(line) == *it && line.ends_with("down"));
        Plan::new(&members, name, url.map(String::from).into_iter().collect(), is_up)
            .map(|it| it.steps)
    }

    #[test]
    fn a_failed_member_is_replaced_at_its_address_from_any_step() {
        let rows: [(&[&str], _, &[Step]); 5] = [
            (&["1 a u", "3 c w down"], None, &[Remove(3), Add, Await, Promote]),
            (&["1 a u"], Some("w"), &[Add, Await, Promote]),
            (&["1 a u", "4 - w learner down"], Some("w"), &[Await, Promote]),
            (&["1 a u", "4 c w learner"], None, &[Promote]),
            (&["1 a u", "4 c w"], None, &[]),
        ];
        for (list, url, expected) in rows {
            assert_eq!(steps(list, "c", url).as_deref(), Ok(expected), "{list:?}");
        }
    }

    #[test]
    fn a_live_member_is_removed_only_after_its_successor_votes() {
        let rows: [(&[&str], &[Step]); 4] = [
            (&["3 c w"], &[Add, Await, Promote, Remove(3)]),
            (&["3 c w down"], &[Remove(3), Add, Await, Promote]),
            (&["3 c w", "4 c x learner"], &[Promote, Remove(3)]),
            (&["3 c w", "4 c x"], &[Remove(3)]),
        ];
        for (list, expected) in rows {
            assert_eq!(steps(list, "c", Some("x")).as_deref(), Ok(expected), "{list:?}");
        }
    }

    #[test]
    fn members_retire_only_if_the_others_have_quorum() {
        let member =
            |(id, name): (u64, &str)| Member { id, name: name.into(), ..Member::default() };
        let members: Vec<_> = (1..).zip(["a", "b", "c", "d", "e"]).map(member).collect();
        let retire = |names: &[&str], down: &str| {
            Plan::retirement(&members, names, |it| !down.contains(&it.name)).map(|it| it.steps)
        };
        assert_eq!(retire(&["d", "e", "gone"], "ae"), Ok(vec![Remove(5), Remove(4)]));
        assert_eq!(retire(&["gone"], "ab"), Ok(vec![]));
        let error = |names, down| retire(names, down).expect_err("quorum would be lost");
        assert!(error(&["d", "e"], "ab").starts_with("only 1 of the 3 "));
        assert!(error(&["a", "b", "c", "d", "e"], "").starts_with("only 0 of the 0 "));
    }

    #[test]
    fn an_unclear_request_is_refused() {
        let error = |list, url| steps(list, "c", url).expect_err("it is unclear");
        assert!(error(&["1 a u"], None).starts_with("no member is named c"));
        assert!(error(&["1 a u", "4 - w learner"], None).starts_with("no member is named c"));
        assert_eq!(error(&["1 a u", "3 c w"], Some("u")), "these peer URLs belong to the member a");
        assert!(error(&["2 c v", "3 c w"], None).starts_with("several members"));
        assert!(error(&["2 c v", "3 c w"], Some("x")).starts_with("several members"));
    }
}
