//! The blocks of a PEM file, found as Go finds them.
//!
//! The PEM crates fail on a whole file for one damaged or commented-out block, or drop blocks whose
//! label they do not know. etcd starts with such files.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::PrivateKeyDer;

/// One block, from its `BEGIN` line to its `END` line.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Block {
    pub(crate) label: String,
    pub(crate) is_encrypted: bool,
    /// None if the block is not valid base64 or has no matching `END` line.
    pub(crate) der: Option<Vec<u8>>,
}

impl Block {
    /// Recognizes PKCS #8, PKCS #1 or SEC 1 by the content, whatever the label says.
    pub(crate) fn private_key(self) -> Result<PrivateKeyDer<'static>, &'static str> {
        if self.is_encrypted {
            return Err(
                "the private key is encrypted; decrypt it, for example with `openssl pkey`",
            );
        }
        let der = self.der.ok_or("the PEM block of the private key is damaged")?;
        PrivateKeyDer::try_from(der)
            .map_err(|_| "the PEM block is not a private key in PKCS #8, PKCS #1 or SEC 1 format")
    }
}

/// Text outside of blocks is ignored.
pub(crate) fn blocks(file: &[u8]) -> Vec<Block> {
    let text = format!("\n{}", String::from_utf8_lossy(file).replace('\r', "\n"));
    text.split("\n-----BEGIN ").skip(1).filter_map(block).collect()
}

fn block(text: &str) -> Option<Block> {
    let (first, rest) = text.split_once('\n')?;
    let label = first.trim_end().strip_suffix("-----")?;
    let body = rest.split_once(&format!("\n-----END {label}-----")).map(|(body, _)| body);
    let (headers, data): (Vec<_>, Vec<_>) =
        body.unwrap_or_default().lines().partition(|line| line.contains(':'));
    let data: String = data.iter().flat_map(|line| line.split_ascii_whitespace()).collect();
    Some(Block {
        label: label.into(),
        is_encrypted: headers.iter().chain([&label]).any(|line| line.contains("ENCRYPTED")),
        der: body.and_then(|_| STANDARD.decode(data).ok()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_block_does_not_hide_the_others() {
        let file = "text\n# -----BEGIN A-----\n# YQ==\n# -----END A-----\n-----BEGIN B-----\nYg\n\
                    -----BEGIN C----- \r\nComment: x\r\n\r\nY w==\r\n-----END C-----\r\n\
                    -----BEGIN D-----\nProc-Type: 4,ENCRYPTED\n\n?\n-----END D-----";
        let block =
            |label: &str, is_encrypted, der| Block { label: label.into(), is_encrypted, der };
        let expected =
            [block("B", false, None), block("C", false, Some(b"c".into())), block("D", true, None)];
        assert_eq!(blocks(file.as_bytes()), expected);
    }
}
