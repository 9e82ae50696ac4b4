//! The queries with which users browse keys and their history.

use super::*;

const MANY: usize = usize::MAX;

/// Lists the names directly under a prefix, in pages limited to `limit` rows and `visits` visits.
fn level(
    store: &Store,
    prefix: &str,
    revision: i64,
    (limit, visits): (usize, usize),
) -> Vec<String> {
    let (prefix, mut from, mut names) = (bytes(prefix), Bytes::new(), Vec::new());
    loop {
        let page = store.children((&prefix, &from), b"/", revision, limit, &mut { visits });
        let page = page.expect("the revision can be read");
        assert!(page.rows.len() <= limit);
        names.extend(page.rows.iter().map(|row| match row {
            Row::Folder(name) => String::from_utf8_lossy(name).into_owned(),
            Row::Key(record, since) => {
                let sign = match since {
                    Since::Nothing => "",
                    Since::Changed => " changed",
                    Since::Deleted => " deleted",
                };
                format!("{}{sign}", String::from_utf8_lossy(record.key()))
            }
        }));
        match page.next {
            Some(next) => from = next,
            None => return names,
        }
    }
}

#[test]
fn a_level_has_its_folders_whole_however_it_is_paged() {
    let names = ["/a/b/c", "/a/b/d", "/a/e", "/b", "/z/1", "\u{7f}", "plain", "plain/x", "plain0"];
    let mut store = store_of(&names.map(|name| (name, "v")));
    let then = store.revision();
    apply(&mut store, Write::DeleteRange(delete(Interval::Key(bytes("/b"))))).expect("it is there");
    apply(&mut store, Write::Put(put("plain", "w"))).expect("a put succeeds");
    apply(&mut store, Write::DeleteRange(delete(Interval::Key(bytes("/z/1")))))
        .expect("it is there");
    for paging in [(MANY, MANY), (1, MANY), (2, 1), (1, 0)] {
        assert_eq!(level(&store, "", 0, paging), ["/a/", "plain", "plain/", "plain0", "\u{7f}"]);
        assert_eq!(level(&store, "/a/", 0, paging), ["/a/b/", "/a/e"]);
        let past = ["/a/", "/b deleted", "/z/", "plain changed", "plain/", "plain0", "\u{7f}"];
        assert_eq!(level(&store, "", then, paging), past);
        assert!(level(&store, "/z/", 0, paging).is_empty());
    }
    let future = store.children((&bytes(""), &bytes("")), b"/", 99, 1, &mut { MANY });
    assert_eq!(future, Err(Error::FutureRevision));
}

#[test]
fn names_of_any_bytes_end_the_search() {
    let mut store = Store::new(1_000_000);
    for key in [&b"\xff"[..], b"\xff\xff/a", b"\xff\xff/b"] {
        let key = Bytes::copy_from_slice(key);
        apply(&mut store, Write::Put(Put { key, ..put("", "v") })).expect("a put succeeds");
    }
    let of = |prefix: &'static [u8]| {
        let page = store.children((&prefix.into(), &Bytes::new()), b"/", 0, 10, &mut { MANY });
        page.expect("the present can be read").rows.len()
    };
    assert_eq!((of(b""), of(b"\xff"), of(b"\xff\xff/"), of(b"\xff\xff\xff")), (2, 2, 2, 0));
}

#[test]
fn texts_are_found_in_names_and_values() {
    let store = store_of(&[("/a/one", "x"), ("/a/two", "one"), ("/b/one", "y")]);
    let found = |prefix: &str, in_values, visits: usize| {
        let (mut from, mut names) = (Bytes::new(), Vec::new());
        loop {
            let place = (&bytes(prefix), &from);
            let page = store.find_text(place, b"one", in_values, 1, &mut { visits });
            names.extend(
                page.rows.iter().map(|row| String::from_utf8_lossy(row.key()).into_owned()),
            );
            match page.next {
                Some(next) => from = next,
                None => return names,
            }
        }
    };
    for visits in [1, 2, MANY] {
        assert_eq!(found("", false, visits), ["/a/one", "/b/one"]);
        assert_eq!(found("/a/", false, visits), ["/a/one"]);
        assert_eq!(found("", true, visits), ["/a/two"]);
        assert!(found("/b/one", false, visits).is_empty(), "the prefix is not searched");
    }
}

