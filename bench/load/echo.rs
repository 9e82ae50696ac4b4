//! A bare epoll loop that returns what it reads. It shows what the kernel's network path costs.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use mio::{Events, Interest, Poll, Token};
use rustix::time::{ClockId, clock_gettime};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Failure;

/// About the size of a small put.
const MESSAGE_BYTES: usize = 320;

/// Each connection has one message in flight.
#[derive(Deserialize)]
pub(crate) struct Load {
    connections: usize,
    seconds: f64,
}

impl Load {
    pub(crate) fn run(self) -> Result<Value, Failure> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let (mut clients, mut accepted) = (Vec::new(), Vec::new());
        for _ in 0..self.connections {
            clients.push(TcpStream::connect(listener.local_addr()?)?);
            let (stream, _) = listener.accept()?;
            stream.set_nonblocking(true)?;
            accepted.push(mio::net::TcpStream::from_std(stream));
        }
        let server = std::thread::spawn(move || serve(accepted));
        println!("ready");
        let (start, mut message, mut count) = (Instant::now(), [0; MESSAGE_BYTES], 0);
        while start.elapsed().as_secs_f64() < self.seconds {
            clients.iter_mut().try_for_each(|client| client.write_all(&message))?;
            clients.iter_mut().try_for_each(|client| client.read_exact(&mut message))?;
            count += clients.len();
        }
        let rate = count as f64 / start.elapsed().as_secs_f64();
        drop(clients);
        let cpu = server.join().expect("the server does not panic")?;
        Ok(json!({ "rate": rate, "cpu": cpu.as_secs_f64() * 1e6 / count as f64 }))
    }
}

/// Serves until a client closes its connection, and returns the thread's CPU time.
fn serve(mut streams: Vec<mio::net::TcpStream>) -> Result<Duration, Failure> {
    let (mut poll, mut events) = (Poll::new()?, Events::with_capacity(streams.len()));
    for (number, stream) in streams.iter_mut().enumerate() {
        poll.registry().register(stream, Token(number), Interest::READABLE)?;
    }
    let mut message = [0; MESSAGE_BYTES];
    loop {
        poll.poll(&mut events, None)?;
        for event in &events {
            let stream = &mut streams[event.token().0];
            match stream.read(&mut message) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Ok(0) => return Ok(clock_gettime(ClockId::ThreadCPUTime).try_into()?),
                bytes => stream.write_all(&message[..bytes?])?,
            }
        }
    }
}
