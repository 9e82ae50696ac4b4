//! One iteration of the event loop (a turn): which connections are served in which order, and for
//! how long.
//!
//! ```text
//! input from peers and the disk          a process that was paused must read the heartbeats that it
//!                                        missed before it may start an election
//! timers, then new connections
//! clients, round robin                   until the turn's budget is spent
//! clients with long responses            one piece each, for a shorter time
//! one flush
//! ```
//!
//! A connection that is not served within the budget keeps its place in its queue, and the next turn starts
//! at once.
//!
//! The *machine* holds the server's logic, and does no I/O. A *driver* does the I/O for it: production and
//! the simulator each have one, and both run this code. At the *flush*, the machine processes the turn's
//! inputs as one batch.

use std::collections::VecDeque;

use quorra_core::time::{Duration, Instant, Now};

use crate::machine::{ConnectionId, Input, Machine};
use crate::statistics::Step;

/// The most bytes that one turn reads from all clients together.
const BYTES_MAX: usize = 1 << 20;
/// How long clients may be read from in a turn.
const TIME_MAX: Duration = Duration::from_millis(2);
/// How long after its start a turn with few ordinary clients stops sending long responses. The time is short
/// because a client's write takes three turns, and long responses delay each of them.
const BULK_TIME_MAX: Duration = Duration::from_micros(250);

/// Connections that are ready for I/O. The driver must not add one that is already queued.
#[derive(Debug, Default)]
pub struct Ready {
    members: VecDeque<ConnectionId>,
    clients: VecDeque<ConnectionId>,
    bulk: VecDeque<ConnectionId>,
}

impl Ready {
    /// Appends a connection to the queue of members or of clients.
    pub fn add(&mut self, connection: ConnectionId, is_member: bool) {
        match is_member {
            true => self.members.push_back(connection),
            false => self.clients.push_back(connection),
        }
    }

    /// Adds a client that is being sent a long response. Other clients are served first.
    pub fn add_bulk(&mut self, connection: ConnectionId) {
        self.bulk.push_back(connection);
    }

    /// Whether nobody waits for the next turn.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.members.is_empty() && self.clients.is_empty() && self.bulk.is_empty()
    }
}

/// The I/O operations that a turn needs from a driver.
pub trait Driver {
    /// A fatal error of the driver.
    type Error;

    /// The machine for which this driver does the I/O.
    fn machine(&mut self) -> &mut impl Machine;

    /// The queues of connections that are ready for I/O.
    fn ready(&mut self) -> &mut Ready;

    /// Writes a connection's pending output, and reads from it once. Returns the number of bytes read.
    ///
    /// # Errors
    /// See [`Self::Error`].
    fn serve(&mut self, now: Now, connection: ConnectionId) -> Result<usize, Self::Error>;

    /// Passes the results of disk operations, jobs and connection attempts to the machine.
    fn tell_answers(&mut self, now: Now);

    /// Passes newly accepted connections to the machine.
    fn accept(&mut self, now: Now);

    /// Whether the driver's clock is still before `time`.
    fn is_before(&mut self, time: Instant) -> bool;

    /// Marks the end of a step, for a driver that times the steps.
    fn done(&mut self, _step: Step) {}
}

/// Passes one turn's inputs to the machine, ending with the flush. The driver must then perform the
/// machine's actions.
///
/// # Errors
/// The driver's.
pub fn gather<D: Driver>(driver: &mut D, now: Now) -> Result<(), D::Error> {
    // Read the deadline before any input. Input from peers and the disk creates work for the flush, which
    // would make the machine look due and cause a needless check of every timer. If that input does make a
    // timer due, the next turn starts at once.
    let is_due = driver.machine().deadline() <= now.monotonic;
    for _ in 0..driver.ready().members.len() {
        if let Some(id) = driver.ready().members.pop_front() {
            driver.serve(now, id)?;
        }
    }
    driver.tell_answers(now);
    driver.done(Step::Members);
    if is_due {
        driver.machine().input(now, Input::Tick);
        driver.done(Step::Tick);
    }
    driver.accept(now);
    let (others, bulk) = (driver.ready().clients.len(), driver.ready().bulk.len());
    serve_clients(driver, now)?;
    serve_bulk(driver, now, bulk, others)?;
    driver.machine().input(now, Input::Flush);
    driver.done(Step::Flush);
    Ok(())
}

