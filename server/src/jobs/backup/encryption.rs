//! Encryption in the [age](https://age-encryption.org) format, with the keys of `age-keygen`.

use std::io::{self, Read, Write};
use std::path::Path;

use age::{DecryptError, Decryptor, Encryptor, Identity, Recipient, pq, x25519};
use quorra_core::backup::KeyRing;

/// The error of [`Keys::decrypt`] if no private key matches.
pub(super) const WRONG_KEY: &str =
    "no key in --backup-key-file decrypts it: its private key is missing, or its header is damaged";

/// A file of private and public keys. The keys on its first line encrypt. Those below it are kept
/// from before a rotation. Every private key decrypts.
pub(super) struct Keys {
    current: Vec<Key>,
    old: Vec<Key>,
}

struct Key {
    /// `age1...`
    public: String,
    recipient: Box<dyn Recipient + Send>,
    identity: Option<Box<dyn Identity + Send>>,
}

impl Key {
    /// A private or public key of `age-keygen`, with or without `-pq`.
    #[expect(deprecated, reason = "X25519 is what age-keygen creates by default")]
    fn parse(word: &str) -> Option<Self> {
        if let Ok(key) = word.parse::<x25519::Identity>() {
            Some(Self::new(key.to_public(), Some(Box::new(key))))
        } else if let Ok(key) = word.parse::<pq::Identity>() {
            Some(Self::new(key.to_public(), Some(Box::new(key))))
        } else if let Ok(key) = word.parse::<x25519::Recipient>() {
            Some(Self::new(key, None))
        } else {
            word.parse::<pq::Recipient>().ok().map(|key| Self::new(key, None))
        }
    }

    fn new(
        recipient: impl Recipient + ToString + Send + 'static,
        identity: Option<Box<dyn Identity + Send>>,
    ) -> Self {
        Self { public: recipient.to_string(), recipient: Box::new(recipient), identity }
    }
}

impl Keys {
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        if path.to_string_lossy().contains("AGE-SECRET-KEY") {
            return Err("--backup-key-file must be the path of a file, not the key itself".into());
        }
        let text = std::fs::read_to_string(path).map_err(|error| error.to_string());
        let keys = text.and_then(|text| Self::parse(&text));
        keys.map_err(|reason| format!("--backup-key-file {}: {reason}", path.display()))
    }

    fn parse(text: &str) -> Result<Self, String> {
        let advice = "Create the file with \"age-keygen -o FILE\"";
        let mut keys = Self { current: Vec::new(), old: Vec::new() };
        for (line, number) in text.trim_start_matches('\u{feff}').lines().zip(1..) {
            let list = if keys.current.is_empty() { &mut keys.current } else { &mut keys.old };
            for word in line.split_whitespace().take_while(|word| !word.starts_with('#')) {
                list.push(Key::parse(word).ok_or_else(|| {
                    format!(
                        "line {number} is not an AGE-SECRET-KEY or an age1 public key. {advice}"
                    )
                })?);
            }
        }
        if keys.current.is_empty() {
            return Err(format!("it holds no key. {advice}"));
        }
        keys.encrypt(&mut io::empty(), &mut io::sink())
            .map_err(|_| "the keys on its first line must all be post-quantum, or none of them")?;
        Ok(keys)
    }

    fn all(&self) -> impl Iterator<Item = &Key> {
        self.current.iter().chain(&self.old)
    }

    /// Whether it can decrypt what it encrypts.
    pub(super) fn can_decrypt(&self) -> bool {
        let recipients = self.recipients();
        self.all().any(|key| key.identity.is_some() && recipients.contains(&key.public))
    }

    /// The public keys that it encrypts to, sorted.
    pub(super) fn recipients(&self) -> Vec<String> {
        sorted(self.current.iter())
    }

    /// The public keys of all keys in the file, sorted.
    pub(super) fn known(&self) -> Vec<String> {
        sorted(self.all())
    }

    /// A summary with which members compare their key files. Several keys that encrypt together count as one.
    pub(super) fn ring(&self) -> KeyRing {
        let sets = [self.recipients(), sorted(self.old.iter())].map(|keys| keys.join(" "));
        let is_private = |public| self.all().any(|it| it.identity.is_some() && it.public == public);
        let has_offline_key = !self.old.iter().all(|key| is_private(key.public.as_str()));
        KeyRing::new(&sets[0], &[&sets[..], &self.known()].concat(), self.can_decrypt())
            .with_offline_key(has_offline_key)
    }

    /// Logs which keys encrypt: only those on the first line. That may surprise users of `age -R`, which uses
    /// every line.
    pub(super) fn log(&self) {
        let recipients = self.recipients();
        log::info!(
            recipients = recipients.join(" ").as_str(),
            old_keys = self.known().len() - recipients.len(),
            has_private_key = self.can_decrypt();
            "the backup is encrypted to the first line of --backup-key-file"
        );
    }

    pub(super) fn encrypt(&self, plain: &mut impl Read, out: &mut dyn Write) -> io::Result<()> {
        let encryptor =
            Encryptor::with_recipients(self.current.iter().map(|key| &*key.recipient as _));
        let mut out = encryptor.map_err(io::Error::other)?.wrap_output(out)?;
        io::copy(plain, &mut out)?;
        out.finish().map(drop)
    }

    pub(super) fn decrypt<'a>(&self, file: impl Read + 'a) -> Result<Box<dyn Read + 'a>, String> {
        let keys = self.all().filter_map(|key| Some(key.identity.as_deref()? as _));
        match Decryptor::new(file).and_then(|decryptor| decryptor.decrypt(keys)) {
            Ok(plain) => Ok(Box::new(plain)),
            Err(DecryptError::NoMatchingKeys) => Err(WRONG_KEY.into()),
            Err(DecryptError::Io(error)) => Err(error.to_string()),
            Err(_) => Err("its encryption header is damaged".into()),
        }
    }
}

