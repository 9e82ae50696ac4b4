//! Data directories as etcd leaves them, built record by record.

use std::fs;

use crc32c::{crc32c, crc32c_append};
use quorra_core::codec::Write;
use quorra_core::identity::MemberId;
use quorra_core::store::bolt::{self, Pages, Tree};
use quorra_core::store::v2::{self, Heard, Watch, WatchId};
use quorra_core::store::v3::LeaseId;
use serde_json::{Value, json};

use super::member::{self, Imported, Mode};
use crate::util::scratch::Scratch;

/// Types of `raftpb.ConfChange`.
const ADD: u64 = 0;
const REMOVE: u64 = 1;
const UPDATE: u64 = 2;
const ADD_LEARNER: u64 = 3;

fn message(numbers: &[(u64, u64)], texts: &[(u64, &[u8])]) -> Vec<u8> {
    let mut out = Vec::new();
    for (field, number) in numbers {
        out.put_varint(field << 3);
        out.put_varint(*number);
    }
    for (field, text) in texts {
        out.put_varint(field << 3 | 2);
        out.put_block(text);
    }
    out
}

type Pair = (Vec<u8>, Vec<u8>);

/// A member as the database stores it.
fn member(id: u64) -> Pair {
    let described = json!({"id": id, "peerURLs": [format!("http://{id}")]});
    (format!("{id:x}").into(), described.to_string().into())
}

/// A node of a v2 snapshot: a file for a string, a directory for an object.
fn node(content: &Value) -> Value {
    let children = content.as_object().map(|children| {
        Value::Object(children.iter().map(|(name, child)| (name.clone(), node(child))).collect())
    });
    json!({"CreatedIndex": 1, "ModifiedIndex": 1, "ExpireTime": "0001-01-01T00:00:00Z",
        "Value": content.as_str().unwrap_or_default(), "Children": children})
}

