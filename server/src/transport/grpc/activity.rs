//! Counts what a connection receives, so that timeouts can tell a slow link from a silent server.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The counters of one connection. Each open call holds a strong reference.
#[derive(Debug, Default)]
pub(super) struct Activity {
    all_bytes: Arc<AtomicU64>,
    unary_bytes: AtomicU64,
}

/// How much a connection has received.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Received {
    /// Everything from the socket, including data that no call has read yet.
    pub(super) all_bytes: u64,
    /// The response data that unary calls have read.
    pub(super) unary_bytes: u64,
}

impl Activity {
    /// Wraps the connection's socket, to count what arrives. With TLS, it counts whole decrypted records.
    pub(super) fn count<S>(&self, socket: S) -> Counted<S> {
        Counted { socket, bytes: Arc::clone(&self.all_bytes) }
    }

    pub(super) fn on_unary_data(&self, bytes: u64) {
        self.unary_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn received(&self) -> Received {
        Received {
            all_bytes: self.all_bytes.load(Ordering::Relaxed),
            unary_bytes: self.unary_bytes.load(Ordering::Relaxed),
        }
    }
}

/// A socket that counts the bytes that are read from it.
pub(super) struct Counted<S> {
    socket: S,
    bytes: Arc<AtomicU64>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Counted<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let outcome = Pin::new(&mut self.socket).poll_read(context, buffer);
        self.bytes.fetch_add((buffer.filled().len() - before) as u64, Ordering::Relaxed);
        outcome
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Counted<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