fn sorted<'a>(keys: impl Iterator<Item = &'a Key>) -> Vec<String> {
    let mut names = Vec::from_iter(keys.map(|key| key.public.clone()));
    names.sort();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret;

    use super::*;

    fn keys(text: &str) -> Keys {
        Keys::parse(text).expect("it holds keys")
    }

    fn round_trip(writer: &str, reader: &str) -> Result<String, String> {
        let mut file = Vec::new();
        keys(writer).encrypt(&mut &b"secret"[..], &mut file).expect("a vector takes all");
        keys(reader).decrypt(&file[..]).map(|it| io::read_to_string(it).expect("it is intact"))
    }

    #[test]
    fn a_rotated_key_still_decrypts_and_no_longer_encrypts() {
        let [old, new] =
            [(); 2].map(|()| pq::Identity::generate().to_string().expose_secret().to_owned());
        let both = format!("\u{feff}# created: today\r\n{new}\r\n\r\n {old}");
        assert_eq!(round_trip(&old, &new), Err(WRONG_KEY.into()));
        assert_eq!(round_trip(&old, &both), Ok("secret".into()));
        assert_eq!(round_trip(&both, &old), Err(WRONG_KEY.into()));
        assert_eq!(keys(&both).recipients(), keys(&new).known());
        assert!(keys(&both).known().contains(&keys(&old).recipients()[0]));
        let error = Keys::parse(&old[..40]).err().expect("it is cut off");
        assert!(error.starts_with("line 1 ") && !error.contains(&old[20..40]));
    }

    #[test]
    #[allow(deprecated, reason = "X25519 is what age-keygen creates by default")]
    fn a_public_key_only_encrypts() {
        let [(private, public), (other, other_public)] = [(); 2].map(|()| {
            let key = x25519::Identity::generate();
            (key.to_string().expose_secret().to_owned(), key.to_public().to_string())
        });
        assert_eq!(round_trip(&public, &private), Ok("secret".into()));
        assert_eq!(round_trip(&public, &public), Err(WRONG_KEY.into()));
        assert_eq!(round_trip(&format!("{public} {other_public}"), &other), Ok("secret".into()));
        assert!(!keys(&format!("{public}\n{other}")).can_decrypt());
        assert!(keys(&format!("{public}\n{private}")).can_decrypt());
        assert!(
            Keys::parse(&format!("{public} {}", pq::Identity::generate().to_public())).is_err()
        );
    }
}
