//! Counts a transaction's operations without decoding it, because the decoded form can be sixty times larger.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// Counts the operations and comparisons of an encoded `TxnRequest`, including those of nested transactions.
/// `None` if the request is malformed.
#[must_use]
pub fn operations(transaction: &[u8]) -> Option<usize> {
    let mut count = 0;
    count_operations(transaction, DEPTH_MAX, &mut count).map(|()| count)
}

/// The decoder's recursion limit.
const DEPTH_MAX: usize = 100;

fn count_operations(transaction: &[u8], depth_max: usize, count: &mut usize) -> Option<()> {
    const COMPARE: u32 = 1;
    const LISTS: [u32; 2] = [2, 3];
    const WITHIN: u32 = 4;
    let depth_max = depth_max.checked_sub(1)?;
    for_each_message(transaction, &mut |field, message| {
        *count += usize::from(field == COMPARE || LISTS.contains(&field));
        if !LISTS.contains(&field) {
            return Some(());
        }
        for_each_message(message, &mut |field, message| match field {
            WITHIN => count_operations(message, depth_max, count),
            _ => Some(()),
        })
    })
}

/// Visits the length-delimited fields of a message. Returns `None` if one overruns the message, because a
/// decoder that continued would see fields that were not counted.
fn for_each_message(
    mut bytes: &[u8],
    visit: &mut dyn FnMut(u32, &[u8]) -> Option<()>,
) -> Option<()> {
    while !bytes.is_empty() {
        let (field, wire_type) = decode_key(&mut bytes).ok()?;
        if wire_type != WireType::LengthDelimited {
            skip_field(wire_type, field, &mut bytes, DecodeContext::default()).ok()?;
            continue;
        }
        let length = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
        let (message, behind) = bytes.split_at_checked(length)?;
        visit(field, message)?;
        bytes = behind;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use prost::Message;

    use super::*;
    use crate::proto::{Compare, PutRequest, RequestOp, RequestOpKind, TxnRequest};

    /// A million empty operations take 2 MB encoded, and 130 MB decoded.
    #[test]
    fn operations_are_counted_before_they_are_read() {
        let op = |request| RequestOp { request };
        let leaf = TxnRequest {
            compare: vec![Compare::default(); 2],
            success: vec![op(None); 3],
            failure: vec![op(Some(RequestOpKind::Put(PutRequest::default())))],
        };
        let within = op(Some(RequestOpKind::Txn(leaf)));
        let whole = TxnRequest { success: vec![within.clone(), within], ..TxnRequest::default() };
        let bytes = whole.encode_to_vec();
        assert_eq!(operations(&bytes), Some(2 * (1 + 2 + 3 + 1)));
        assert_eq!(operations(&bytes[..bytes.len() - 1]), None);
        assert_eq!(operations(&[0x12, 0].repeat(1_000_000)), Some(1_000_000));
        // A length that overruns its enclosing message must be rejected, or it would hide the following
        // operations from the count.
        let hidden = [&[0x12, 6, 0x22, 100, 0x7a, 4, 0x7a, 100][..], &[0x12, 0].repeat(50)];
        assert_eq!(operations(&hidden.concat()), None);
        let nest = |within: Vec<u8>, _| {
            let op = Bytes::from(within);
            let mut out = Vec::new();
            prost::encoding::bytes::encode(4, &op, &mut out);
            let op = Bytes::from(out);
            let mut out = Vec::new();
            prost::encoding::bytes::encode(2, &op, &mut out);
            out
        };
        let deep = (0..20_000).fold(Vec::new(), nest);
        assert_eq!(operations(&deep), None, "no stack is deep enough for all there could be");
    }
}
