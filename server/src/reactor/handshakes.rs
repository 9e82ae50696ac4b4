//! Accepts connections on TLS listeners, and runs their handshakes outside the event loop.
//!
//! A handshake costs as much CPU time as a hundred requests, and a client may never finish it. So one thread
//! for peer listeners and one for all others run the handshakes, and pass established connections to the
//! reactor. A flood of clients delays other clients, but not heartbeats or peers that reconnect.
//!
//! A connection is *idle* if it has not sent a complete `ClientHello`, or was refused. Closing it wastes no
//! handshake work, so it is the first to be evicted when new connections need its slot.
//!
//! # Invariants
//! - The number of handshakes is limited. A new one evicts the oldest connection that has not sent a complete
//!   `ClientHello` or was refused. If there are few of those, new connections wait in the listen backlog
//!   until a handshake finishes or is evicted for being slow.
//! - Every handshake completes or fails in bounded time.
//! - A connection reaches the reactor only after the configured checks of its certificate and, for a peer,
//!   of its source address.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::time::{Duration, Instant};

use mio::{Events, Interest, Poll, Token, Waker};
use quorra_net::host::Listener;

use super::handshake::{Handshake, NewConnection, Progress};
use super::listeners::{ACCEPTED_MAX, Listening, Secure};
use super::rejections::Rejections;
use super::socket::Socket;
use crate::system::threads;
use crate::transport::tls::origin;

/// How long a handshake may take.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// How long after being accepted a handshake may keep its slot while other connections wait for one.
const PLACE_TIME_MIN: Duration = Duration::from_secs(1);
/// Idle connections are protected from immediate eviction in up to `1 / PROTECTED_PART` of the slots.
///
/// Every client is idle until its `ClientHello` arrives. If stalled handshakes held all other slots, a new
/// client would otherwise always be the one evicted.
const PROTECTED_PART: usize = 8;
/// How long a refused connection stays open so that the client can read the error.
const LINGER: Duration = Duration::from_millis(500);
/// How long accepting pauses when file descriptors or memory run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The capacity of the queue of established connections. The reactor drains it whenever it is woken.
const NEW_CONNECTIONS_MAX: usize = 64;
/// The most events that one poll returns. The rest stay queued in the kernel.
const EVENTS_MAX: usize = 256;

const WAKER: Token = Token(usize::MAX);
/// Listeners have this token and those below it; handshakes count up from zero.
const FIRST_LISTENER: usize = usize::MAX - 1;

/// The reactor's handle to the handshake threads.
#[derive(Debug)]
pub(super) struct Handshakes {
    new_connections: Receiver<NewConnection>,
    /// When set, the threads exit at their next wakeup.
    is_closed: Arc<AtomicBool>,
    wakers: Vec<Arc<Waker>>,
}

impl Drop for Handshakes {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::Release);
        self.wakers.iter().for_each(|waker| drop(waker.wake()));
    }
}

impl Handshakes {
    /// Starts one thread for peer listeners and one for the others, where there are any. Each runs at most
    /// `under_way_max` handshakes, and wakes the reactor for every established connection.
    pub(super) fn start(
        listeners: Vec<Listening>,
        under_way_max: usize,
        waker: &Arc<Waker>,
    ) -> io::Result<Self> {
        let (sender, new_connections) = sync_channel(NEW_CONNECTIONS_MAX);
        let (peers, clients): (Vec<_>, Vec<_>) =
            listeners.into_iter().partition(|listening| listening.kind() == Listener::Peer);
        let mut handshakes =
            Self { new_connections, is_closed: Arc::default(), wakers: Vec::new() };
        for (name, listeners) in [("tls-peers", peers), ("tls-clients", clients)] {
            if !listeners.is_empty() {
                let thread =
                    HandshakeThread::new(listeners, under_way_max, sender.clone(), waker.clone())?;
                handshakes.wakers.push(Arc::clone(&thread.waker));
                let is_closed = Arc::clone(&handshakes.is_closed);
                threads::spawn(name, move || thread.run(&is_closed))?;
            }
        }
        Ok(handshakes)
    }

    /// The next established connection. The event loop can call this until it returns `None` without getting
    /// stuck, because it takes over connections faster than handshakes produce them.
    pub(super) fn next(&self) -> Option<NewConnection> {
        self.new_connections.try_recv().ok()
    }
}

/// The reactor has stopped.
struct Gone;

/// The result of checking a connection's source address against its certificate.
type Verdict = (Token, Result<(), String>);

/// The state of one handshake thread: its listeners and its handshakes.
struct HandshakeThread {
    poll: Poll,
    listeners: Vec<Listening>,
    /// No accepting before this time.
    accept_after: Instant,
    handshakes: BTreeMap<Token, Handshake>,
    /// Connections that have not sent a complete `ClientHello` or were refused, oldest first.
    idle: BTreeSet<Token>,
    next_token: usize,
    under_way_max: usize,
    /// The deadline of each handshake, earliest first.
    deadlines: BTreeSet<(Instant, Token)>,
    /// Carries the results of source address checks from their threads.
    origins: (Sender<Verdict>, Receiver<Verdict>),
    waker: Arc<Waker>,
    new_connections: SyncSender<NewConnection>,
    reactor: Arc<Waker>,
    rejections: Rejections,
    buffer: Vec<u8>,
}

