//! Variations in client behavior that HTTP/2 and gRPC allow.

use crate::chance::Chance;

/// The protocol choices of one simulated client.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Habits {
    /// The initial flow-control window that the client grants each stream.
    pub(crate) granted: u32,
    /// The client refills a window only when it is exhausted, instead of half empty.
    pub(crate) is_stingy: bool,
    /// The client opens stream windows by raising `SETTINGS_INITIAL_WINDOW_SIZE`.
    pub(crate) uses_settings: bool,
    /// It pads DATA frames, and sends header blocks in two frames.
    pub(crate) pads: bool,
    /// Its calls have a deadline, and fail if the member has no leader.
    pub(crate) needs_leader: bool,
    /// It identifies itself as etcd's Go client, so an impaired member refuses its calls to make it retry at
    /// another endpoint.
    pub(crate) is_go: bool,
    /// The size of its HPACK table.
    pub(crate) table_bytes: usize,
    pub(crate) uses_huffman: bool,
    /// It pings whenever data arrives, as grpc-go does to estimate the bandwidth.
    pub(crate) pings: bool,
    /// It sends the headers of all new calls first, and then their bodies in reverse order.
    pub(crate) interleaves: bool,
    /// It refills no stream's window until [`Talk::open_windows`](super::http2::Talk::open_windows) is
    /// called.
    pub(crate) withholds: bool,
    /// It compresses its gRPC messages with gzip.
    pub(crate) compresses: bool,
    /// It sets `SETTINGS_HEADER_TABLE_SIZE` to zero, so the member must not use a dynamic HPACK table.
    pub(crate) has_no_table: bool,
    /// The `grpc-timeout` of its calls. Not for use with `needs_leader`, which sends its own.
    pub(crate) timeout: Option<&'static str>,
}

impl Habits {
    /// Wide windows, and nothing unusual.
    pub(crate) fn plain() -> Self {
        Self { granted: 1 << 20, ..Self::default() }
    }

    /// A client that accepts only the first 1,000 bytes of each response until it opens its windows.
    pub(crate) fn withholding() -> Self {
        Self { granted: 1_000, withholds: true, ..Self::default() }
    }

    pub(crate) fn draw(chance: &mut Chance) -> Self {
        let habits = Self {
            granted: chance.pick(&[1_000, 9_000, 65_535, 1 << 20]),
            is_stingy: chance.per_mille(400),
            uses_settings: chance.per_mille(250),
            pads: chance.per_mille(250),
            needs_leader: chance.per_mille(400),
            table_bytes: chance.pick(&[0, 150, 400, 4_096, 4_096]),
            uses_huffman: chance.per_mille(500),
            pings: chance.per_mille(400),
            interleaves: chance.per_mille(400),
            ..Self::default()
        };
        Self { is_go: habits.uses_huffman, ..habits }
    }
}
