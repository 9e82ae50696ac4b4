//! Embedded members, as the crate `etcd-client` sees them.

use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant};

use etcd_client::{Client, EventType, PutOptions};
use quorra::embed::{Config, Error, Member};

use crate::{Outcome, PATIENCE};

async fn connect(member: &Member) -> Outcome<Client> {
    member.ready(PATIENCE)?;
    Ok(Client::connect(member.client_urls(), None).await?)
}

/// Retries a request, which can fail while the leader changes or soon after a member has connected.
async fn retry<T>(mut request: impl AsyncFnMut() -> Result<T, etcd_client::Error>) -> Outcome<T> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match request().await {
            Err(_) if Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(50)).await
            }
            result => return Ok(result?),
        }
    }
}

async fn put(member: &Member, value: &str) -> Outcome {
    let mut client = connect(member).await?;
    retry(async || client.put("key", value, None).await).await.map(drop)
}

async fn get(member: &Member) -> Outcome<String> {
    let mut client = connect(member).await?;
    let response = retry(async || client.get("key", None).await).await?;
    Ok(response.kvs().first().ok_or("the key is missing")?.value_str()?.into())
}

pub async fn separate_members(directory: &Path) -> Outcome {
    let [a, b] = ["a", "b"].map(|name| Config::new(directory.join(name)).start());
    let (a, b) = (a?, b?);
    put(&a, "a").await?;
    put(&b, "b").await?;
    assert_eq!([get(&a).await?, get(&b).await?], ["a", "b"]);
    drop(a);

    let mut client = connect(&b).await?;
    let lease = client.lease_grant(600, None).await?.id();
    client.put("leased", "", Some(PutOptions::new().with_lease(lease))).await?;
    let mut watch = client.watch("leased", None).await?;
    assert!(watch.message().await?.is_some_and(|it| it.created()));
    client.lease_revoke(lease).await?;
    let response = watch.message().await?.ok_or("the watch was canceled")?;
    assert_eq!(response.events()[0].event_type(), EventType::Delete);
    // Stopping must succeed although a client still has a watch open.
    Ok(b.stop()?)
}

pub async fn restart(directory: &Path) -> Outcome {
    let member = Config::new(directory).start()?;
    put(&member, "kept").await?;
    member.stop()?;
    assert_eq!(get(&Config::new(directory).start()?).await?, "kept");
    Ok(())
}

pub async fn cluster(directory: &Path) -> Outcome {
    let [a, b, c]: [Config; 3] = Config::cluster(directory, 3)?.try_into().expect("three members");
    let a = a.start()?;
    assert!(matches!(a.ready(Duration::from_millis(50)), Err(Error::Timeout(_))));
    let (b, c) = (b.start()?, c.start()?);
    put(&a, "first").await?;
    assert_eq!([get(&b).await?, get(&c).await?], ["first", "first"]);

    let (config, urls) = (a.config(), a.client_urls().to_vec());
    a.stop()?;
    put(&b, "second").await?;
    let a = config.start()?;
    assert_eq!(a.client_urls(), urls);
    assert_eq!(get(&a).await?, "second");

    // A standalone member exits when it is removed. An embedded one must report an error instead.
    let id = connect(&c).await?.status().await?.header().ok_or("no header")?.member_id();
    let mut client = connect(&b).await?;
    retry(async || client.member_remove(id).await).await?;
    assert!(matches!(c.failure(PATIENCE), Some(Error::Removed)));
    put(&a, "third").await
}

pub async fn typed_errors(directory: &Path) -> Outcome {
    let used = directory.join("used");
    let running = Config::new(&used).start()?;
    assert!(matches!(Config::new(&used).start(), Err(Error::Locked(path)) if path == used));
    let with =
        |name, value| Config::new(directory.join("new")).flag(name, value).start().expect_err(name);
    assert!(matches!(with("no-such-flag", "1"), Error::Config(it) if it.contains("no-such-flag")));
    assert!(matches!(with("version", "true"), Error::Config(_)));
    assert!(matches!(with("data-dir", "/dev/null/data"), Error::DataDir(_)));
    let taken = with("listen-client-urls", &running.client_urls()[0]);
    assert!(matches!(taken, Error::Listen { cause, .. } if cause.kind() == ErrorKind::AddrInUse));
    put(&running, "unaffected").await
}
