//! From a list of fields to the head of a request (RFC 9113, section 8.3).

use bytes::Bytes;

use crate::grpc::{self, Code, Status, gzip};
use crate::http::{Headers, Method, Request, Response};

/// What one field costs beside its text (RFC 9113, 6.5.2).
const FIELD_BYTES: usize = 32;
/// The limit on header bytes that one request may take from the HPACK tables.
///
/// Referencing each entry once needs only the 4 KiB dynamic table and the static table. Repeated references
/// could expand a few bytes to a megabyte (an HPACK bomb).
const KNOWN_BYTES_MAX: usize = 16 << 10;

/// A request's head while its fields come in.
#[derive(Clone, Debug)]
pub(super) struct HeadReader {
    method: Option<Method>,
    path: Option<Bytes>,
    scheme: bool,
    headers: Headers,
    regular: bool,
    malformed: bool,
    rpc: bool,
    encoding: Option<Bytes>,
    /// The position of `host` in `headers`.
    host: Option<usize>,
    bytes: usize,
    bytes_max: usize,
    /// The part of `bytes` that came from the HPACK tables.
    known_bytes: usize,
    too_large: bool,
}

/// The result of parsing a complete header list.
#[derive(Debug)]
pub(super) enum Head {
    /// A request; its body is still empty.
    Request(Request),
    /// A request that is refused with this response, without reaching the API.
    Refused(Response),
    /// Not a request (RFC 9113, 8.1.1): a stream error.
    Malformed,
}

impl HeadReader {
    /// Starts a header list whose size is limited to `bytes_max`.
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            method: None,
            path: None,
            scheme: false,
            headers: Headers::with_capacity(8, 256),
            regular: false,
            malformed: false,
            rpc: false,
            encoding: None,
            host: None,
            bytes: 0,
            bytes_max,
            known_bytes: 0,
            too_large: false,
        }
    }

    /// The size of the fields processed so far (RFC 9113, 6.5.2).
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a field, of which `known_bytes` came from the HPACK tables.
    pub(super) fn field(&mut self, name: &[u8], value: &[u8], known_bytes: usize) {
        if self.too_large {
            return;
        }
        self.bytes += name.len() + value.len() + FIELD_BYTES;
        if known_bytes > 0 {
            self.known_bytes += known_bytes + FIELD_BYTES;
        }
        self.too_large = self.bytes > self.bytes_max || self.known_bytes > KNOWN_BYTES_MAX;
        if self.too_large {
            return;
        }
        if name.first() == Some(&b':') {
            return self.pseudo(name, value);
        }
        self.regular = true;
        if name == b"host" {
            if let Some(known) = self.host.and_then(|place| self.headers.value(place)) {
                // The host may be repeated, but only with the same value (RFC 9113, 8.3.1).
                self.malformed |= known != value;
                return;
            }
            self.host = Some(self.headers.len());
        }
        match name {
            b"" | b"connection" | b"proxy-connection" | b"keep-alive" | b"transfer-encoding"
            | b"upgrade" => self.malformed = true,
            b"te" if value != b"trailers" => self.malformed = true,
            b"content-type" => self.rpc = grpc::is_content_type(value),
            b"grpc-encoding"
                if ![&b""[..], b"identity", gzip::NAME.as_bytes()].contains(&value) =>
            {
                self.encoding = Some(Bytes::copy_from_slice(value));
            }
            _ => {}
        }
        self.malformed |= name.iter().any(|byte| !IN_NAMES[usize::from(*byte)]);
        self.malformed |= memchr::memchr3(b'\r', b'\n', 0, value).is_some();
        self.malformed |= !self.headers.push(name, value);
    }

    /// A pseudo-field: once, before all others, and one of four (RFC 9113, 8.3.1).
    fn pseudo(&mut self, name: &[u8], value: &[u8]) {
        self.malformed |= self.regular;
        // The proxy copies these values into HTTP/1.1, where a space or line break would allow request
        // smuggling.
        self.malformed |=
            value.iter().fold(false, |found, byte| found | matches!(byte, 0..=b' ' | 0x7f));
        match name {
            b":method" => {
                self.malformed |= value.is_empty();
                self.malformed |= self.method.replace(Method::of(value)).is_some();
            }
            b":path" => {
                self.malformed |= !value.starts_with(b"/") && value != b"*";
                self.malformed |= self.path.replace(Bytes::copy_from_slice(value)).is_some();
            }
            b":scheme" => self.malformed |= std::mem::replace(&mut self.scheme, true),
            b":authority" => {
                self.malformed |= self.host.replace(self.headers.len()).is_some();
                self.malformed |= !self.headers.push(b"host", value);
            }
            _ => self.malformed = true,
        }
    }

    /// The list is complete.
    pub(super) fn finish(self, secure: bool) -> Head {
        if self.too_large {
            return Head::Refused(Response::new(431, Bytes::new()));
        }
        let (Some(method), Some(path), true, false) =
            (self.method, self.path, self.scheme, self.malformed)
        else {
            return Head::Malformed;
        };
        if self.rpc && method != Method::Post {
            let text = Bytes::from_static(b"invalid gRPC request method\n");
            return Head::Refused(Response::new(405, text));
        }
        if self.rpc
            && let Some(encoding) = self.encoding
        {
            return Head::Refused(compressed(&encoding).response());
        }
        let (path, query) = match memchr::memchr(b'?', &path) {
            Some(mark) => (path.slice(..mark), Some(path.slice(mark + 1..))),
            None => (path, None),
        };
        Head::Request(Request {
            method,
            path,
            query,
            headers: self.headers,
            body: Bytes::new(),
            oversized: false,
            secure,
            rpc: self.rpc,
        })
    }
}

