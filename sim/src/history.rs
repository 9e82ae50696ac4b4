//! The clients' requests and responses, with their times, for the checkers.

use quorra_core::replica::{Failure, Header, Request, Response};
use quorra_core::store::v2::auth::Claim;

/// How an operation ended.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// It has not ended.
    Open,
    /// It got a response.
    Answered(Header, Box<Response>),
    /// It was refused; it may still have happened unless [`is_definite`] says otherwise.
    Refused(Failure),
    /// No response will come, as after a crash of the member. The operation may have taken effect.
    Lost,
}

/// Whether this failure guarantees that the request has not taken effect and never will.
#[must_use]
pub fn is_definite(failure: Failure) -> bool {
    matches!(
        failure,
        Failure::TooLarge
            | Failure::NoLeader
            | Failure::TooManyRequests
            | Failure::NoSpace
            | Failure::MemoryLimit(_)
            | Failure::Corrupt
            | Failure::Membership(_)
    )
}

/// One operation of one client.
#[derive(Clone, Debug)]
pub struct Operation {
    /// Its number among all calls of the run, as the trace names it.
    pub call: usize,
    /// The index of the machine that got the request.
    pub seat: usize,
    /// When it was sent, in virtual nanoseconds.
    pub started: u64,
    /// When the operation ended, or `u64::MAX` while it is open.
    pub ended: u64,
    /// The client's request.
    pub request: Request,
    /// See [`History::behind_gates`].
    pub gated: bool,
    /// How the operation ended.
    pub outcome: Outcome,
}

impl Operation {
    /// The v2 callers that this operation's log entry may carry. `None` is an entry without a caller.
    #[must_use]
    pub fn claims(&self) -> Vec<Option<&Claim>> {
        let said = self.request.claim();
        if self.gated && said.is_some() { vec![said, None] } else { vec![said] }
    }
}

/// All operations of a run, in the order of their start.
#[derive(Debug, Default)]
pub struct History {
    gated: bool,
    calls: usize,
    operations: Vec<Operation>,
}

impl History {
    /// A history of requests that pass through the v2 HTTP API's authentication (the "gate"). Their log
    /// entries name no caller if the receiving member believed that v2 authentication was disabled.
    #[must_use]
    pub fn behind_gates() -> Self {
        Self { gated: true, ..Self::default() }
    }

    /// Allocates the number of a new call. Calls that are not recorded in this history get their numbers here
    /// too.
    pub fn next_call(&mut self) -> usize {
        self.calls += 1;
        self.calls
    }

    /// An operation begins; its number is returned.
    pub fn begin(&mut self, seat: usize, now: u64, request: Request) -> usize {
        let (started, ended) = (now, u64::MAX);
        let (call, gated, outcome) = (self.next_call(), self.gated, Outcome::Open);
        self.operations.push(Operation { call, seat, started, ended, request, gated, outcome });
        self.operations.len() - 1
    }

    /// An operation ends.
    pub fn end(&mut self, operation: usize, now: u64, outcome: Outcome) {
        let operation = &mut self.operations[operation];
        assert!(matches!(operation.outcome, Outcome::Open), "an operation ends once");
        (operation.ended, operation.outcome) = (now, outcome);
    }

    /// All of them.
    #[must_use]
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }
}
