//! Programs that use etcd's Go client, and the rules for what they see of an impaired member.

use std::time::Duration;

use prost::Message;
use quorra_net::proto::{PutRequest, PutResponse, RangeRequest, RangeResponse};

use super::{GoCall, GoClient, Scenario};
use crate::chance::nanos;
use crate::check::Rule;

const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The deadline of each call in `expect_unnoticed`. Calls that begin at least this long after the start of a
/// fault must not fail.
const GRACE: Duration = Duration::from_secs(5);

impl Scenario {
    /// A client with these endpoints. Its first call goes to the first of them.
    pub fn go_client(&mut self, endpoints: &[usize]) -> GoClient {
        let mut client = GoClient::new(&mut self.world.fleet, endpoints);
        self.drive(&mut client, POLL_INTERVAL * 10);
        client
    }

    /// Begins a call, and returns its index in [`GoClient::calls`]. No time passes.
    pub fn go_call(
        &self,
        client: &mut GoClient,
        method: &'static str,
        request: &impl Message,
        timeout: Duration,
    ) -> usize {
        client.begin(self.world.fleet.now, method, request.encode_to_vec(), nanos(timeout))
    }

    /// Lets time pass while the client works.
    #[track_caller]
    pub fn drive(&mut self, client: &mut GoClient, time: Duration) {
        let end = self.now() + time;
        while self.now() < end {
            let verdict = client.poll(&mut self.world.fleet);
            self.check(verdict);
            self.wait(POLL_INTERVAL);
        }
    }

    /// A client with these endpoints writes and reads while `fault` lasts, and while it is healed.
    ///
    /// No read may fail or be stale, no write may be applied twice, and no write may fail that begins five
    /// seconds or more after the fault began.
    #[track_caller]
    pub fn expect_unnoticed(
        &mut self,
        endpoints: &[usize],
        lasts: Duration,
        fault: impl Fn(&mut Self),
    ) {
        let (mut client, mut pairs) = (self.go_client(endpoints), Vec::new());
        let all = RangeRequest { key: "go/".into(), range_end: "go0".into(), ..Default::default() };
        let count = RangeRequest { count_only: true, ..all.clone() };
        let late = nanos(self.now() + GRACE);
        fault(self);
        for time in [lasts, GRACE] {
            let end = self.now() + time;
            while self.now() < end {
                let put =
                    PutRequest { key: format!("go/{}", pairs.len()).into(), ..Default::default() };
                let write = self.go_call(&mut client, "etcdserverpb.KV/Put", &put, GRACE);
                pairs.push((
                    write,
                    self.go_call(&mut client, "etcdserverpb.KV/Range", &count, GRACE),
                ));
                self.drive(&mut client, Duration::from_millis(110));
            }
            self.heal();
            endpoints.iter().for_each(|at| self.heal_disk(*at));
        }
        self.drive(&mut client, GRACE);
        let stored: RangeResponse =
            self.call(endpoints[0], "etcdserverpb.KV/Range", &all).expect("the fault is over");
        let twice = stored.kvs.iter().find(|it| it.version > 1);
        self.check(
            Rule::AppliedOnce.require(twice.is_none(), || format!("the store has {twice:?}")),
        );
        let acknowledged = Vec::from_iter(pairs.iter().filter_map(|(write, _)| {
            let (at, response) = result::<PutResponse>(&client.calls[*write])?;
            Some((at, response.header?.revision))
        }));
        let is_kept =
            acknowledged.iter().all(|(_, it)| stored.kvs.iter().any(|kv| kv.mod_revision == *it));
        self.check(Rule::KeptWrite.require(is_kept, || format!("the store has {stored:?}")));
        for (write, read) in pairs.iter().map(|it| (&client.calls[it.0], &client.calls[it.1])) {
            assert!(
                write.began < late || result::<()>(write).is_some(),
                "a late write fails: {write:?}"
            );
            let revision = result::<RangeResponse>(read).and_then(|it| Some(it.1.header?.revision));
            let newest = acknowledged.iter().filter(|it| it.0 <= read.began).map(|it| it.1).max();
            assert!(revision >= newest.or(Some(0)), "a read fails or is stale: {read:?}");
        }
    }
}

/// When a unary call succeeded, and its response.
fn result<A: Message + Default>(call: &GoCall) -> Option<(u64, A)> {
    let (at, Ok(())) = call.end.as_ref()? else { return None };
    Some((*at, A::decode(call.messages.last()?.clone()).ok()?))
}
