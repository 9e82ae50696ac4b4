//! The bytes that the clients send.

use bytes::Bytes;
use prost::Message;
use quorra_net::proto::{
    Compare, CompareTarget, PutRequest, RangeRequest, RequestOp, RequestOpKind, TxnRequest,
    WatchCreateRequest, WatchRequest, WatchRequestKind,
};

pub(crate) const KEYS: usize = 1_024;
/// Requests that arrive together.
pub(crate) const BATCH: usize = 16;
const MOD_REVISION: i32 = 2;

// HTTP/2 frame types, each with its flags.
const DATA: [u8; 2] = [0, 0];
const LAST_DATA: [u8; 2] = [0, 1];
const HEADERS: [u8; 2] = [1, 4];
const SETTINGS: [u8; 2] = [4, 0];
const SETTINGS_ACK: [u8; 2] = [4, 1];
const WINDOW_UPDATE: [u8; 2] = [8, 0];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    Put,
    Range,
    Update,
    V2Set,
}

impl Load {
    pub(crate) fn named(name: &str) -> Option<Self> {
        match name {
            "put" => Some(Self::Put),
            "range" => Some(Self::Range),
            "update" => Some(Self::Update),
            "v2-set" => Some(Self::V2Set),
            _ => None,
        }
    }

    pub(crate) fn value_bytes(self) -> usize {
        if self == Self::Update { 2_048 } else { 256 }
    }
}

/// One connection.
#[derive(Default)]
pub(crate) struct Client {
    requests: usize,
    /// The method whose headers are the newest in HPACK's dynamic table.
    method: &'static str,
    out: Vec<u8>,
}

impl Client {
    pub(crate) fn batch(&mut self, load: Load) -> Vec<u8> {
        self.requests(load, BATCH)
    }

    pub(crate) fn requests(&mut self, load: Load, count: usize) -> Vec<u8> {
        for _ in 0..count {
            self.request(load);
            self.requests += 1;
        }
        std::mem::take(&mut self.out)
    }

    /// A watch of all keys with `prev_kv`.
    pub(crate) fn watch(mut self) -> Vec<u8> {
        let (key, range_end) = ("/".into(), "0".into());
        let create = WatchCreateRequest { key, range_end, prev_kv: true, ..Default::default() };
        let request = WatchRequest { request: Some(WatchRequestKind::Create(create)) };
        self.call("/etcdserverpb.Watch/Watch", &request, DATA);
        self.out
    }

    fn request(&mut self, load: Load) {
        let name = format!("/registry/pods/default/{:09}", self.requests * 617 % KEYS);
        let (key, value) = (Bytes::from(name.clone()), "v".repeat(load.value_bytes()));
        let put =
            PutRequest { key: key.clone(), value: value.clone().into(), ..Default::default() };
        let range = RangeRequest { key: key.clone(), ..Default::default() };
        match load {
            Load::Put => self.call("/etcdserverpb.KV/Put", &put, LAST_DATA),
            Load::Range => self.call("/etcdserverpb.KV/Range", &range, LAST_DATA),
            Load::Update => {
                // This key was last written `KEYS` requests ago, if at all. Request N creates revision N + 2.
                let revision = self.requests.checked_sub(KEYS).map_or(0, |last| last as i64 + 2);
                let target_union = Some(CompareTarget::ModRevision(revision));
                let txn = TxnRequest {
                    compare: vec![Compare {
                        key,
                        target: MOD_REVISION,
                        target_union,
                        ..Default::default()
                    }],
                    success: vec![RequestOp { request: Some(RequestOpKind::Put(put)) }],
                    failure: vec![RequestOp { request: Some(RequestOpKind::Range(range)) }],
                };
                self.call("/etcdserverpb.KV/Txn", &txn, LAST_DATA);
            }
            Load::V2Set => {
                let length = "value=".len() + value.len();
                let request = format!(
                    "PUT /v2/keys{name} HTTP/1.1\r\nHost: h\r\nContent-Length: {length}\r\n\
                     Content-Type: application/x-www-form-urlencoded\r\n\r\nvalue={value}"
                );
                self.out.extend(request.as_bytes());
            }
        }
    }

    fn call(&mut self, method: &'static str, message: &impl Message, data: [u8; 2]) {
        if self.requests == 0 {
            // Both flow-control windows get 1 GiB.
            self.out.extend(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
            self.frame(SETTINGS, 0, &[0, 4, 0x40, 0, 0, 0]);
            self.frame(WINDOW_UPDATE, 0, &[0x40, 0, 0, 0]);
            self.frame(SETTINGS_ACK, 0, &[]);
        }
        // `:method: POST` and `:scheme: http` are in HPACK's static table. The other headers are sent in full
        // once, and then by their index in the dynamic table.
        let mut block = vec![0x83, 0x86];
        let headers = [
            (":path", method),
            (":authority", "h"),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
        ];
        for ((name, value), index) in headers.into_iter().zip([65, 64, 63, 62]) {
            if self.method == method {
                block.push(0x80 | index);
                continue;
            }
            block.push(0x40);
            for text in [name, value] {
                block.push(text.len() as u8);
                block.extend(text.as_bytes());
            }
        }
        self.method = method;
        let (stream, body) = (2 * self.requests as u32 + 1, message.encode_to_vec());
        self.frame(HEADERS, stream, &block);
        self.frame(data, stream, &[&[0][..], &(body.len() as u32).to_be_bytes(), &body].concat());
    }

    fn frame(&mut self, kind: [u8; 2], stream: u32, payload: &[u8]) {
        let length = (payload.len() as u32).to_be_bytes();
        self.out.extend([&length[1..], &kind, &stream.to_be_bytes(), payload].concat());
    }
}
