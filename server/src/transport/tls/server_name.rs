//! Handshakes whose server name (SNI) is not a valid DNS name, such as `etcd.example:2379`.
//!
//! Proxies that copy the `Host` header into the handshake send such names. etcd ignores the name,
//! and so do we, but rustls 0.23 aborts the handshake and has no option to ignore it. With
//! `InvalidSniPolicy` of rustls 0.24 this module can be deleted.
//!
//! The invalid name is hidden from rustls by giving its extension a private type, which rustls ignores. Both
//! sides authenticate the exact bytes of the handshake, so the change is undone wherever those are hashed or
//! verified. [`toggle`] both hides and restores the name. If the restored bytes ever differed from the
//! original, the handshake would fail, as it does after tampering on the network. A ClientHello with a valid
//! name, or with none, is never changed.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
use rustls::pki_types::ServerName;
use rustls::{SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};

use super::provider::provider;

/// Record types, a message type and extension types (RFC 8446, 5.1, 4 and 4.2).
const CHANGE_CIPHER_SPEC: u8 = 20;
const HANDSHAKE: u8 = 22;
const CLIENT_HELLO: u8 = 1;
const SERVER_NAME: [u8; 2] = [0, 0];
const HIDDEN_SERVER_NAME: [u8; 2] = [0xff, 0x53];
const RECORD_HEADER_BYTES: usize = 5;
const RECORD_BYTES_MAX: usize = 1 << 14;

/// Hides invalid server names in the first records that a client sends.
#[derive(Debug, Default)]
pub(crate) struct HelloRecords {
    /// The start of a record that is not yet complete.
    partial: Vec<u8>,
    /// A record has arrived that cannot come before a ClientHello.
    is_past_hello: bool,
}

impl HelloRecords {
    /// Takes bytes from the client, and returns the bytes to give to rustls.
    pub(crate) fn pass(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut passed = std::mem::take(&mut self.partial);
        passed.extend_from_slice(bytes);
        let mut start = 0;
        while !self.is_past_hello && start < passed.len() {
            let length = match passed[start..] {
                [HANDSHAKE | CHANGE_CIPHER_SPEC, 3, _, high, low, ..] => {
                    usize::from(u16::from_be_bytes([high, low]))
                }
                [HANDSHAKE | CHANGE_CIPHER_SPEC] | [HANDSHAKE | CHANGE_CIPHER_SPEC, 3, ..] => 0,
                _ => usize::MAX,
            };
            if length > RECORD_BYTES_MAX {
                self.is_past_hello = true;
            } else if let Some(record) = passed.get_mut(start..start + RECORD_HEADER_BYTES + length)
            {
                let payload = &mut record[RECORD_HEADER_BYTES..];
                if let Some(position) = invalid_name(payload) {
                    toggle(payload, position);
                }
                start += RECORD_HEADER_BYTES + length;
            } else {
                self.partial = passed.split_off(start);
            }
        }
        passed
    }
}

/// Handshake messages as the client sent them, given the messages that rustls saw.
pub(super) fn as_sent(messages: &[u8]) -> Cow<'_, [u8]> {
    let mut messages = Cow::Borrowed(messages);
    if let Some(position) = invalid_name(&messages) {
        toggle(messages.to_mut(), position);
    }
    messages
}

/// Switches the extension type at `position` between the real one and the hidden one.
fn toggle(messages: &mut [u8], position: usize) {
    let kind = &mut messages[position..position + 2];
    kind.copy_from_slice(if kind == SERVER_NAME { &HIDDEN_SERVER_NAME } else { &SERVER_NAME });
}

/// If `messages` begins with a ClientHello with an invalid server name, hidden or not: the position
/// of that extension.
fn invalid_name(messages: &[u8]) -> Option<usize> {
    let (hello, later) = vector(messages.strip_prefix(&[CLIENT_HELLO])?, 3)?;
    let after_version_and_random = hello.get(2 + 32..)?;
    let (_session, rest) = vector(after_version_and_random, 1)?;
    let (_cipher_suites, rest) = vector(rest, 2)?;
    let (_compression, rest) = vector(rest, 1)?;
    let (mut extensions, []) = vector(rest, 2)? else { return None };
    loop {
        let (kind, rest) = extensions.split_first_chunk()?;
        let (content, rest) = vector(rest, 2)?;
        if matches!(*kind, SERVER_NAME | HIDDEN_SERVER_NAME) {
            let (name, _) = vector(vector(content, 2)?.0.strip_prefix(&[0])?, 2)?;
            let position = messages.len() - later.len() - extensions.len();
            return ServerName::try_from(name).is_err().then_some(position);
        }
        extensions = rest;
    }
}

