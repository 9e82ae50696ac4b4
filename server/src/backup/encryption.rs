//! Encryption in the [age](https://age-encryption.org) format, with the keys of `age-keygen`.

use std::io::{self, Read, Write};
use std::path::Path;

use age::{DecryptError, Decryptor, Encryptor, Identity, Recipient, pq, x25519};

/// The first key encrypts, and all of them decrypt, so that a key can be rotated.
pub(super) struct Keys(Vec<Key>);

type Key = (Box<dyn Recipient + Send>, Box<dyn Identity + Send>);

/// A key of `age-keygen`, with or without `-pq`.
fn parse_key(line: &str) -> Option<Key> {
    match line.parse::<x25519::Identity>() {
        Ok(key) => Some((Box::new(key.to_public()), Box::new(key))),
        Err(_) => line
            .parse()
            .ok()
            .map(|key: pq::Identity| -> Key { (Box::new(key.to_public()), Box::new(key)) }),
    }
}

impl Keys {
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        let text = std::fs::read_to_string(path).map_err(|error| error.to_string());
        let keys = text.and_then(|text| Self::parse(&text));
        keys.map_err(|reason| format!("--backup-key-file {}: {reason}", path.display()))
    }

    fn parse(text: &str) -> Result<Self, String> {
        let advice = "Create the file with \"age-keygen -o FILE\"";
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).zip(1..);
        let lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
        let keys = lines.map(|(line, number)| {
            parse_key(line)
                .ok_or_else(|| format!("line {number} is not an AGE-SECRET-KEY. {advice}"))
        });
        let keys: Vec<_> = keys.collect::<Result<_, _>>()?;
        if keys.is_empty() { Err(format!("it holds no key. {advice}")) } else { Ok(Self(keys)) }
    }

    pub(super) fn encrypt(&self, plain: &mut impl Read, out: &mut dyn Write) -> io::Result<()> {
        let encryptor =
            Encryptor::with_recipients(self.0.iter().take(1).map(|(key, _)| &**key as _));
        let mut out = encryptor.map_err(io::Error::other)?.wrap_output(out)?;
        io::copy(plain, &mut out)?;
        out.finish().map(drop)
    }

    pub(super) fn decrypt<'a>(&self, file: impl Read + 'a) -> Result<Box<dyn Read + 'a>, String> {
        let keys = self.0.iter().map(|(_, key)| &**key as _);
        match Decryptor::new(file).and_then(|decryptor| decryptor.decrypt(keys)) {
            Ok(plain) => Ok(Box::new(plain)),
            Err(DecryptError::NoMatchingKeys) => {
                Err("no key in --backup-key-file decrypts it, or its header is damaged".into())
            }
            Err(DecryptError::Io(error)) => Err(error.to_string()),
            Err(_) => Err("its encryption header is damaged".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret;

    use super::*;

    #[test]
    fn a_rotated_key_still_decrypts() {
        let [old, new] =
            [(); 2].map(|()| pq::Identity::generate().to_string().expose_secret().to_owned());
        let keys = |text: &str| Keys::parse(text).expect("it holds keys");
        let mut file = Vec::new();
        keys(&old).encrypt(&mut &b"secret"[..], &mut file).expect("a vector takes all");
        assert!(keys(&new).decrypt(&file[..]).is_err());
        let both = keys(&format!("\u{feff}# created: today\r\n{new}\r\n\r\n {old}"));
        let plain = both.decrypt(&file[..]).map(io::read_to_string);
        assert_eq!(plain.expect("a key fits").expect("it is intact"), "secret");
        let error = Keys::parse(&old[..40]).err().expect("it is cut off");
        assert!(error.starts_with("line 1 ") && !error.contains(&old[20..40]));
    }
}
