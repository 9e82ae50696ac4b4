//! The channel that returns job results from worker threads to the event loop.

use std::sync::Arc;
use std::sync::mpsc::Sender;

use quorra_core::replica::{JobId, JobResult};

/// Brings the result of a job to the event loop.
#[derive(Clone)]
pub(crate) struct ResultSender {
    sender: Sender<(JobId, JobResult)>,
    wake: Arc<dyn Fn() + Send + Sync>,
}

impl ResultSender {
    pub(crate) fn new(
        sender: Sender<(JobId, JobResult)>,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        Self { sender, wake: Arc::new(wake) }
    }

    pub(crate) fn deliver(&self, id: JobId, result: JobResult) {
        // Fails only when the event loop has ended.
        let _gone = self.sender.send((id, result));
        (self.wake)();
    }
}