/// Splits off a vector whose length is in its first `width` bytes.
fn vector(bytes: &[u8], width: usize) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_at_checked(width)?;
    rest.split_at_checked(length.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
}

/// The provider for a server whose input passes through [`HelloRecords`].
pub(super) fn adapt(chosen: &CryptoProvider) -> Arc<CryptoProvider> {
    static SUITES: LazyLock<Vec<SupportedCipherSuite>> =
        LazyLock::new(|| provider().cipher_suites.into_iter().map(hashing_as_sent).collect());
    let suites = chosen.cipher_suites.iter();
    let suites = suites.filter_map(|suite| SUITES.iter().find(|it| it.suite() == suite.suite()));
    Arc::new(CryptoProvider { cipher_suites: suites.copied().collect(), ..chosen.clone() })
}

/// A copy of `suite` that hashes the handshake as the client sent it. The copy is leaked because rustls needs
/// static suites, which happens only once per suite.
fn hashing_as_sent(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    let common = |common: &CipherSuiteCommon| CipherSuiteCommon {
        hash_provider: Box::leak(Box::new(AsSent(common.hash_provider))),
        ..*common
    };
    match suite {
        SupportedCipherSuite::Tls12(suite) => {
            SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite {
                common: common(&suite.common),
                ..*suite
            })))
        }
        SupportedCipherSuite::Tls13(suite) => {
            SupportedCipherSuite::Tls13(Box::leak(Box::new(Tls13CipherSuite {
                common: common(&suite.common),
                ..*suite
            })))
        }
    }
}

/// A transcript hash, or its running state, whose input passes through [`as_sent`].
struct AsSent<T>(T);

impl Hash for AsSent<&'static dyn Hash> {
    fn start(&self) -> Box<dyn Context> {
        Box::new(AsSent(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(&as_sent(data))
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

impl Context for AsSent<Box<dyn Context>> {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Self(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    fn update(&mut self, data: &[u8]) {
        self.0.update(&as_sent(data));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record with a minimal ClientHello whose second extension has this type and server name.
    fn record(kind: [u8; 2], name: &str) -> Vec<u8> {
        let vector = |width: usize, content: &[u8]| {
            [&content.len().to_be_bytes()[size_of::<usize>() - width..], content].concat()
        };
        let names = vector(2, &[&[0], &vector(2, name.as_bytes())[..]].concat());
        let extensions = [&[0, 23, 0, 0], &kind[..], &vector(2, &names)].concat();
        let hello = [&[3; 34][..], &[0, 0, 2, 0x13, 1, 1, 0], &vector(2, &extensions)].concat();
        let message = [&[CLIENT_HELLO], &vector(3, &hello)[..]].concat();
        [&[HANDSHAKE, 3, 1], &vector(2, &message)[..]].concat()
    }

    #[test]
    fn only_an_invalid_name_is_hidden_and_the_transcript_has_the_original() {
        for (name, seen_as) in
            [("a.example", SERVER_NAME), ("10.0.0.1", SERVER_NAME), ("a:2379", HIDDEN_SERVER_NAME)]
        {
            // After a HelloRetryRequest the client sends a second ClientHello.
            let flight = |kind| {
                let hello = record(kind, name);
                [&hello[..], &[CHANGE_CIPHER_SPEC, 3, 3, 0, 1, 1], &hello, &[23, 3]].concat()
            };
            for size in [1, 7, 1000] {
                let mut records = HelloRecords::default();
                let sent = flight(SERVER_NAME);
                let passed: Vec<_> = sent.chunks(size).flat_map(|it| records.pass(it)).collect();
                assert_eq!(passed, flight(seen_as), "{name} in pieces of {size}");
            }
            let message = |kind| record(kind, name).split_off(RECORD_HEADER_BYTES);
            assert_eq!(as_sent(&message(seen_as)), message(SERVER_NAME));
        }
    }
}
