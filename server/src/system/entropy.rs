//! True randomness, for seeds and secrets: the system's generator.

use std::io;

use bytes::Bytes;

/// The system's generator, checked to work.
#[derive(Debug)]
pub struct Entropy(());

impl Entropy {
    /// Checks that the generator works, so that a failure is an error at startup.
    pub fn open() -> io::Result<Self> {
        fill(&mut [0]).map(Self)
    }

    /// A seed for one start of a member.
    pub fn seed(&mut self) -> io::Result<u64> {
        let mut bytes = [0; 8];
        fill(&mut bytes)?;
        Ok(u64::from_le_bytes(bytes))
    }

    /// Returns `length` cryptographically random bytes.
    pub fn secret(&mut self, length: usize) -> io::Result<Bytes> {
        let mut secret = vec![0; length];
        fill(&mut secret)?;
        Ok(secret.into())
    }
}

/// This many random bytes, in hexadecimal.
pub fn random_hex(length: usize) -> io::Result<String> {
    let mut bytes = vec![0; length];
    fill(&mut bytes)?;
    Ok(base16ct::lower::encode_string(&bytes))
}

fn fill(bytes: &mut [u8]) -> io::Result<()> {
    getrandom::fill(bytes).map_err(|error| {
        io::Error::other(format!("cannot get random bytes from the operating system: {error}"))
    })
}
