//! A process that runs the production [start procedure](start), and does not serve yet.
//!
//! The procedure needs the machine's disk, which a madsim task could not borrow. So the fleet (the
//! simulator's driver of all machines) polls the procedure whenever a timer or a response has woken it. A
//! crash drops it at its current `await`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use prost::Message;
use quorra_core::identity::Incarnation;
use quorra_core::replica::{Bootstrap, Options, Recovery, Replica};
use quorra_core::time::{Now, WallTime};
use quorra_core::wal::Found;
use quorra_net::procedures::start::{
    self, Flags, Initial, Probes, Process, Refusal, Started, Step,
};
use quorra_net::procedures::{
    CallError, CopyCheck, Endpoint, Environment, ForcedCopy, HttpAnswer, Level,
};

use super::MILLISECOND;
use crate::chance::Chance;
use crate::disk::Disk;
use crate::disk::directory::LentDisk;
use crate::member::StartError;
use crate::wires::{Read, WireId, Wires, Written};

type Outcome = Result<Started, Refusal<StartError>>;
/// The replica's flags, which depend on its member ID.
pub(super) type MakeOptions = Box<dyn Fn(Option<&Bootstrap>, Incarnation, u64) -> Options>;

/// What the procedure and the fleet pass to each other.
#[derive(Default)]
pub(super) struct Exchange {
    now: Option<Now>,
    /// The response to `GET /members` on the peer port. Without one, the port is closed.
    members: Option<String>,
    pub(super) log: Vec<String>,
    /// The IDs of a new directory.
    pub(super) first: Option<Bootstrap>,
    /// A recovery that the procedure has requested. The fleet runs it, so that it can apply its checks.
    pub(super) recovery: Option<(Step, Recovery)>,
    pub(super) recovered: Option<Box<Replica>>,
}

/// The simulator's implementation of what the start procedure needs from its process.
pub(super) struct Driver<E> {
    pub(super) environment: E,
    pub(super) initial: Option<Initial<E>>,
    pub(super) options: MakeOptions,
    pub(super) incarnation: u64,
    pub(super) chance: Chance,
    pub(super) exchange: Rc<RefCell<Exchange>>,
}

impl<E: Environment + Clone> Process<LentDisk> for Driver<E> {
    type Environment = E;
    type Error = StartError;

    fn now(&self) -> Now {
        self.exchange.borrow().now.expect("each poll sets the time")
    }

    /// The procedure derives the incarnation (the number of this start) from this time. The fleet identifies
    /// processes by incarnation, so the time must not come from a clock that faults can change.
    fn start_time(&self) -> WallTime {
        WallTime((self.incarnation * MILLISECOND).cast_signed())
    }

    fn random(&mut self) -> Result<u64, StartError> {
        Ok(self.chance.bits())
    }

    fn log(&self, _: Level, text: &str) {
        self.exchange.borrow_mut().log.push(text.into());
    }

    fn options(&self, first: Option<&Bootstrap>, incarnation: Incarnation, seed: u64) -> Options {
        (self.options)(first, incarnation, seed)
    }

    fn initial(&mut self) -> Result<Initial<E>, StartError> {
        Ok(self.initial.take().expect("a start may register with a discovery service only once"))
    }

    fn peers(&self) -> E {
        self.environment.clone()
    }

    async fn wait<T>(
        &mut self,
        probes: Option<Probes>,
        work: impl Future<Output = T>,
    ) -> Result<T, StartError> {
        self.exchange.borrow_mut().members = probes.and_then(|it| it.members);
        Ok(work.await)
    }

    fn check_copy_of_etcd(&mut self, _: &ForcedCopy) -> Result<CopyCheck, StartError> {
        unreachable!("the fleet has no etcd to copy")
    }

    fn prepare(&mut self, first: Option<&Bootstrap>, _: &[Found]) -> Result<(), StartError> {
        self.exchange.borrow_mut().first = first.cloned();
        Ok(())
    }

    async fn recover(
        &mut self,
        _: &mut LentDisk,
        step: Step,
        recovery: Recovery,
    ) -> Result<Box<Replica>, StartError> {
        self.exchange.borrow_mut().recovery = Some((step, recovery));
        Ok(poll_fn(|_| {
            self.exchange.borrow_mut().recovered.take().map_or(Poll::Pending, Poll::Ready)
        })
        .await)
    }
}

/// An environment for starts that send no requests: the member is given its IDs, as by a discovery service,
/// and `--force-new-cluster` is never set.
#[derive(Clone)]
pub(super) struct NoRequests;

impl Environment for NoRequests {
    fn now(&self) -> Duration {
        Duration::ZERO
    }

    async fn sleep(&self, _: Duration) {
        unreachable!("such a start waits for nothing");
    }

    async fn ask_peers(
        &self,
        _: &[String],
        _: &str,
        target: &str,
        _: Duration,
    ) -> Vec<Result<HttpAnswer, String>> {
        unreachable!("such a start does not request {target}")
    }

    async fn call<A: Message + Default>(
        &self,
        _: &Endpoint,
        method: &str,
        _: &impl Message,
    ) -> Result<A, CallError> {
        unreachable!("such a start does not call {method}")
    }

    fn log(&self, _: Level, _: &str) {}
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// See the module.
pub(crate) struct Starting {
    procedure: Pin<Box<dyn Future<Output = Outcome>>>,
    disk: LentDisk,
    pub(super) exchange: Rc<RefCell<Exchange>>,
    woken: Arc<Woken>,
    /// What each connection has sent so far.
    heads: BTreeMap<WireId, Vec<u8>>,
}

impl Starting {
    pub(super) fn new<E: Environment + Clone + 'static>(
        mut driver: Driver<E>,
        flags: Flags,
    ) -> Self {
        let (disk, exchange) = (LentDisk::new(), driver.exchange.clone());
        let mut directory = disk.clone();
        let procedure =
            Box::pin(async move { start::start(&mut driver, &mut directory, &flags).await });
        Self { procedure, disk, exchange, woken: Arc::default(), heads: BTreeMap::new() }
    }

    pub(super) fn is_woken(&self) -> bool {
        self.woken.0.load(Ordering::Relaxed)
    }

    pub(super) fn poll(&mut self, disk: &mut Disk, now: Now) -> Poll<Outcome> {
        self.woken.0.store(false, Ordering::Relaxed);
        self.exchange.borrow_mut().now = Some(now);
        let waker = Waker::from(self.woken.clone());
        self.disk.lend(disk, |_| self.procedure.as_mut().poll(&mut Context::from_waker(&waker)))
    }

    pub(super) fn answers_peers(&self) -> bool {
        self.exchange.borrow().members.is_some()
    }

    pub(super) fn serve(&mut self, wire: WireId, wires: &mut Wires) {
        let Some(answer) = &self.exchange.borrow().members else { return };
        let head = self.heads.entry(wire).or_default();
        match wires.read(wire, 1, usize::MAX) {
            Read::Bytes(bytes) => head.extend_from_slice(&bytes),
            Read::Nothing => return,
            Read::End | Read::Broken => return wires.close(wire, 1),
        }
        if head.ends_with(b"\r\n\r\n") {
            let mut rest = answer.as_bytes();
            while let Written::Taken(count) = wires.write(wire, 1, rest) {
                rest = &rest[count..];
            }
        } else if head.len() < 4 || head.starts_with(b"GET ") {
            return;
        }
        wires.close(wire, 1);
    }
}
