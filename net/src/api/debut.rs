//! Answers that wait for the last moments of a member's start.
//!
//! etcd serves nobody before it is published and its cluster has a version. A member here serves at once, so
//! whoever has just read a key might be told that it is unhealthy and of no version. Both are one write away
//! as soon as there is a leader: so they are waited for, a second at most.

use std::fmt;

use quorra_core::replica::Reply;
use quorra_core::time::{Duration, Instant};

use super::{Begun, Exchange, Outcome, View};

const PATIENCE: Duration = Duration::from_secs(1);
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// Begins a request once the start is complete; at once if there is no leader who could complete it.
pub(super) fn after(view: View<'_>, begin: impl Fn(View<'_>) -> Begun + 'static) -> Begun {
    if !is_under_way(view) {
        return begin(view);
    }
    let now = view.now.monotonic;
    let debut = Debut { begin, next_look: now + LOOK_INTERVAL, end: now + PATIENCE, begun: None };
    (Outcome::Wait, Some(Box::new(debut)))
}

/// Whether the member list has this member's name.
pub(super) fn is_published(view: View<'_>) -> bool {
    view.replica.member().is_some_and(|member| !member.name.is_empty())
}

fn is_under_way(view: View<'_>) -> bool {
    let is_complete = is_published(view) && view.replica.cluster_version().is_some();
    !is_complete && view.replica.raft().leader().is_some()
}

struct Debut<F> {
    begin: F,
    next_look: Instant,
    end: Instant,
    /// Hears replies and deadlines once the waiting is over.
    begun: Option<Box<dyn Exchange>>,
}

impl<F> fmt::Debug for Debut<F> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Debut").field("begun", &self.begun).finish_non_exhaustive()
    }
}

impl<F: Fn(View<'_>) -> Begun> Exchange for Debut<F> {
    fn on_reply(&mut self, reply: Reply, view: View<'_>) -> Outcome {
        self.begun.as_mut().expect("waiting asks nothing").on_reply(reply, view)
    }

    fn deadline(&self) -> Option<Instant> {
        self.begun.as_ref().map_or(Some(self.next_look), |begun| begun.deadline())
    }

    fn on_deadline(&mut self, view: View<'_>) -> Outcome {
        if let Some(begun) = &mut self.begun {
            return begun.on_deadline(view);
        }
        if is_under_way(view) && view.now.monotonic < self.end {
            self.next_look = view.now.monotonic + LOOK_INTERVAL;
            return Outcome::Wait;
        }
        let outcome;
        (outcome, self.begun) = (self.begin)(view);
        outcome
    }
}
