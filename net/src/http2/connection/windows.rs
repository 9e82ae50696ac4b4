//! The send windows of the streams and of the connection (RFC 9113, 5.2).

use super::Connection;
use crate::http2::frame::{self, ErrorCode};
use crate::http2::reader::Fault;

impl Connection {
    /// Every stream's window moves with the initial one (RFC 9113, 6.9.2).
    pub(super) fn on_window_initial(&mut self, window: i64) -> Result<(), Fault> {
        let change = window - self.sender.window_initial;
        self.sender.window_initial = window;
        for (id, stream) in &mut self.streams {
            stream.window += change;
            if stream.window > frame::WINDOW_MAX {
                return Err(Fault(ErrorCode::FlowControl, "window is too large"));
            }
            if stream.window > 0 && stream.outgoing.is_some() && !stream.ready {
                stream.ready = true;
                self.ready.push_back(*id);
            }
        }
        Ok(())
    }

    pub(super) fn on_window_update(&mut self, more: i64) -> Result<(), Fault> {
        self.sender.window += more;
        match more {
            0 => Err(Fault(ErrorCode::Protocol, "window increment is zero")),
            _ if self.sender.window > frame::WINDOW_MAX => {
                Err(Fault(ErrorCode::FlowControl, "window is too large"))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn on_stream_window(&mut self, id: u32, more: i64) -> Result<(), Fault> {
        if id > self.last_stream {
            return Err(Fault(ErrorCode::Protocol, "window update on an idle stream"));
        }
        let Some(stream) = self.streams.get_mut(&id) else { return Ok(()) };
        stream.window += more;
        match more {
            0 => self.reset(id, ErrorCode::Protocol),
            _ if stream.window > frame::WINDOW_MAX => self.reset(id, ErrorCode::FlowControl),
            _ => self.make_ready(id),
        }
        Ok(())
    }
}