/// The error for an unsupported `grpc-encoding`, in grpc-go's wording.
fn compressed(encoding: &[u8]) -> Status {
    let name = String::from_utf8_lossy(encoding);
    let text = format!("grpc: Decompressor is not installed for grpc-encoding {name:?}");
    Status::new(Code::Unimplemented, text)
}

/// Which bytes names are made of: they are tokens in lower case (RFC 9113, 8.2.1).
static IN_NAMES: [bool; 256] = {
    let mut table = [false; 256];
    let bytes = b"abcdefghijklmnopqrstuvwxyz0123456789-_.!#$%&'*+^`|~";
    let mut place = 0;
    while place < bytes.len() {
        table[bytes[place] as usize] = true;
        place += 1;
    }
    table
};

#[cfg(test)]
mod tests {
    use super::*;

    fn head(fields: &[(&str, &str)]) -> Head {
        let mut reader = HeadReader::new(1000);
        fields.iter().for_each(|(name, value)| reader.field(name.as_bytes(), value.as_bytes(), 0));
        reader.finish(false)
    }

    const GET: [(&str, &str); 4] =
        [(":method", "GET"), (":scheme", "http"), (":path", "/a?b=c"), (":authority", "x:1")];

    #[test]
    fn a_request_is_taken_apart() {
        let Head::Request(request) = head(&GET) else { panic!("a request") };
        assert_eq!(request.method, Method::Get);
        assert_eq!((&request.path[..], request.query.as_deref()), (&b"/a"[..], Some(&b"b=c"[..])));
        assert_eq!(request.headers.first("host"), Some(&b"x:1"[..]));
        assert!(!request.rpc);
    }

    #[test]
    fn a_request_has_one_host() {
        let with = |host: &'static str| [&GET[..], &[("host", host)]].concat();
        let Head::Request(request) = head(&with("x:1")) else { panic!("a request") };
        assert_eq!(request.headers.all("host").collect::<Vec<_>>(), [b"x:1"]);
        assert!(matches!(head(&with("y:1")), Head::Malformed));
    }

    #[test]
    fn nonsense_is_malformed() {
        let bad: [(&str, &str); 8] = [
            ("Upper", "x"),
            ("connection", "close"),
            ("te", "gzip"),
            ("", "x"),
            ("a b", "x"),
            ("a", "x\r\nb: c"),
            (":path", "/twice"),
            (":unknown", "x"),
        ];
        for field in bad {
            let mut fields = GET.to_vec();
            fields.push(field);
            assert!(matches!(head(&fields), Head::Malformed), "{field:?}");
        }
        for missing in 0..3 {
            let mut fields = GET.to_vec();
            fields.remove(missing);
            assert!(matches!(head(&fields), Head::Malformed), "without {missing}");
        }
        assert!(matches!(head(&[("a", "b"), GET[0], GET[1], GET[2]]), Head::Malformed));
    }

