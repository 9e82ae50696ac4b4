//! The gateway's error responses.

use bytes::{BufMut, Bytes, BytesMut};

use super::object::{Object, put_text};
use crate::grpc::Status;

/// An error as the gateway up to 3.5 writes it.
#[must_use]
pub fn error(status: &Status) -> Bytes {
    let mut out = BytesMut::new();
    let mut object = Object::open(&mut out);
    put_text(object.name("error"), &status.message);
    object.name("code").put_slice(status.code.digits().as_bytes());
    put_text(object.name("message"), &status.message);
    object.close();
    out.freeze()
}

/// The error line that ends a streamed response.
#[must_use]
pub fn stream_error(status: &Status) -> Bytes {
    let mut out = BytesMut::from(&b"{\"error\":"[..]);
    let mut object = Object::open(&mut out);
    object.name("code").put_slice(status.code.digits().as_bytes());
    put_text(object.name("message"), &status.message);
    object.close();
    out.put_slice(b"}\n");
    out.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::Code;

    #[test]
    fn errors_read_as_etcds() {
        let status = Status::new(Code::InvalidArgument, "etcdserver: key is not provided");
        let expected = concat!(
            r#"{"error":"etcdserver: key is not provided","code":3,"#,
            r#""message":"etcdserver: key is not provided"}"#,
        );
        assert_eq!(error(&status), expected);
    }
}
