//! A TCP relay in front of a member, which breaks its first connection.

use std::io::{self, Read};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;

use crate::cluster::Member;

/// Returns its URL. The first connection ends after so many bytes from the member.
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
