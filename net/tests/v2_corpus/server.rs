//! What a scenario is replayed against: an in-memory member here, and real servers in
//! `server/tests/end_to_end/profiles.rs`.

use quorra_net::http::{Headers, Request};

/// The sequence number of a request to a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestNumber(pub(crate) u64);

/// The recipient of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target<'a> {
    /// The server under test.
    Main,
    /// The member behind the server under test if that is a proxy, and otherwise the server itself.
    Direct,
    /// The member at this client URL.
    At(&'a str),
}

/// The part of a response that has arrived so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct Received {
    pub(crate) status: u16,
    pub(crate) headers: Headers,
    pub(crate) body: Vec<u8>,
    pub(crate) begun: bool,
    pub(crate) ended: bool,
}

impl Received {
    pub(crate) fn header(&self, name: &str) -> Option<String> {
        self.headers.first(name).map(|value| String::from_utf8_lossy(value).into_owned())
    }
}

/// A server and its clock, which may be virtual.
pub(crate) trait Server {
    /// Begins a request.
    fn ask(&mut self, target: Target<'_>, request: &Request) -> RequestNumber;

    /// The part of the response that has arrived so far.
    fn answer(&self, number: RequestNumber) -> &Received;

    /// Like `answer`, but also ends the request.
    fn take(&mut self, number: RequestNumber) -> Received;

    /// Waits for the response's headers.
    fn settle(&mut self, number: RequestNumber);

    /// Waits for the end of the response. Returns false on a timeout.
    fn finish(&mut self, number: RequestNumber) -> bool;

    /// Lets milliseconds pass.
    fn pass(&mut self, milliseconds: u64);

    /// The wall time in nanoseconds.
    fn wall(&self) -> i64;
}
