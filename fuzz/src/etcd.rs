//! Fuzzes the import of etcd snapshot files, which are untrusted.

use bytes::Bytes;
use quorra_core::codec::Reader;
use quorra_core::raft::Position;
use quorra_core::store::bolt::{self, Bolt, Damage, PAGE_BYTES};
use quorra_core::store::checkpoint::Loader;
use quorra_core::store::import::{import, import_v2, survey};
use quorra_core::store::membership::Membership;

/// Imports the input as a whole file, and again as a list of pages that ends with the root. It must be
/// rejected, or give a state that keeps its invariants and survives a checkpoint round trip.
pub fn run(bytes: &[u8]) {
    let bytes = Bytes::copy_from_slice(bytes);
    let _refused = check(&bytes);
    let _refused = check(&file(bytes));
}

/// Builds a bbolt file with valid meta pages. Each length-prefixed block of the input becomes a page, padded
/// with zeros.
fn file(blocks: Bytes) -> Bytes {
    let (mut reader, mut pages) = (Reader::new(blocks), Vec::new());
    while let Ok(page) = reader.block() {
        pages.extend_from_slice(&page);
        pages.resize(pages.len().next_multiple_of(PAGE_BYTES), 0);
    }
    let count = 2 + (pages.len() / PAGE_BYTES) as u64;
    [bolt::meta(0, count - 1, count), bolt::meta(1, count - 1, count), pages].concat().into()
}

fn check(file: &Bytes) -> Result<(), Damage> {
    let bolt = Bolt::open(file)?;
    let _damaged = survey(&bolt);
    let v2 = import_v2(&bolt)?.unwrap_or_default();
    let (mut state, _) = import(&bolt, Membership::default(), v2, -1, 3)?;
    state.check();
    let mut writer = state.begin_checkpoint(Position::default()).expect("nothing was begun");
    let mut loader = Loader::new(3);
    while let Some(chunk) = writer.next_chunk(&mut state) {
        loader.feed(chunk).expect("what is written can be read");
    }
    let (_, loaded) = loader.finish().expect("what is written can be read");
    assert_eq!(loaded.hash(), state.hash(), "it is the same state");
    Ok(())
}
