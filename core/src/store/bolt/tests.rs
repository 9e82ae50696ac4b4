//! Round-trip tests of bbolt files, and tests that damaged files are handled safely.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::codec::Write;

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// A file with these buckets, whose names ascend.
fn written(buckets: &[(&str, Pairs)]) -> Bytes {
    let passes = [Pages::counted(), Pages::written()].map(|mut pages| {
        let roots: Vec<_> = buckets
            .iter()
            .map(|(name, pairs)| {
                let mut tree = Tree::default();
                for (key, value) in pairs {
                    tree.push(&mut pages, key, value.len(), |out| out.put_bytes(value));
                }
                (*name, tree.finish(&mut pages))
            })
            .collect();
        let root = put_root(&mut pages, &roots);
        (root, pages.count(), pages.take())
    });
    let [(root, count, _), (same_root, same_count, content)] = passes;
    assert_eq!((root, count), (same_root, same_count), "what is counted is written");
    [meta(0, root, count), meta(1, root, count), content].concat().into()
}

fn read(file: &Bytes) -> Result<Vec<(String, Pairs)>, Damage> {
    let bolt = Bolt::open(file)?;
    let mut buckets = Vec::new();
    for (name, mut items) in bolt.buckets()? {
        let mut pairs = Pairs::new();
        while let Some((key, value)) = items.next_pair()? {
            pairs.push((key.to_vec(), value.to_vec()));
        }
        buckets.push((String::from_utf8_lossy(&name).into(), pairs));
    }
    Ok(buckets)
}

fn numbered(count: u32, value_bytes: impl Fn(u32) -> usize) -> Pairs {
    let pair = |n: u32| (n.to_be_bytes().to_vec(), alloc::vec![7; value_bytes(n)]);
    (0..count).map(pair).collect()
}

#[test]
fn trees_of_any_height_are_read_back() {
    for count in [0, 1, 2, 100, 400, 20_000, 90_000] {
        let buckets = [
            ("empty", Pairs::new()),
            ("key", numbered(count, |n| if n % 997 == 5 { 10_000 } else { 30 })),
            ("long", Vec::from([(alloc::vec![b'k'; 9_000], alloc::vec![1; 5])])),
        ];
        let file = written(&buckets);
        let found = read(&file).expect("it is whole");
        assert!(
            found
                .iter()
                .map(|(name, pairs)| (name.as_str(), pairs))
                .eq(buckets.iter().map(|(name, pairs)| (*name, pairs)))
        );
    }
}

#[test]
fn the_newer_whole_meta_page_counts() {
    let file = written(&[("key", numbered(9, |_| 3))]);
    let damaged = |at: usize| {
        let mut bytes = file.to_vec();
        bytes[at] ^= 1;
        read(&bytes.into())
    };
    assert_eq!(damaged(40), read(&file), "the second one says the same");
    assert_eq!(damaged(PAGE_BYTES + 40), read(&file));
    let rule = "the file is truncated";
    let offset = file.len() as u64 - 1;
    assert_eq!(read(&file.slice(..file.len() - 1)), Err(Damage { rule, offset }));
    let rule = "not a bbolt database file";
    assert_eq!(read(&Bytes::from_static(b"nothing")), Err(Damage { rule, offset: 0 }));
}

/// A branch page that points to itself must cause an error, not an endless loop.
#[test]
fn a_tree_that_leads_in_circles_ends() {
    let mut file = written(&[("key", numbered(20_000, |_| 30))]).to_vec();
    let branch = (2..file.len() / PAGE_BYTES)
        .map(|page| page * PAGE_BYTES)
        .find(|at| file[at + 8] == 1)
        .expect("there are branches");
    let (own, first) = (file[branch..branch + 8].to_vec(), branch + 24);
    file[first..first + 8].copy_from_slice(&own);
    assert!(read(&file.into()).is_err());
}

proptest! {
    #[test]
    fn no_bytes_make_it_panic(
        count in 0_u32..600,
        changes in prop::collection::vec((0_usize..40_000, any::<u8>()), 1..9),
    ) {
        let mut bytes = written(&[("key", numbered(count, |n| n as usize % 90))]).to_vec();
        for (at, byte) in changes {
            let at = at % bytes.len();
            bytes[at] = byte;
        }
        let _damaged = read(&bytes.into());
    }
}