    /// Guards against request smuggling through the proxy.
    #[test]
    fn pseudo_fields_fit_a_line() {
        let rows = [
            (":method", "GET / HTTP/1.1\r\nX:"),
            (":method", ""),
            (":path", "/a HTTP/1.1\r\nHost: x\r\n\r\nDELETE /v2/keys/b"),
            (":path", "/a b"),
            (":path", "/a\0"),
            (":path", "a"),
            (":path", ""),
            (":path", "http://x/a"),
            (":authority", "x\r\ny: z"),
            (":authority", "x y"),
        ];
        for (name, value) in rows {
            let mut fields = GET.to_vec();
            let field = fields.iter_mut().find(|field| field.0 == name).expect("it is there");
            field.1 = value;
            assert!(matches!(head(&fields), Head::Malformed), "{name}: {value:?}");
        }
        let options = [(":method", "OPTIONS"), GET[1], (":path", "*"), GET[3]];
        assert!(matches!(head(&options), Head::Request(_)));
    }

    #[test]
    fn fields_are_bounded() {
        let mut fields = GET.to_vec();
        let long = "x".repeat(1000);
        fields.push(("a", &long));
        assert!(matches!(head(&fields), Head::Refused(response) if response.status == 431));
    }

    /// An HPACK bomb: 260 bytes that reference one table entry 250 times expand to a megabyte. The limit
    /// applies to referenced bytes, not to literals.
    #[test]
    fn few_bytes_do_not_stand_for_many_fields() {
        let list = |fields: usize, known: bool| {
            let mut reader = HeadReader::new(1 << 20);
            GET.iter().for_each(|(name, value)| {
                reader.field(name.as_bytes(), value.as_bytes(), name.len() + value.len());
            });
            let value = [b'x'; 3_900];
            let known_bytes = if known { 1 + value.len() } else { 0 };
            (0..fields).for_each(|_| reader.field(b"a", &value, known_bytes));
            (reader.bytes(), reader.finish(false))
        };
        assert!(matches!(list(2, true).1, Head::Request(_)));
        assert!(matches!(list(250, false).1, Head::Request(_)));
        let (bytes, head) = list(250, true);
        assert!(matches!(head, Head::Refused(response) if response.status == 431));
        assert!(bytes < 2 * KNOWN_BYTES_MAX, "what is refused is not looked at: {bytes}");
    }

    #[test]
    fn calls_are_known_by_their_content_type() {
        let mut fields = GET.to_vec();
        fields.push(("content-type", "application/grpc+proto"));
        // A HEAD response would end the stream before the call responds, and leak the call.
        for method in ["GET", "HEAD"] {
            fields[0].1 = method;
            assert!(matches!(head(&fields), Head::Refused(refusal) if refusal.status == 405));
        }
        fields[0].1 = "POST";
        assert!(matches!(head(&fields), Head::Request(request) if request.rpc));
        for other in ["application/grpc-web", "application/grpcx", "application/json", ""] {
            let fields = [&GET[..], &[("content-type", other)]].concat();
            assert!(matches!(head(&fields), Head::Request(request) if !request.rpc), "{other}");
        }
        for (encoding, is_known) in [("identity", true), ("gzip", true), ("snappy", false)] {
            let fields = [&fields[..], &[("grpc-encoding", encoding)]].concat();
            assert_eq!(matches!(head(&fields), Head::Request(_)), is_known, "{encoding}");
        }
        fields.push(("grpc-encoding", "snappy"));
        let Head::Refused(refusal) = head(&fields) else { panic!("a refusal") };
        let message = refusal.headers.iter().find(|(name, _)| *name == "grpc-message");
        let text = "grpc: Decompressor is not installed for grpc-encoding \"snappy\"";
        assert_eq!(message.map(|(_, text)| &text[..]), Some(text.as_bytes()));
    }
}
