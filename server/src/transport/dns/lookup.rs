//! One query to one name server with the stub resolver of the `domain` crate, and the records that
//! the response has for the name.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use domain::base::iana::Rcode;
use domain::base::{Name, Rtype, ToName};
use domain::rdata::{A, Aaaa, Ptr, Srv};
use domain::resolv::StubResolver;
use domain::resolv::stub::Answer;
use domain::resolv::stub::conf::{ResolvConf, ServerConf, Transport};
use tokio::runtime::Runtime;

use super::Reason;

pub(super) type DomainName = Name<Vec<u8>>;

const BAD_RECORD: Reason = Reason::Malformed("a record is malformed");

/// An SRV record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    /// Lower ones are to be tried first.
    pub priority: u16,
    /// The target host, without the trailing dot. Empty if the service is not offered.
    pub host: String,
    /// The port there.
    pub port: u16,
}

/// Returns the response if it is not an error. Blocks for at most `timeout`.
pub(super) fn query(
    server: SocketAddr,
    question: (DomainName, Rtype),
    timeout: Duration,
) -> Result<Answer, Reason> {
    let run = move || Ok(runtime()?.block_on(ask(server, question, timeout)));
    // A runtime cannot start on a thread that already has one.
    let answer = std::thread::Builder::new()
        .name("dns".into())
        .spawn(run)
        .and_then(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
    answer.map_err(|error| Reason::Unreachable(error.to_string()))?
}

/// A runtime for one lookup. Dropping it cancels the queries that are left.
pub(super) fn runtime() -> io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

async fn ask(
    server: SocketAddr,
    question: (DomainName, Rtype),
    timeout: Duration,
) -> Result<Answer, Reason> {
    let mut conf = ResolvConf::new();
    conf.servers.push(ServerConf::new(server, Transport::UdpTcp));
    conf.options.timeout = timeout;
    let answer = StubResolver::from_conf(conf).query(question).await;
    let answer = answer.map_err(|error| match error.kind() {
        io::ErrorKind::TimedOut => Reason::Unreachable("i/o timeout".into()),
        _ => Reason::Unreachable(error.to_string()),
    })?;
    match answer.header().rcode() {
        _ if answer.is_truncated() => {
            Err(Reason::Malformed("the response is truncated, even over TCP"))
        }
        Rcode::NOERROR => Ok(answer),
        Rcode::NXDOMAIN => Err(Reason::NoSuchHost),
        code => Err(Reason::Refused(code.to_string())),
    }
}

/// The SRV records of `owner`.
pub(super) fn services(answer: &Answer, owner: &DomainName) -> Result<Vec<Service>, Reason> {
    let mut services = Vec::new();
    for record in answer.answer().map_err(|_| BAD_RECORD)?.limit_to_in::<Srv<_>>() {
        let record = record.map_err(|_| BAD_RECORD)?;
        if record.owner() == owner {
            let data = record.data();
            let host = host(data.target()).ok_or(BAD_RECORD)?;
            services.push(Service { priority: data.priority(), host, port: data.port() });
        }
    }
    Ok(services)
}

/// Asks for the A and AAAA records of a name. The list is empty if the server says that there are none. As in
/// Go, an error for one type does not discard the addresses of the other.
pub(super) async fn addresses(
    server: SocketAddr,
    name: DomainName,
    timeout: Duration,
) -> Result<Vec<IpAddr>, Reason> {
    let (v4, v6) = tokio::join!(
        ask(server, (name.clone(), Rtype::A), timeout),
        ask(server, (name, Rtype::AAAA), timeout),
    );
    let (mut found, mut failure) = (Vec::new(), None);
    for answer in [v4, v6] {
        match answer.and_then(|answer| addresses_in(&answer)) {
            Ok(addresses) => found.extend(addresses),
            Err(Reason::NoSuchHost) => {}
            Err(reason) => failure = Some(reason),
        }
    }
    failure.filter(|_| found.is_empty()).map_or(Ok(found), Err)
}

/// The addresses of the name that was asked for, or of the end of its CNAME chain.
fn addresses_in(answer: &Answer) -> Result<Vec<IpAddr>, Reason> {
    let owner: &DomainName = &answer.canonical_name().ok_or(Reason::Aliases)?.to_vec();
    let records = answer.answer().map_err(|_| BAD_RECORD)?;
    let v4 = records.limit_to_in::<A>().map(|record| {
        record.map(|it| (it.owner() == owner).then(|| IpAddr::from(it.data().addr())))
    });
    let v6 = records.limit_to_in::<Aaaa>().map(|record| {
        record.map(|it| (it.owner() == owner).then(|| IpAddr::from(it.data().addr())))
    });
    v4.chain(v6).filter_map(Result::transpose).collect::<Result<_, _>>().map_err(|_| BAD_RECORD)
}

/// The host names in the PTR records of `owner`.
pub(super) fn pointers(answer: &Answer, owner: &DomainName) -> Result<Vec<String>, Reason> {
    let mut names = Vec::new();
    for record in answer.answer().map_err(|_| BAD_RECORD)?.limit_to_in::<Ptr<_>>() {
        let record = record.map_err(|_| BAD_RECORD)?;
        if record.owner() == owner {
            names.extend(host(record.data().ptrdname()));
        }
    }
    Ok(names)
}

/// The name without its final dot. None if it has characters that would change the meaning of a
/// list of URLs, or of a comparison with a wildcard.
fn host(name: &impl ToString) -> Option<String> {
    let host = name.to_string().trim_end_matches('.').to_string();
    host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)).then_some(host)
}
