//! Joins CRC-32C checksums without reading the data again.
//!
//! Appending `n` bytes multiplies a checksum by x^(8n), modulo the polynomial. The powers come from a
//! table. `crc32c::crc32c_combine` computes them on each call, which takes longer than reading 64 KB.

/// Polynomials have their constant term in the highest bit.
const POLYNOMIAL: u32 = 0x82f6_3b78;
const ONE: u32 = 1 << 31;

/// `POWERS[place][digit]` is x^(8n) for n = digit * 256^place.
static POWERS: [[u32; 256]; size_of::<usize>()] = {
    let mut powers = [[ONE; 256]; size_of::<usize>()];
    let (mut place, mut step) = (0, ONE >> 8);
    while place < powers.len() {
        let mut digit = 1;
        while digit < 256 {
            powers[place][digit] = multiply(powers[place][digit - 1], step);
            digit += 1;
        }
        step = multiply(powers[place][255], step);
        place += 1;
    }
    powers
};

const fn multiply(mut a: u32, mut b: u32) -> u32 {
    let mut product = 0;
    while a != 0 {
        product ^= b & (a >> 31).wrapping_neg();
        b = (b >> 1) ^ (POLYNOMIAL & (b & 1).wrapping_neg());
        a <<= 1;
    }
    product
}

/// The checksum of two pieces of data, one after the other, from the checksum of each.
pub(super) fn combine(first: u32, second: u32, second_bytes: usize) -> u32 {
    let digits = second_bytes.to_le_bytes().into_iter().zip(&POWERS).filter(|(it, _)| *it != 0);
    digits.fold(first, |crc, (digit, powers)| multiply(powers[usize::from(digit)], crc)) ^ second
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn it_agrees_with_the_library(first: u32, second: u32, bits: u32, shift in 0..32_u32) {
            let bytes = (bits >> shift).max(1) as usize;
            let expected = crc32c::crc32c_combine(first, second, bytes);
            prop_assert_eq!(super::combine(first, second, bytes), expected);
        }
    }
}
