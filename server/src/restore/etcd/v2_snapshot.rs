//! The v2 store as etcd saves it in a `.snap` file: JSON with the tree and the recent events.

use std::collections::BTreeMap;

use quorra_core::store::v2::{Action, Entry, Event, NodeView, Path, Store};
use quorra_core::time::WallTime;
use serde::Deserialize;

pub(super) const NANOSECONDS: i64 = 1_000_000_000;

/// The whole store.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Content {
    pub(super) root: Node,
    current_index: u64,
    watcher_hub: Option<WatcherHub>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Node {
    created_index: u64,
    modified_index: u64,
    expire_time: String,
    pub(super) value: String,
    /// None for a file.
    pub(super) children: Option<BTreeMap<String, Self>>,
}

impl Node {
    pub(super) fn child(&self, name: &str) -> Option<&Self> {
        self.children.as_ref()?.get(name)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct WatcherHub {
    event_history: EventHistory,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct EventHistory {
    queue: EventQueue,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct EventQueue {
    /// A ring buffer. Unused slots are null.
    events: Vec<Option<SavedEvent>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SavedEvent {
    action: String,
    node: EventNode,
    prev_node: Option<EventNode>,
    #[serde(default)]
    refresh: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct EventNode {
    key: String,
    value: Option<String>,
    dir: bool,
    expiration: Option<String>,
    modified_index: u64,
    created_index: u64,
}

impl Content {
    /// Parses the JSON. No JSON at all is an empty store.
    pub(super) fn parse(json: &[u8]) -> Result<Self, String> {
        if json.is_empty() {
            return Ok(Self::default());
        }
        // A tree may be deeper than what is usual in JSON.
        let mut reader = serde_json::Deserializer::from_slice(json);
        reader.disable_recursion_limit();
        Self::deserialize(&mut reader).map_err(|error| error.to_string())
    }

    /// The keys and their events as a store, and the directory of users and roles if there is one.
    pub(super) fn into_store(self) -> Result<(Store, Option<Node>), String> {
        let mut children = self.root.children.unwrap_or_default();
        let keys = children.remove("1").and_then(|keys| keys.children).unwrap_or_default();
        let entries = keys.into_iter().map(|(name, node)| entry(name, node));
        let mut store = Store::of(self.current_index, entries.collect::<Result<_, _>>()?)?;
        let saved = self.watcher_hub.into_iter().flat_map(|hub| hub.event_history.queue.events);
        let events = saved.flatten().map(|it| Ok((it.node.modified_index, it.into_event()?)));
        store.import_events(events.collect::<Result<_, String>>()?);
        Ok((store, children.remove("2")))
    }
}

impl SavedEvent {
    /// `None` for an event about members, users or roles.
    fn into_event(self) -> Result<Option<Event>, String> {
        if !self.node.key.starts_with("/1/") {
            return Ok(None);
        }
        let action = match self.action.as_str() {
            "set" => Action::Set,
            "create" => Action::Create,
            "update" => Action::Update,
            "compareAndSwap" => Action::CompareAndSwap,
            "delete" => Action::Delete,
            "compareAndDelete" => Action::CompareAndDelete,
            "expire" => Action::Expire,
            unknown => return Err(format!("an event has the unknown action {unknown:?}")),
        };
        let previous = self.prev_node.map(EventNode::into_view).transpose()?.map(Box::new);
        let created = matches!((action, &previous), (Action::Set | Action::Create, None));
        let (index, refresh) = (self.node.modified_index, self.refresh);
        let node = self.node.into_view()?;
        Ok(Some(Event { action, node, previous, index, at: None, created, refresh }))
    }
}

impl EventNode {
    fn into_view(self) -> Result<NodeView, String> {
        Ok(NodeView {
            path: Path::clean(self.key.strip_prefix("/1").unwrap_or(&self.key).as_bytes()),
            value: self.value.map(Into::into),
            directory: self.dir,
            expiration: self.expiration.as_deref().map(instant).transpose()?,
            nodes: Vec::new(),
            modified_index: self.modified_index,
            created_index: self.created_index,
        })
    }
}

fn entry(name: String, node: Node) -> Result<Entry, String> {
    /// Go's zero time, which means no expiration.
    const NEVER: &str = "0001-01-01T00:00:00Z";
    let expiration = match node.expire_time.as_str() {
        NEVER => None,
        text => Some(instant(text)?),
    };
    let value = node.children.is_none().then(|| node.value.into());
    let children = node.children.unwrap_or_default().into_iter();
    Ok(Entry {
        name: name.into(),
        value,
        expiration,
        modified_index: node.modified_index,
        created_index: node.created_index,
        entries: children.map(|(name, node)| entry(name, node)).collect::<Result<_, _>>()?,
    })
}

/// Parses an RFC 3339 time, which Go writes with the local UTC offset.
fn instant(text: &str) -> Result<WallTime, String> {
    const DATE_AND_TIME_BYTES: usize = 19;
    let wrong = || format!("{text:?} is not a valid time");
    // A TTL that overflows ends before 1970, which the parser below does not accept.
    if text.get(..4).and_then(|year| year.parse::<u16>().ok()).is_some_and(|year| year < 1970) {
        return Ok(WallTime(1));
    }
    let mark = text.char_indices().skip(DATE_AND_TIME_BYTES).find(|(_, c)| "+-".contains(*c));
    let (local, offset) = match mark {
        Some((at, sign)) => {
            let (hours, minutes) = text[at + 1..].split_once(':').ok_or_else(wrong)?;
            let (hours, minutes) = (hours.parse::<u8>(), minutes.parse::<u8>());
            let minutes = i64::from(hours.map_err(|_| wrong())?) * 60
                + i64::from(minutes.map_err(|_| wrong())?);
            (&text[..at], if sign == '-' { -minutes } else { minutes })
        }
        None => (text, 0),
    };
    let time = humantime::parse_rfc3339_weak(local).map_err(|_| wrong())?;
    let since = time.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let since = i64::try_from(since.as_nanos()).unwrap_or(i64::MAX);
    Ok(WallTime(since.saturating_sub(offset.saturating_mul(60 * NANOSECONDS))))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// etcd stores expiration times with its local UTC offset. Both positive and negative offsets must be
    /// applied.
    #[test]
    fn times_are_local() {
        let utc = instant("2026-01-01T01:00:00.5Z").expect("it is a time");
        for text in ["2026-01-01T02:00:00.5+01:00", "2025-12-31T20:00:00.5-05:00"] {
            assert_eq!(instant(text), Ok(utc), "{text}");
        }
        assert_eq!(instant("1733-05-01T02:00:00Z"), Ok(WallTime(1)));
        for text in ["2026-01-01T02:00:00+1", "2026-01-01T02:00:00+999999999999999999:00", "soon"] {
            assert!(instant(text).is_err(), "{text}");
        }
    }
}