#[test]
fn the_past_of_a_key_begins_with_the_newest_change() {
    let mut store = store_of(&[("k", "1"), ("k", "2")]);
    apply(&mut store, Write::DeleteRange(delete(Interval::Key(bytes("k"))))).expect("it is there");
    apply(&mut store, Write::Put(put("k", "3"))).expect("a put succeeds");
    let told = |(versions, more): (Vec<Version>, bool)| {
        let revisions = versions.iter().map(|version| match version {
            Version::Put(record) => record.mod_revision(),
            Version::Deletion(revision, _) => -revision,
        });
        (revisions.collect::<Vec<_>>(), more)
    };
    assert_eq!(told(store.past(b"k", 0, 10)), (vec![5, -4, 3, 2], false));
    assert_eq!(told(store.past(b"k", 0, 2)), (vec![5, -4], true));
    assert_eq!(told(store.past(b"k", 4, 2)), (vec![3, 2], false));
    assert_eq!(told(store.past(b"none", 0, 2)), (vec![], false));
    // A key with only one version must still have a history for the dashboard to show.
    let once = store_of(&[("k", "1")]);
    assert_eq!(told(once.past(b"k", 3, 1)), (vec![2], false));
    assert_eq!(told(once.past(b"k", 2, 1)), (vec![], false));
}

#[test]
fn changes_are_told_revision_by_revision() {
    let mut store = store_of(&[("a", "1"), ("b", "1"), ("a", "2")]);
    apply(&mut store, Write::DeleteRange(delete(everything()))).expect("there are keys");
    store.take_hits();
    let told = |range, limit: usize, visits: usize| {
        let (from, to): (i64, i64) = range;
        let (mut changes, mut from) = (Vec::new(), (from, 0));
        loop {
            let mut room = limit;
            let place = (from, to);
            let next = store.tell_changes(&everything(), place, &mut { visits }, |change, _| {
                let name = String::from_utf8_lossy(change.record.key()).into_owned();
                changes.push((change.revision, name, change.is_removal));
                room = room.saturating_sub(1);
                room > 0
            });
            match next {
                Some(next) => from = next,
                None => return changes,
            }
        }
    };
    let change = |revision, key: &str, is_removal| (revision, key.to_owned(), is_removal);
    let all = [
        change(2, "a", false),
        change(3, "b", false),
        change(4, "a", false),
        change(5, "a", true),
        change(5, "b", true),
    ];
    for (limit, visits) in [(MANY, MANY), (1, MANY), (MANY, 1), (1, 1)] {
        assert_eq!(told((0, i64::MAX), limit, visits), all);
        assert_eq!(told((3, 4), limit, visits), all[1..3]);
    }
}

/// A checkpoint stores milliseconds. With finer times, a member that has loaded one would differ from the
/// others.
#[test]
fn a_deletion_has_its_time_in_whole_milliseconds() {
    let mut store = store_of(&[("k", "v")]);
    store.set_authorship(Authorship { time: WallTime(7_654_321), ..Authorship::default() });
    apply(&mut store, Write::DeleteRange(delete(everything()))).expect("a delete succeeds");
    assert_eq!(store.authorship(store.revision()).map(|it| it.time), Some(WallTime(7_000_000)));
}

#[test]
fn a_time_is_a_revision() {
    let mut store = Store::new(1_000_000);
    let time = |second: i64| WallTime(second * 1_000_000_000);
    for second in [10, 10, 20, 40] {
        store.set_authorship(Authorship { time: time(second), ..Authorship::default() });
        apply(&mut store, Write::Put(put("k", "v"))).expect("a put succeeds");
    }
    let at = [5, 10, 19, 20, 39, 40, 99].map(|second| store.revision_at(time(second)));
    assert_eq!(at, [1, 3, 3, 4, 4, 5, 5].map(Some));
    apply(&mut store, Write::Compact { revision: 4, physical: false }).expect("it is kept");
    while store.has_work() {
        store.work();
    }
    let at = [10, 19, 39, 40].map(|second| store.revision_at(time(second)));
    assert_eq!(at, [None, None, Some(4), Some(5)], "what was before 4 is gone");
}
