//! A strict reader of DER elements. Every method returns none if the input is malformed.

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
pub(super) const BIT_STRING: u8 = 0x03;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const NULL: u8 = 0x05;
pub(super) const OID: u8 = 0x06;
pub(super) const UTC_TIME: u8 = 0x17;
pub(super) const GENERALIZED_TIME: u8 = 0x18;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const SET: u8 = 0x31;
/// The bases of context-specific tags: for example, `CONSTRUCTED + 3` is the constructed tag number 3.
pub(super) const PRIMITIVE: u8 = 0x80;
pub(super) const CONSTRUCTED: u8 = 0xa0;

/// The bytes that have not been read yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Der<'a>(pub(super) &'a [u8]);

pub(super) fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

impl Der<'_> {
    /// Reads an element with a one-byte tag and a length in its shortest form.
    pub(super) fn any(&mut self) -> Option<(u8, Self)> {
        let (&[tag, first], rest) = self.0.split_first_chunk()?;
        require(tag & 0x1f != 0x1f)?;
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
                require(!matches!(digits, [0, ..] | [0..0x80]))?;
                (digits.iter().fold(0, |sum, digit| sum << 8 | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, Self(content)))
    }

    /// Reads an element with this tag, and returns its content.
    pub(super) fn take(&mut self, tag: u8) -> Option<Self> {
        self.any().filter(|(found, _)| *found == tag).map(|(_, content)| content)
    }

    /// Like `take`, but the element must be the last one.
    pub(super) fn last(mut self, tag: u8) -> Option<Self> {
        self.take(tag).filter(|_| self.0.is_empty())
    }

    /// If the next element has this tag, reads it and checks its content.
    pub(super) fn optional(
        &mut self,
        tag: u8,
        check: impl FnOnce(Self) -> Option<()>,
    ) -> Option<()> {
        if self.0.first() == Some(&tag) { check(self.take(tag)?) } else { Some(()) }
    }

    /// Checks the content of all remaining elements, which must have this tag.
    pub(super) fn each(mut self, tag: u8, mut check: impl FnMut(Self) -> Option<()>) -> Option<()> {
        while !self.0.is_empty() {
            check(self.take(tag)?)?;
        }
        Some(())
    }

    pub(super) fn end(self) -> Option<()> {
        require(self.0.is_empty())
    }

    /// Accepts any content.
    pub(super) fn opaque(self) -> Option<()> {
        Some(())
    }

    pub(super) fn boolean(self) -> Option<()> {
        require(matches!(self.0, [0 | 0xff]))
    }

    /// An integer that is not negative, without padding.
    pub(super) fn natural(self) -> Option<()> {
        require(!matches!(self.0, [] | [0, 0..0x80, ..] | [0x80..=0xff, ..]))
    }

    /// A bit string whose unused bits are zero.
    pub(super) fn bits(self) -> Option<()> {
        require(match *self.0 {
            [0] => true,
            [unused @ 0..8, .., last] => last.trailing_zeros() >= u32::from(unused),
            _ => false,
        })
    }

    /// An OID without padding, whose numbers may have any size.
    pub(super) fn long_oid(self) -> Option<()> {
        let mut numbers = self.0.split_inclusive(|byte| *byte < 0x80);
        require(*self.0.last()? < 0x80 && numbers.all(|number| number[0] != 0x80))
    }

    /// An OID whose numbers have at most 31 bits, as Go requires outside of policies.
    pub(super) fn oid(self) -> Option<()> {
        self.long_oid()?;
        let mut numbers = self.0.split_inclusive(|byte| *byte < 0x80);
        require(numbers.all(|number| (number.len(), number[0]) < (5, 0x88)))
    }
}