/// A v2 store at index 5 with member 1 and one key.
fn v2_store(value: &str) -> Value {
    let member = json!({"raftAttributes": r#"{"peerURLs":["http://1"]}"#});
    let root = json!({"0": {"members": {"1": member}}, "1": {"key": value}});
    json!({"Root": node(&root), "CurrentIndex": 5})
}

/// The files of member 1.
struct Directory {
    scratch: Scratch,
    wal: Vec<u8>,
    checksum: u32,
    last_index: u64,
}

impl Directory {
    /// A new cluster of one member that has applied its first entry. Its v2 index is 1.
    fn new(name: &str) -> Self {
        let scratch = Scratch::new(name);
        fs::create_dir_all(&scratch.0).expect("the test can write");
        let mut directory = Self { scratch, wal: Vec::new(), checksum: 0, last_index: 0 };
        directory.record(1, &message(&[(1, 1), (2, 77)], &[]));
        directory.change(ADD, 1, &json!({"id": 1, "peerURLs": ["http://1"]}));
        directory.commit();
        directory.database("db", 1, &[]);
        directory
    }

    fn record(&mut self, kind: u64, content: &[u8]) {
        self.checksum = crc32c_append(self.checksum, content);
        let record = message(&[(1, kind), (2, self.checksum.into())], &[(3, content)]);
        self.wal.put_u64(record.len() as u64);
        self.wal.put_bytes(&record);
    }

    fn entry(&mut self, kind: u64, data: &[u8]) {
        self.last_index += 1;
        self.record(2, &message(&[(1, kind), (2, 2), (3, self.last_index)], &[(4, data)]));
    }

    fn commit(&mut self) {
        self.record(3, &message(&[(1, 2), (3, self.last_index)], &[]));
    }

    fn change(&mut self, kind: u64, id: u64, context: &Value) {
        self.entry(1, &message(&[(2, kind), (3, id)], &[(4, context.to_string().as_bytes())]));
    }

    fn add_learner(&mut self, id: u64, url: &str) {
        self.change(ADD_LEARNER, id, &json!({"id": id, "peerURLs": [url], "isLearner": true}));
    }

    fn v2_put(&mut self, path: &str, value: &str, numbers: &[(u64, u64)]) {
        self.entry(
            0,
            &message(numbers, &[(2, b"PUT"), (3, path.as_bytes()), (4, value.as_bytes())]),
        );
    }

    fn v3(&mut self, field: u64, request: &[u8]) {
        let header = message(&[(1, self.last_index)], &[]);
        self.entry(0, &message(&[], &[(field, request), (100, &header)]));
    }

    fn grant_lease(&mut self, id: u64) {
        self.v3(8, &message(&[(1, 60), (2, id)], &[]));
    }

    fn write(&self, name: &str, content: &[u8]) {
        fs::write(self.scratch.0.join(name), content).expect("the test can write");
    }

    /// A database without keys. It still lists member 9 of an older cluster, as after a restore by 3.4.
    fn database(&self, name: &str, applied_index: u64, leases: &[u64]) {
        let lease = |id: &u64| (id.to_be_bytes().to_vec(), message(&[(1, *id), (2, 60)], &[]));
        let meta = vec![("consistent_index".into(), applied_index.to_be_bytes().to_vec())];
        let leases = leases.iter().map(lease).collect();
        self.buckets(name, [("lease", leases), ("members", vec![member(9)]), ("meta", meta)]);
    }

    fn buckets(&self, name: &str, buckets: [(&str, Vec<Pair>); 3]) {
        let (mut pages, mut roots) = (Pages::written(), vec![("key", None)]);
        for (bucket, pairs) in buckets {
            let mut tree = Tree::default();
            for (key, value) in pairs {
                tree.push(&mut pages, &key, value.len(), |out| out.put_bytes(&value));
            }
            roots.push((bucket, tree.finish(&mut pages)));
        }
        let root = bolt::put_root(&mut pages, &roots);
        let metas = [0, 1].map(|id| bolt::meta(id, root, root + 1)).concat();
        self.write(name, &[metas, pages.take()].concat());
    }

    /// Writes a `.snap` file of the last index, and returns its name.
    fn snap_file(&self, store: &Value) -> String {
        let metadata = message(&[(2, self.last_index), (3, 2)], &[]);
        let snapshot = message(&[], &[(1, store.to_string().as_bytes()), (2, &metadata)]);
        let name = format!("{:016x}-{:016x}.snap", 2, self.last_index);
        self.write(&name, &message(&[(1, crc32c(&snapshot).into())], &[(2, &snapshot)]));
        name
    }

    /// Like `snap_file`, but also records the snapshot in the WAL.
    fn snapshot(&mut self, store: &Value) -> String {
        self.record(5, &message(&[(1, self.last_index), (2, 2)], &[]));
        self.commit();
        self.snap_file(store)
    }

    fn damage(&self, name: &str) {
        let mut file = fs::read(self.scratch.0.join(name)).expect("it was written");
        let position = file.windows(3).position(|bytes| bytes == b"new").expect("it has the value");
        file[position] ^= 1;
        self.write(name, &file);
    }

    fn read(&self, mode: Mode) -> Result<Imported, String> {
        self.write("0.wal", &self.wal);
        member::read(&self.scratch.0, &self.scratch.0, mode)
    }

    fn imported(&self) -> Imported {
        self.read(Mode::Unforced).expect("the directory is valid")
    }

    fn refusal(&self) -> String {
        self.read(Mode::Unforced).err().expect("the directory is refused")
    }
}

fn v2_value(imported: &mut Imported, path: &str) -> String {
    let (path, value) = (v2::Path::clean(path.as_bytes()), "".into());
    let update = v2::Write::Update { path, value, ttl: None, refresh: true };
    let event = imported.state.v2_mut().apply(&update, <_>::default()).expect("the key exists");
    String::from_utf8_lossy(event.node.value.as_ref().expect("it is a file")).into_owned()
}

fn leases(imported: &Imported) -> Vec<i64> {
    imported.state.v3().leases(None).map(|(LeaseId(id), _)| id).collect()
}

#[test]
fn member_changes_spend_the_v2_indices_that_etcd_spends() {
    let mut directory = Directory::new("etcd-member-changes");
    let promotion = json!({"id": 2, "isPromote": true});
    let moved = |url| json!({"id": 2, "peerURLs": [url]});
    type Step<'a> = (&'a str, &'a dyn Fn(&mut Directory), u64);
    let steps: [Step<'_>; 14] = [
        ("a peer URL that is taken", &|it| it.add_learner(2, "http://1"), 0),
        ("removal of an unknown member", &|it| it.change(REMOVE, 2, &Value::Null), 0),
        ("a new learner", &|it| it.add_learner(2, "http://2"), 1),
        ("the same ID again", &|it| it.add_learner(2, "http://3"), 0),
        ("a second learner", &|it| it.add_learner(3, "http://3"), 0),
        ("promotion", &|it| it.change(ADD, 2, &promotion), 1),
        ("promotion of a voter", &|it| it.change(ADD, 2, &promotion), 0),
        ("update to a taken URL", &|it| it.change(UPDATE, 2, &moved("http://1")), 0),
        ("update", &|it| it.change(UPDATE, 2, &moved("http://4")), 1),
        ("attributes", &|it| it.v2_put("/0/members/2/attributes", "{}", &[]), 1),
        ("removal", &|it| it.change(REMOVE, 2, &Value::Null), 2),
        (
            "attributes of a removed member",
            &|it| it.v2_put("/0/members/2/attributes", "{}", &[]),
            0,
        ),
        ("a removed ID", &|it| it.add_learner(2, "http://2"), 0),
        ("the version as a v3 request", &|it| it.v3(1300, &message(&[], &[(1, b"3.5.0")])), 1),
    ];
    let mut expected = 1;
    for (what, step, indices) in steps {
        step(&mut directory);
        directory.commit();
        expected += indices;
        let has_other = directory.read(Mode::Unforced).is_err();
        let imported = directory.read(Mode::Forced).expect("a member can always continue alone");
        assert_eq!(imported.state.v2().index(), expected + 2 * u64::from(has_other), "{what}");
    }
    let membership = directory.imported().state.membership().clone();
    assert!(membership.members.into_keys().eq([MemberId(1)]));
    assert!(membership.removed.into_iter().eq([MemberId(2)]));
}

#[test]
fn since_3_6_the_members_are_those_of_the_database_and_of_the_wal_after_it() {
    let mut directory = Directory::new("etcd-versioned");
    let meta = vec![
        ("consistent_index".into(), 1_u64.to_be_bytes().to_vec()),
        ("storageVersion".into(), "3.6.0".into()),
    ];
    let (members, removed) = (vec![member(1), member(2)], vec![("a".into(), "removed".into())]);
    directory.buckets("db", [("members", members), ("members_removed", removed), ("meta", meta)]);
    assert!(directory.refusal().contains("one of 2 members"));
    directory.change(REMOVE, 2, &Value::Null);
    directory.commit();
    let removed = directory.imported().state.membership().removed.clone();
    assert!(removed.into_iter().eq([MemberId(2), MemberId(10)]));
}

#[test]
fn entries_above_the_commit_index_count_only_for_the_only_voter() {
    let mut directory = Directory::new("etcd-uncommitted");
    directory.add_learner(2, "http://2");
    directory.commit();
    directory.grant_lease(7);
    assert_eq!(leases(&directory.read(Mode::ForcedAtCommitIndex).expect("it is valid")), [7]);
    directory.change(ADD, 2, &json!({"id": 2, "isPromote": true}));
    directory.commit();
    directory.grant_lease(8);
    directory.v2_put("/1/key", "applied", &[]);
    directory.grant_lease(9);
    assert_eq!(leases(&directory.read(Mode::ForcedAtCommitIndex).expect("it is valid")), [7]);
    // What the database has applied was committed, whatever commit index is on disk.
    directory.database("db", directory.last_index - 1, &[7, 8]);
    let mut imported = directory.read(Mode::ForcedAtCommitIndex).expect("it is valid");
    assert_eq!(leases(&imported), [7, 8]);
    assert_eq!(v2_value(&mut imported, "/key"), "applied");
}

#[test]
fn a_forced_takeover_keeps_the_entries_above_the_commit_index() {
    let mut directory = Directory::new("etcd-forced-tail");
    directory.change(ADD, 2, &json!({"id": 2, "peerURLs": ["http://2"]}));
    directory.commit();
    directory.grant_lease(7);
    directory.v2_put("/1/key", "acknowledged", &[]);
    let mut imported = directory.read(Mode::Forced).expect("it is valid");
    assert_eq!(leases(&imported), [7]);
    assert_eq!(v2_value(&mut imported, "/key"), "acknowledged");

    directory.change(REMOVE, 2, &json!({}));
    directory.v3(9999, &[]);
    directory.grant_lease(8);
    directory.change(REMOVE, 1, &json!({}));
    let imported = directory.read(Mode::Forced).expect("uncommitted entries prevent no takeover");
    assert_eq!(leases(&imported), [7], "the replay stops at the unknown request");
    assert_eq!(Vec::from_iter(imported.left_behind.iter().map(|it| it.id)), [MemberId(2)]);
}

#[test]
fn a_forced_takeover_does_not_rely_on_uncommitted_peer_urls() {
    let mut directory = Directory::new("etcd-forced-urls");
    directory.change(ADD, 2, &json!({"id": 2, "peerURLs": ["http://2"]}));
    directory.commit();
    directory.change(UPDATE, 1, &json!({"id": 1, "peerURLs": ["http://3"]}));
    directory.change(UPDATE, 2, &json!({"id": 2, "peerURLs": ["http://4"]}));
    let imported = directory.read(Mode::Forced).expect("it is valid");
    assert_eq!(imported.bootstrap.members[0].peer_urls, ["http://1"]);
    assert_eq!(imported.left_behind[0].peer_urls, ["http://2", "http://4"]);
}

#[test]
fn the_v3_requests_of_a_killed_etcd_are_replayed() {
    let mut directory = Directory::new("etcd-killed");
    directory.database("db", 1, &[7]);
    directory.v3(4, &message(&[(3, 7)], &[(1, b"lock")]));
    directory.v3(9, &message(&[(1, 7)], &[]));
    directory.grant_lease(8);
    directory.v3(1100, &message(&[], &[(1, b"ann"), (2, b"plain")]));
    directory.v3(1106, &[]);
    directory.v3(10, &message(&[(1, 1), (2, 1), (3, 1)], &[]));
    let imported = directory.imported();
    let state = &imported.state;
    assert_eq!((state.revision(), state.v3().live_keys(), leases(&imported)), (3, 0, vec![8]));
    assert_eq!(state.alarms().iter().count(), 1);
    let hash = state.v3_auth().user("ann").and_then(|ann| ann.hash.clone()).expect("ann has one");
    assert_eq!(bcrypt::verify("plain", &hash.0).ok(), Some(true));
    assert_eq!(directory.imported().state.hash(), state.hash(), "the salt is not random");

    directory.v3(1999, &[]);
    let refusal = directory.refusal();
    assert!(
        refusal.contains("entry 8 cannot be replayed") && refusal.contains("SIGTERM"),
        "{refusal}"
    );
}

#[test]
fn a_damaged_or_unrecorded_snap_file_is_skipped() {
    let mut directory = Directory::new("etcd-damaged-snap");
    directory.snapshot(&v2_store("old"));
    directory.v2_put("/1/key", "new", &[]);
    let newest = directory.snapshot(&v2_store("new"));
    directory.database("db", 2, &[]);
    directory.damage(&newest);
    directory.last_index += 1;
    directory.snap_file(&v2_store("unrecorded"));
    assert_eq!(v2_value(&mut directory.imported(), "/key"), "new");
}

#[test]
fn a_follower_continues_with_the_snapshot_that_it_received() {
    let mut directory = Directory::new("etcd-received");
    directory.database("db", 1, &[7]);
    directory.last_index = 0x20;
    let snap = directory.snapshot(&v2_store("new"));
    directory.grant_lease(9);
    let refusal = directory.refusal();
    assert!(refusal.contains("0000000000000020.snap.db is missing"), "{refusal}");

    directory.database("0000000000000020.snap.db", 0x20, &[8]);
    let mut imported = directory.imported();
    assert_eq!(leases(&imported), [8, 9]);
    assert_eq!(v2_value(&mut imported, "/key"), "new");

    directory.damage(&snap);
    let refusal = directory.refusal();
    assert!(refusal.contains(&format!("{snap}: the checksum does not match")), "{refusal}");
    assert!(refusal.contains("the WAL does not have all entries from 1 to 32"), "{refusal}");
}

#[test]
fn v2_users_take_no_further_indices() {
    let mut directory = Directory::new("etcd-v2-users");
    for path in ["/2", "/2/users/", "/2/roles/"] {
        directory.v2_put(path, "", &[(5, 1), (8, 0)]);
    }
    directory.v2_put("/2/enabled", "false", &[(8, 0)]);
    directory.v2_put("/2/users/ann", r#"{"user":"ann","password":"$2a$","roles":null}"#, &[(8, 0)]);
    let imported = directory.imported();
    let store = imported.state.v2();
    assert_eq!(store.index(), 6);
    assert_eq!(store.auth().user("ann").map(|ann| &ann.roles), Some(&None));
}

#[test]
fn v2_watches_resume_before_and_after_the_snapshot() {
    let mut directory = Directory::new("etcd-v2-events");
    let event = |key, index| json!({"action": "set", "node": {"key": key, "value": "saved", "modifiedIndex": index}});
    let mut store = v2_store("saved");
    let events = json!([event("/0/version", 5), null, event("/1/key", 4)]);
    store["WatcherHub"] = json!({"EventHistory": {"Queue": {"Events": events}}});
    directory.snapshot(&store);
    directory.v2_put("/1/key", "logged", &[(9, 2_000_000_000_000_000_000)]);
    let mut imported = directory.imported();
    let store = imported.state.v2_mut();
    let mut first_event = |index| {
        let (id, path) = (WatchId(index), v2::Path::clean(b"/"));
        let watch = Watch { path, recursive: true, stream: false, wait_index: Some(index) };
        store.watch(id, &watch, None).ok()?;
        let Some(Heard::Event(event)) = store.next_heard(id) else { return None };
        assert_eq!(event.at, None, "TTLs count from the time of the response");
        Some((event.index, event.node.value.clone()?))
    };
    let expected = [None, Some((4, "saved".into())), Some((6, "logged".into()))];
    assert_eq!([3, 4, 5].map(&mut first_event), expected);
}
