//! Chooses which of the store's long-running tasks runs next. It is round-robin at three levels: among kinds
//! of tasks, among the clients within a kind, and among a client's tasks.

use alloc::collections::VecDeque;

use super::Queued;
use super::evaluation::Task;

#[derive(Debug, Default)]
pub(super) struct Rotation {
    next_kind: usize,
    next_clients: [u64; 4],
}

impl Rotation {
    pub(super) fn take(&mut self, tasks: &mut VecDeque<Queued>) -> Option<Queued> {
        let (position, _) = tasks.iter().enumerate().min_by_key(|(_, queued)| {
            let kind = kind(&queued.task);
            (kind.wrapping_sub(self.next_kind), queued.client.wrapping_sub(self.next_clients[kind]))
        })?;
        let queued = tasks.remove(position)?;
        self.next_kind = kind(&queued.task) + 1;
        self.next_clients[kind(&queued.task)] = queued.client.wrapping_add(1);
        Some(queued)
    }
}

fn kind(task: &Task) -> usize {
    match task {
        Task::Remove(_) => 0,
        Task::Read(_) => 1,
        Task::Decide(_) => 2,
        Task::Hash(_) => 3,
    }
}
