//! Lets a workload wait in async code. The workload is madsim's main task, and while it waits, the simulated
//! machines (the fleet) and its other tasks run.

use prost::Message;

use super::calls::{Failure, grpc};
use super::{BACKUP_PATIENCE, MILLISECOND, SECOND, Workload};
use crate::check::{Verdict, Violation};
use crate::tasks::{self, Scheduler};

/// A workload that can wait. It must call `Fleet::tick_every`, so that there is always a next event.
pub(crate) trait Waiting: Workload {
    /// The minimum time between two evaluations of a wait condition.
    const LOOK_INTERVAL: u64 = MILLISECOND;

    /// The scheduler of the workload's other tasks, if it has any.
    fn scheduler(&self) -> Option<&Scheduler> {
        None
    }

    /// Handles the requests and reports that the workload's tasks have queued.
    fn take_mail(&mut self) -> Verdict {
        Ok(())
    }

    /// Handles events until the condition holds, but at most for this long. Returns whether it holds.
    async fn wait_until(
        &mut self,
        limit: u64,
        condition: impl Fn(&Self) -> bool,
    ) -> Result<bool, Violation> {
        let (end, mut look) = (self.fleet().now + limit, 0);
        self.take_mail()?;
        self.react()?;
        loop {
            while let Some(scheduler) = self.scheduler().filter(|it| !it.is_idle()) {
                scheduler.run_until_idle().await;
                self.fleet().advance_to(tasks::now());
                self.take_mail()?;
                self.react()?;
            }
            let now = self.fleet().now;
            if now >= look.min(end) {
                let holds = condition(self);
                if holds || now >= end {
                    return Ok(holds);
                }
                look = now + Self::LOOK_INTERVAL;
            }
            self.step()?;
        }
    }

    /// Handles events for this long.
    async fn wait(&mut self, time: u64) -> Verdict {
        self.wait_until(time, |_| false).await.map(drop)
    }

    /// Calls a unary gRPC method, with the default timeout of `quorractl`.
    async fn ask<A: Message + Default>(
        &mut self,
        seat: usize,
        method: &str,
        request: &impl Message,
    ) -> Result<Result<A, Failure>, Violation> {
        let reply = self.fleet().call(seat, &grpc(method, &request.encode_to_vec()));
        self.wait_until(5 * SECOND, |_| reply.is_ready()).await?;
        Ok(reply.message())
    }

    /// Waits for the backup of this member's cluster, if there is one, and checks a restore.
    async fn await_backup(&mut self, seat: usize) -> Verdict {
        let Some(goal) = self.fleet().backup_goal(seat) else { return Ok(()) };
        let end = self.fleet().now + BACKUP_PATIENCE;
        while !self.fleet().is_backed_up(seat, goal) && self.fleet().now < end {
            self.wait(SECOND / 4).await?;
        }
        self.fleet().check_backup(seat, goal)
    }
}
