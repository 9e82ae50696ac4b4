//! Fuzzes the parsing of the file names and contents in a backup target (`--backup-to`).

use bytes::Bytes;
use crc32c::crc32c;
use quorra_core::backup::{Catalog, Piece, Source, verify};
use quorra_core::store::checkpoint;

use crate::pieces;

/// One file, in the parts in which it is read.
struct File<'a>(Vec<&'a [u8]>);

impl Source for File<'_> {
    fn read(
        &mut self,
        _: &Piece,
        take: &mut dyn FnMut(Bytes) -> Result<(), String>,
    ) -> Result<(), String> {
        self.0.iter().try_for_each(|part| take(Bytes::copy_from_slice(part)))
    }
}

/// The input is a list of file names, one per line, then an empty line, and then the content that all the
/// files share. The content is verified as it is, and again with corrected checksums.
pub fn run(bytes: &[u8]) {
    let _intact = intact_pieces(bytes);
}

/// Like `run`, but returns how many of the named backup files (*pieces*) pass verification.
#[must_use]
pub fn intact_pieces(bytes: &[u8]) -> usize {
    let end = bytes.windows(2).position(|pair| pair == b"\n\n").map_or(bytes.len(), |at| at + 2);
    let (names, content) = (String::from_utf8_lossy(&bytes[..end]), &bytes[end..]);
    let catalog = Catalog::of(names.lines());
    assert_eq!(
        catalog.pieces(),
        Catalog::of(names.lines().rev()).pieces(),
        "any order is the same"
    );
    let _bound = catalog.revision_bound();
    for series in catalog.series() {
        let _queries = (catalog.tip(series.cluster), catalog.holes(series));
        for span in catalog.spans(series) {
            assert!(span.first.end.index <= span.end.index, "a span does not run backwards");
        }
    }
    let covered = &content[..content.len().saturating_sub(4)];
    let resealed =
        [checkpoint::reseal(content), [covered, &crc32c(covered).to_le_bytes()].concat()];
    let is_intact = |piece: &&Piece| {
        assert!(names.contains(&piece.to_string()), "a piece is read under its listed name");
        let _intact = resealed.each_ref().map(|content| verifies(piece, content));
        verifies(piece, content)
    };
    catalog.pieces().iter().filter(is_intact).count()
}

fn verifies(piece: &Piece, content: &[u8]) -> bool {
    let is_intact = verify(piece, &mut File(vec![content])).is_ok();
    assert_eq!(verify(piece, &mut File(pieces::split(content))).is_ok(), is_intact, "in any split");
    if is_intact {
        let cut = &content[..content.len() - 1];
        assert!(verify(piece, &mut File(vec![cut])).is_err(), "a truncated piece is refused");
    }
    is_intact
}
