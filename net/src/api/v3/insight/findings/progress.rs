//! The findings about members that run but make no progress, and about where the leader is.

use quorra_core::replica::{LeaderReason, Obstacle};

use super::{Finding, Level, Standing};
use crate::api::View;
use crate::api::v3::insight::cluster::obstacles;

pub(super) fn all(standing: &Standing<'_>, view: View<'_>) -> Vec<Finding> {
    let found = obstacles(standing, view).into_iter().filter_map(|(obstacle, what)| {
        let (id, level, about, evidence, follows) = match obstacle {
            Obstacle::NoCommits(leader) => (
                "commit-stalled",
                Level::Bad,
                Some(leader),
                "Entries wait, and the commit index has not advanced for several seconds.",
                "All writes time out. Check the members' disks, and that large packets pass between them. \
                 Before you restart the leader, save a snapshot from it, because its files may be damaged.",
            ),
            Obstacle::Stalled(member) => (
                "member-stalled",
                Level::Warn,
                Some(member),
                "The other members commit entries, and it has stored none for several seconds.",
                "It sends its clients away, and does not count toward quorum. Check its disk, and that large \
                 packets reach it.",
            ),
            Obstacle::NoLeader(member) => (
                "member-without-leader",
                Level::Warn,
                Some(member),
                "It is running, and the other members have a leader.",
                "It serves no writes or linearizable reads. Check its connections to the leader.",
            ),
            Obstacle::LinkDown(..) => (
                "link-down",
                Level::Warn,
                None,
                "Both members are running, and another member reaches them.",
                "One more failure can lose quorum. Check routes and firewalls between their peer URLs, in both \
                 directions.",
            ),
            Obstacle::LinkBlocked(_, to) => (
                "link-down",
                Level::Warn,
                Some(to),
                "The connection for large messages has timed out, although small ones arrive.",
                "Large writes can time out. Check the MTU between the two members.",
            ),
            _ => return None,
        };
        let about = about.map(|id| standing.name(id));
        let (evidence, follows) = (evidence.into(), follows.into());
        Some(Finding { id, level, about, what, evidence, follows, mend: String::new() })
    });
    found.chain(placement(standing, view)).collect()
}

fn placement(standing: &Standing<'_>, view: View<'_>) -> Option<Finding> {
    let (name, reason) = (standing.name(standing.leader?), view.replica.leader_reason());
    let follows = match reason {
        LeaderReason::Elected | LeaderReason::Shutdown => return None,
        LeaderReason::Operator => "Priority and distance do not move it while this leader lasts.",
        LeaderReason::DiskSpace => "Free disk space on the previous leader.",
        LeaderReason::NoCommits => {
            "Check the previous leader's disk, and that large packets pass to and from it."
        }
        _ => "To turn such moves off, set --leader-placement=false.",
    };
    Some(Finding {
        id: "leader-moved",
        level: Level::Advice,
        about: None,
        what: format!("The leadership was moved to {name}"),
        evidence: format!("It leads because {}.", reason.describe()),
        follows: follows.into(),
        mend: String::new(),
    })
}