impl HandshakeThread {
    fn new(
        mut listeners: Vec<Listening>,
        under_way_max: usize,
        new_connections: SyncSender<NewConnection>,
        reactor: Arc<Waker>,
    ) -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        for (position, listener) in listeners.iter_mut().enumerate() {
            listener.register(poll.registry(), Token(FIRST_LISTENER - position))?;
        }
        Ok(Self {
            poll,
            listeners,
            accept_after: Instant::now(),
            handshakes: BTreeMap::new(),
            idle: BTreeSet::new(),
            next_token: 0,
            under_way_max,
            deadlines: BTreeSet::new(),
            origins: channel(),
            waker,
            new_connections,
            reactor,
            rejections: Rejections::new(Instant::now()),
            buffer: vec![0; quorra_net::tls::RECEIVED_BYTES_MAX],
        })
    }

    fn run(mut self, is_closed: &AtomicBool) {
        let mut events = Events::with_capacity(EVENTS_MAX);
        while !is_closed.load(Ordering::Acquire) {
            let timeout = self.timeout(Instant::now());
            match self.poll.poll(&mut events, timeout) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => {
                    return log::error!(error:% = error; "the TLS listeners have stopped, because \
                                                         polling failed. Restart the member");
                }
                _ => {}
            }
            for event in &events {
                match event.token() {
                    WAKER => {}
                    Token(listener) if listener > FIRST_LISTENER - self.listeners.len() => {
                        self.listeners[FIRST_LISTENER - listener].on_event();
                    }
                    token => {
                        if self.advance(token).is_err() {
                            return;
                        }
                    }
                }
            }
            if self.take_origins().is_err() {
                return;
            }
            self.expire(Instant::now());
            self.accept(Instant::now());
        }
    }

    fn timeout(&self, now: Instant) -> Option<Duration> {
        let deadline = self.deadlines.first().map(|(at, _)| *at);
        let waiting = self.listeners.iter().any(Listening::is_ready);
        let accept = waiting.then(|| match self.place_is_free_at() {
            Some(at) => at.max(self.accept_after),
            None => self.accept_after,
        });
        let first = deadline.into_iter().chain(accept).min()?;
        // Poll timeouts are in whole milliseconds. Add one to avoid waking just before the deadline.
        Some(if first > now { first - now + Duration::from_millis(1) } else { Duration::ZERO })
    }

    /// When the first handshake may be evicted to free a slot; `None` while there is room.
    fn place_is_free_at(&self) -> Option<Instant> {
        if self.room() > 0 {
            return None;
        }
        self.deadlines.first().map(|(at, _)| *at - HANDSHAKE_TIME_MAX + PLACE_TIME_MIN)
    }

    /// How many connections may be accepted now. Slots of idle handshakes count as free, except protected ones.
    fn room(&self) -> usize {
        let protected = self.under_way_max.div_ceil(PROTECTED_PART);
        self.under_way_max
            .saturating_sub(self.handshakes.len() - self.idle.len().saturating_sub(protected))
    }

    fn accept(&mut self, now: Instant) {
        if now < self.accept_after {
            return;
        }
        for position in 0..self.listeners.len() {
            if let Some(at) = self.place_is_free_at() {
                if at > now {
                    return;
                }
                self.make_room(now);
            }
            let most = self.room().min(ACCEPTED_MAX);
            let (accepted, error) = self.listeners[position].accept(most);
            for (socket, remote) in accepted {
                self.welcome(now, position, socket, remote);
            }
            while self.handshakes.len() > self.under_way_max
                && let Some(oldest) = self.idle.first().copied()
            {
                self.dismiss(
                    oldest,
                    "too many TLS handshakes are in progress, and this connection was idle",
                );
            }
            if let Some(error) = error {
                log::warn!(
                    error:% = error;
                    "cannot accept connections; retrying. Check the open file limit"
                );
                self.accept_after = now + ACCEPT_PAUSE;
            }
        }
    }

    /// Evicts the handshakes that have held a slot for `PLACE_TIME_MIN`, and those that were refused.
    fn make_room(&mut self, now: Instant) {
        let enough = now + HANDSHAKE_TIME_MAX - PLACE_TIME_MIN;
        while let Some((_, token)) = self.deadlines.first().filter(|(at, _)| *at <= enough) {
            let token = *token;
            self.dismiss(
                token,
                "too many TLS handshakes are in progress, and this handshake took too long",
            );
        }
    }

    fn welcome(&mut self, now: Instant, listener: usize, mut socket: Socket, remote: String) {
        let token = Token(self.next_token);
        self.next_token += 1;
        let interests = Interest::READABLE | Interest::WRITABLE;
        if let Err(error) = self.poll.registry().register(socket.source(), token, interests) {
            return log::warn!(
                error:% = error;
                "cannot register a connection for polling, so it was closed"
            );
        }
        let until = now + HANDSHAKE_TIME_MAX;
        self.deadlines.insert((until, token));
        // A new socket is writable, so `advance` runs soon and determines whether the handshake is idle.
        self.handshakes.insert(token, Handshake::new(socket, listener, remote, until));
    }

    fn advance(&mut self, token: Token) -> Result<(), Gone> {
        let Some(handshake) = self.handshakes.get_mut(&token) else { return Ok(()) };
        let secure = secure(&self.listeners, handshake.listener);
        let progress = handshake.advance(secure, &mut self.buffer);
        match handshake.is_idle() {
            true => self.idle.insert(token),
            false => self.idle.remove(&token),
        };
        match progress {
            Progress::Waits => {}
            Progress::Done => return self.check_origin(token),
            Progress::Plain => return self.hand_over(token),
            Progress::Refused(reason) => {
                self.refuse(token, &reason);
                self.linger(token, Instant::now());
            }
            Progress::Silent => self.forget(token),
            Progress::Gone(reason) => {
                self.refuse(token, &reason);
                self.forget(token);
            }
        }
        Ok(())
    }

    /// Checks a peer's source address against the names in its certificate. DNS lookups can block, so they
    /// run on another thread.
    fn check_origin(&mut self, token: Token) -> Result<(), Gone> {
        let Some(handshake) = self.handshakes.get(&token) else { return Ok(()) };
        let names = handshake.names_of_origin(secure(&self.listeners, handshake.listener));
        let (Some(names), Some(address)) = (names, handshake.address()) else {
            return self.hand_over(token);
        };
        if names.addresses.iter().any(|named| named.to_canonical() == address) {
            return self.hand_over(token);
        }
        let (sender, waker) = (self.origins.0.clone(), self.waker.clone());
        let check = move || {
            // Both fail only if the handshake thread has exited.
            let _gone = sender.send((token, origin::check(address, &names)));
            let _gone = waker.wake();
        };
        if let Err(error) = threads::spawn("origin", check) {
            self.refuse(token, &format!("cannot look up the DNS names of the peer: {error}"));
            self.forget(token);
        }
        Ok(())
    }

    fn take_origins(&mut self) -> Result<(), Gone> {
        while let Ok((token, verdict)) = self.origins.1.try_recv() {
            match verdict {
                Ok(()) => self.hand_over(token)?,
                Err(reason) => {
                    self.refuse(token, &reason);
                    self.forget(token);
                }
            }
        }
        Ok(())
    }

    /// Passes a connection to the reactor. Blocks while the queue is full, which also pauses accepting.
    fn hand_over(&mut self, token: Token) -> Result<(), Gone> {
        let Some(mut handshake) = self.remove(token) else { return Ok(()) };
        if let Err(error) = self.poll.registry().deregister(handshake.socket.source()) {
            log::warn!(
                error:% = error;
                "cannot pass a TLS connection to the event loop, so it was closed"
            );
            return Ok(());
        }
        let kind = self.listeners[handshake.listener].kind();
        let secure = secure(&self.listeners, handshake.listener);
        let new_connection = handshake.into_new_connection(kind, secure);
        self.new_connections.send(new_connection).map_err(|_| Gone)?;
        self.reactor.wake().map_err(|_| Gone)
    }

    fn refuse(&mut self, token: Token, reason: &str) {
        if let Some(handshake) = self.handshakes.get(&token) {
            let kind = self.listeners[handshake.listener].kind();
            self.rejections.tell(Instant::now(), kind, &handshake.remote, reason);
        }
    }

    /// Keeps a refused connection open for `LINGER`, so that the client can read the error.
    fn linger(&mut self, token: Token, now: Instant) {
        let Some(handshake) = self.handshakes.get_mut(&token) else { return };
        self.deadlines.remove(&(handshake.until, token));
        handshake.until = now + LINGER;
        self.deadlines.insert((handshake.until, token));
    }

    fn expire(&mut self, now: Instant) {
        while let Some((_, token)) = self.deadlines.first().filter(|(at, _)| *at <= now) {
            let token = *token;
            self.dismiss(token, "the TLS handshake took too long");
        }
    }

    /// Closes a connection, and logs the reason unless it was already refused.
    fn dismiss(&mut self, token: Token, reason: &str) {
        if self.handshakes.get(&token).is_some_and(|handshake| !handshake.is_leaving()) {
            self.refuse(token, reason);
        }
        self.forget(token);
    }

    fn forget(&mut self, token: Token) {
        drop(self.remove(token));
    }

    fn remove(&mut self, token: Token) -> Option<Handshake> {
        let handshake = self.handshakes.remove(&token)?;
        self.deadlines.remove(&(handshake.until, token));
        self.idle.remove(&token);
        Some(handshake)
    }
}

/// The TLS configuration of the listener at `position`.
fn secure(listeners: &[Listening], position: usize) -> &Secure {
    listeners[position].secure().expect("only listeners with TLS have a handshake thread")
}
