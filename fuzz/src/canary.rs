//! A decoder with a deliberate bug, to prove that the harness finds bugs.

/// Sums length-prefixed blocks without checking their lengths, so mutations of a valid corpus must make it
/// panic.
pub fn run(bytes: &[u8]) {
    let mut rest = bytes;
    let mut sum = 0_u64;
    while let [length, behind @ ..] = rest {
        let (block, after) = behind.split_at(usize::from(*length));
        sum = block.iter().fold(sum, |sum, byte| sum.wrapping_add(u64::from(*byte)));
        rest = after;
    }
    std::hint::black_box(sum);
}
