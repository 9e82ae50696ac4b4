//! Message framing errors, in grpc-go's wording.

use super::{Code, Status};

/// Why a message cannot be read. The call fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageError {
    /// The compressed flag is set, but no encoding was agreed on.
    Compressed,
    /// The compression flag is neither 0 nor 1.
    Flag(u8),
    /// The message cannot be decompressed.
    Damaged,
    /// The decompressed message exceeds the size limit.
    UnpackedTooLong {
        /// The size limit.
        bytes_max: usize,
    },
    /// The message is longer than allowed.
    TooLong {
        /// Its length.
        bytes: usize,
        /// The size limit.
        bytes_max: usize,
    },
    /// The client ended the call before its first message.
    Missing,
    /// The client ended the call within a message.
    Truncated,
}

impl From<MessageError> for Status {
    fn from(refusal: MessageError) -> Self {
        match refusal {
            MessageError::Compressed => Self::new(
                Code::Internal,
                "grpc: compressed flag set with identity or empty encoding",
            ),
            MessageError::TooLong { bytes, bytes_max } => Self::new(
                Code::ResourceExhausted,
                format!("grpc: received message larger than max ({bytes} vs. {bytes_max})"),
            ),
            MessageError::Damaged => {
                Self::new(Code::Internal, "grpc: failed to decompress the received message")
            }
            MessageError::UnpackedTooLong { bytes_max } => Self::new(
                Code::ResourceExhausted,
                format!("grpc: received message after decompression larger than max {bytes_max}"),
            ),
            MessageError::Flag(flag) => Self::new(
                Code::Internal,
                format!("grpc: received unexpected payload format {flag}"),
            ),
            MessageError::Missing => Self::new(Code::Unknown, "EOF"),
            MessageError::Truncated => Self::new(Code::Unknown, "unexpected EOF"),
        }
    }
}
