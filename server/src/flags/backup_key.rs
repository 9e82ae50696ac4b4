//! Keeps a misspelled or misplaced `--backup-key-file` from causing a plaintext backup.

use strsim::damerau_levenshtein;

use super::Given;
use super::values::Values;

#[derive(Debug, thiserror::Error)]
#[error(
    "{0} is ignored, so the backup would be stored in plaintext. Set backup-key-file \
     (ETCD_BACKUP_KEY_FILE) where backup-to is set. If you want no encryption, remove {0}, or set \
     backup-allow-plaintext"
)]
pub(super) struct IgnoredKey(String);

/// Fails if the backup would be plaintext, although one of the settings in `names` seems meant to give a key.
pub(super) fn check(given: &Given, names: &[String]) -> Result<(), IgnoredKey> {
    let values = Values(given);
    let is_plaintext = !values.text("backup-to").is_empty()
        && values.text("backup-key-file").is_empty()
        && !values.boolean("backup-allow-plaintext");
    let suspect = names.iter().find(|name| is_plaintext && seems_to_name_key(name));
    suspect.map_or(Ok(()), |name| Err(IgnoredKey(name.escape_debug().to_string())))
}

/// Whether `name` is `backup-key-file`, apart from punctuation, an `etcd` or `quorra` prefix, and two typos.
pub(super) fn is_misspelling(name: &str) -> bool {
    let name = letters(name);
    let spellings = ["backupkeyfile", "etcdbackupkeyfile", "quorrabackupkeyfile"];
    spellings.iter().any(|it| damerau_levenshtein(it, &name) <= 2)
}

fn seems_to_name_key(name: &str) -> bool {
    let letters = letters(name);
    let has = |words: &[&str]| words.iter().any(|word| letters.contains(word));
    // Backup scripts keep the credentials of their bucket in such variables.
    let is_credential = has(&["access", "account", "aws", "s3", "storage"]);
    let is_about_key = has(&["backup"]) && has(&["key", "crypt", "recipient"])
        || has(&["encryptionkey", "agekey", "ageidentity"])
        || damerau_levenshtein(letters.trim_start_matches("etcd"), "backupkey") <= 1;
    is_misspelling(name) || is_about_key && !is_credential
}

fn letters(name: &str) -> String {
    name.to_ascii_lowercase().chars().filter(char::is_ascii_alphanumeric).take(100).collect()
}
