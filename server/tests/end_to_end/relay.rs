//! TCP relays in front of a member, which break a connection or hold messages back.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use crate::cluster::Member;

/// Starts a relay, and returns its URL. It closes the first connection after `bytes` bytes from the member.
pub(crate) fn breaking_after(bytes: u64, member: &Member) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let address = member.client.address.clone();
    thread::spawn(move || {
        for limit in [bytes, u64::MAX] {
            let (client, _) = listener.accept().expect("a connection");
            let server = TcpStream::connect(&address).expect("the member listens");
            let pass = |from: &TcpStream, mut to: &TcpStream, limit| {
                let _ended = io::copy(&mut from.take(limit), &mut to);
                let _closed = to.shutdown(Shutdown::Both);
            };
            thread::scope(|scope| {
                scope.spawn(|| pass(&client, &server, u64::MAX));
                pass(&server, &client, limit);
            });
        }
    });
    url
}

/// Starts a relay, and returns its URL.
///
/// The relay calls `before` when a client first sends `marker`, and then forwards the request. If `before`
/// returns false, it closes the connection instead of delivering the response.
pub(crate) fn intercepting(
    marker: &'static str,
    member: &Member,
    before: impl FnOnce() -> bool + Send + 'static,
) -> String {
    let mut before = Some(before);
    intercepting_each(marker, member, move || before.take().is_none_or(|before| before()))
}

/// Like `intercepting`, but for each time that a client sends `marker`.
pub(crate) fn intercepting_each(
    marker: &'static str,
    member: &Member,
    before: impl FnMut() -> bool + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let (address, before) = (member.client.address.clone(), Arc::new(Mutex::new(before)));
    let serve = move |client: TcpStream| {
        let server = TcpStream::connect(&address).expect("the member listens");
        let responds = Mutex::new(true);
        let pass = |mut from: &TcpStream, mut to: &TcpStream, goes_on: &dyn Fn(&[u8]) -> bool| {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(size @ 1..) = from.read(&mut buffer)
                && goes_on(&buffer[..size])
                && to.write_all(&buffer[..size]).is_ok()
            {}
            let _closed = to.shutdown(Shutdown::Both);
        };
        // A gRPC response begins with a HEADERS frame. Other frames may arrive before the write is committed,
        // so they must not make the relay close the connection.
        let has_headers = |mut frames: &[u8]| {
            while let [_, high, low, kind, ..] = *frames {
                if kind == 1 {
                    return true;
                }
                frames =
                    frames.get(9 + usize::from(u16::from_be_bytes([high, low]))..).unwrap_or(&[]);
            }
            false
        };
        thread::scope(|scope| {
            scope.spawn(|| {
                pass(&server, &client, &|it| {
                    *responds.lock().expect("no thread panics") || !has_headers(it)
                });
            });
            pass(&client, &server, &|bytes| {
                let is_marked = memchr::memmem::find(bytes, marker.as_bytes()).is_some();
                if is_marked && !before.lock().expect("no thread panics")() {
                    *responds.lock().expect("no thread panics") = false;
                }
                true
            });
        });
    };
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let serve = serve.clone();
            thread::spawn(move || serve(client));
        }
    });
    url
}

/// Starts a relay, and returns its URL. Once the client has sent `trigger`, the relay holds responses back
/// until the returned sender is dropped.
pub(crate) fn delaying_after(trigger: &'static str, member: &Member) -> (String, Sender<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let (address, (delay, released)) = (member.client.address.clone(), channel());
    thread::spawn(move || {
        let (client, _) = listener.accept().expect("a connection");
        let server = TcpStream::connect(&address).expect("the member listens");
        let sent = Mutex::new(String::new());
        let sent = || sent.lock().expect("no thread has panicked");
        let pass = |mut from: &TcpStream, mut to: &TcpStream, inspect: &dyn Fn(&[u8])| {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                inspect(&buffer[..count]);
                let _closed = to.write_all(&buffer[..count]);
            }
            let _closed = to.shutdown(Shutdown::Both);
        };
        thread::scope(|scope| {
            scope.spawn(|| {
                pass(&client, &server, &|it| sent().push_str(&String::from_utf8_lossy(it)));
            });
            pass(&server, &client, &|_| {
                if sent().contains(trigger) {
                    let _dropped = released.recv();
                }
            });
        });
    });
    (url, delay)
}

/// Starts a relay, and returns its URL. While the returned flag is set, each connection carries at most
/// 160 kB/s from the member.
pub(crate) fn slow(member: &Member) -> (String, Arc<AtomicBool>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let (address, flag) = (member.client.address.clone(), Arc::new(AtomicBool::new(false)));
    let is_slow = Arc::clone(&flag);
    let serve = move |client: TcpStream| {
        let Ok(server) = TcpStream::connect(&address) else { return };
        thread::scope(|scope| {
            scope.spawn(|| {
                let _ended = io::copy(&mut &client, &mut &server);
                let _closed = server.shutdown(Shutdown::Both);
            });
            let mut buffer = vec![0; 16_000];
            while let Ok(size @ 1..) = (&server).read(&mut buffer)
                && (&client).write_all(&buffer[..size]).is_ok()
            {
                if is_slow.load(Ordering::Relaxed) {
                    thread::sleep(Duration::from_secs(size as u64) / 160_000);
                }
            }
            let _closed = client.shutdown(Shutdown::Both);
        });
    };
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let serve = serve.clone();
            thread::spawn(move || serve(client));
        }
    });
    (url, flag)
}