/// Serves each ready client once, until the turn's time or byte budget is spent.
fn serve_clients<D: Driver>(driver: &mut D, now: Now) -> Result<(), D::Error> {
    let until = now.monotonic + TIME_MAX;
    let mut received = 0;
    for _ in 0..driver.ready().clients.len() {
        if received >= BYTES_MAX || !driver.is_before(until) {
            return Ok(());
        }
        if let Some(id) = driver.ready().clients.pop_front() {
            received += driver.serve(now, id)?;
            driver.done(Step::Client);
        }
    }
    Ok(())
}

/// Serves up to `count` connections with long responses, and always at least one.
///
/// `others` is the number of ordinary clients in this turn. That many long responses may use the full
/// `TIME_MAX`, and further ones only `BULK_TIME_MAX`, so that neither kind starves the other.
fn serve_bulk<D: Driver>(
    driver: &mut D,
    now: Now,
    count: usize,
    others: usize,
) -> Result<(), D::Error> {
    for served in 0..count {
        let time = if served < others { TIME_MAX } else { BULK_TIME_MAX };
        if served > 0 && !driver.is_before(now.monotonic + time) {
            break;
        }
        if let Some(id) = driver.ready().bulk.pop_front() {
            driver.serve(now, id)?;
            driver.done(Step::Client);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Action;

    /// Records the inputs that it receives.
    #[derive(Default)]
    struct Recorder(Vec<String>);

    impl Machine for Recorder {
        fn input(&mut self, _now: Now, input: Input<'_>) {
            self.0.push(format!("{input:?}"));
        }

        fn next_action(&mut self) -> Option<Action> {
            None
        }

        fn deadline(&self) -> Instant {
            Instant(0)
        }

        fn output(&mut self, _connection: ConnectionId) -> &[u8] {
            &[]
        }

        fn written(&mut self, _now: Now, _connection: ConnectionId, _bytes: usize) {}
    }

    /// Reads a given number of bytes from each connection.
    #[derive(Default)]
    struct Reader {
        told: Recorder,
        ready: Ready,
        bytes: usize,
        /// How long each connection takes, and the time that has passed.
        each: Duration,
        time: Instant,
    }

    impl Driver for Reader {
        type Error = String;

        fn machine(&mut self) -> &mut impl Machine {
            &mut self.told
        }

        fn ready(&mut self) -> &mut Ready {
            &mut self.ready
        }

        fn serve(&mut self, _now: Now, connection: ConnectionId) -> Result<usize, String> {
            self.told.0.push(format!("{}", connection.0));
            self.time = self.time + self.each;
            Ok(self.bytes)
        }

        fn tell_answers(&mut self, _now: Now) {
            self.told.0.push("answers".to_owned());
        }

        fn accept(&mut self, _now: Now) {
            self.told.0.push("accept".to_owned());
        }

        fn is_before(&mut self, time: Instant) -> bool {
            self.time < time
        }
    }

    #[test]
    fn members_come_first_and_clients_as_far_as_the_budget_goes() {
        let mut driver = Reader { bytes: BYTES_MAX / 2, ..Reader::default() };
        for id in [2, 4, 6] {
            driver.ready.add(ConnectionId(id), false);
            driver.ready.add(ConnectionId(id + 1), true);
        }
        gather(&mut driver, Now::default()).expect("nothing fails");
        let expected = ["3", "5", "7", "answers", "Tick", "accept", "2", "4", "Flush"];
        assert_eq!(driver.told.0, expected);
        assert!(!driver.ready.is_empty(), "the last client keeps its place");
        driver.told.0.clear();
        gather(&mut driver, Now::default()).expect("nothing fails");
        assert_eq!(driver.told.0, ["answers", "Tick", "accept", "6", "Flush"]);
        assert!(driver.ready.is_empty());
    }

    #[test]
    fn long_responses_come_last_and_keep_their_share() {
        for (others, expected) in [(0, "7"), (1, "0 7"), (2, "0 1 7 8"), (6, "0 1 2 3 7")] {
            let mut driver = Reader { each: TIME_MAX / 4, ..Reader::default() };
            (7..10).for_each(|id| driver.ready.add_bulk(ConnectionId(id)));
            (0..others).for_each(|id| driver.ready.add(ConnectionId(id), false));
            gather(&mut driver, Now::default()).expect("nothing fails");
            assert_eq!(driver.told.0.join(" "), format!("answers Tick accept {expected} Flush"));
        }
    }
}
