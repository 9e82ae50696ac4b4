//! `elect`: campaigns in an election until Ctrl-C, or observes its leader.

use std::io::Write;
use std::time::Duration;

use bytes::Bytes;
use clap::Command;
use quorra_net::proto::{Event, RangeResponse, WatchCreateRequest};

use super::client::{Client, wait};
use super::print::{Style, header};
use super::range::prefix_end;
use super::session::{Interrupts, Place, front};
use super::watches::Watches;
use super::{BAD_ARGUMENTS, ERROR, failed};
use crate::failure::Outcome;
use crate::flags::{Flags, boolean, verb};

/// The session's TTL: how long a crashed leader keeps the leadership.
const TIME: Duration = Duration::from_secs(60);

/// Declares the subcommand.
pub(super) fn command() -> Command {
    verb("elect", "Campaign in an election, or observe it, until interrupted.", "NAME [PROPOSAL]")
        .arg(
            boolean(
                "listen",
                "Print the leader of the election and every change of it, instead of campaigning.",
            )
            .short('l'),
        )
}

/// Runs the subcommand.
pub(super) fn run(_: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let wrong = |text| Err(failed(BAD_ARGUMENTS, text));
    let style = Style::of(flags)?;
    match (flags.arguments().as_slice(), flags.is_set("listen")) {
        ([_], false) => wrong("no proposal argument but -l not set"),
        ([_, _], true) => wrong("proposal given but -l is set"),
        ([name], true) => {
            let client = Client::open(flags, out)?;
            wait(observe(&client, &format!("{name}/"), style, out))
        }
        ([name, proposal], false) => {
            let client = Client::open(flags, out)?;
            wait(campaign(&client, name, proposal, style, out))
        }
        _ => wrong("elect takes one election name argument and an optional proposal argument"),
    }
}

async fn campaign(
    client: &Client,
    name: &str,
    proposal: &str,
    style: Style,
    out: &mut dyn Write,
) -> Outcome {
    let mut interrupts = Interrupts::catch()?;
    let mut place = Place::take(client, (name, proposal), TIME, &mut interrupts).await?;
    let elected = tokio::select! {
        elected = place.reach_front() => elected,
        () = interrupts.next() => Err(failed(ERROR, "context canceled")),
    };
    match elected {
        Ok(elected) => style.print(&elected, out)?,
        Err(failure) => {
            let _gone = place.leave().await;
            return Err(failure);
        }
    }
    tokio::select! {
        () = interrupts.next() => Ok(place.leave().await.map(drop)?),
        cause = place.lost() => {
            Err(failed(ERROR, format!("elect: session expired: leadership is lost, because {cause}")))
        }
    }
}

async fn observe(client: &Client, prefix: &str, style: Style, out: &mut dyn Write) -> Outcome {
    let mut interrupts = Interrupts::catch()?;
    tokio::select! {
        () = interrupts.next() => Ok(()),
        outcome = tell_leaders(client, prefix, style, out) => outcome,
    }
}

/// Prints the current leader, and each later leader or proclaimed value.
async fn tell_leaders(client: &Client, prefix: &str, style: Style, out: &mut dyn Write) -> Outcome {
    loop {
        let leader = front(client, prefix).await?;
        let revision = header(leader.header.as_ref()).revision;
        let mut changes = Watches::new(client);
        let watch = match leader.kvs.first() {
            Some(pair) => {
                let watched = pair.key.clone();
                let told = RangeResponse { count: 0, more: false, ..leader };
                style.print(&told, out)?;
                WatchCreateRequest { key: watched, ..WatchCreateRequest::default() }
            }
            // There is no leader. Wait for any candidate, and then read again.
            None => WatchCreateRequest {
                key: Bytes::copy_from_slice(prefix.as_bytes()),
                range_end: prefix_end(prefix.as_bytes()).into(),
                ..WatchCreateRequest::default()
            },
        };
        let leads = watch.range_end.is_empty();
        changes.add(WatchCreateRequest { start_revision: revision + 1, ..watch });
        'leader: loop {
            let (_, told) = changes.next().await?;
            if told.canceled || !leads && !told.events.is_empty() {
                break;
            }
            for Event { kind, kv, .. } in told.events {
                if kind != 0 {
                    break 'leader;
                }
                let header = told.header.clone();
                let kvs = kv.into_iter().collect();
                style.print(&RangeResponse { header, kvs, ..RangeResponse::default() }, out)?;
            }
        }
    }
}
