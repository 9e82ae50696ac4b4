//! Moves an object in parts, so that memory is bounded and a retry repeats only one part.

use std::io::{self, ErrorKind, Read, Write};
use std::mem::take;
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use object_store::path::Path;
use object_store::{GetOptions, MultipartUpload, ObjectMeta, ObjectStoreExt};

use super::Client;

/// The size of a part. S3 allows 10,000 parts, so an object can have up to 156 GiB.
const PART_BYTES: usize = 16 << 20;
const RANGE_BYTES: u64 = 8 << 20;
/// The first range is small, because some readers need only the header.
const FIRST_RANGE_BYTES: u64 = 256 << 10;

pub(super) struct Download {
    client: Arc<Client>,
    object: ObjectMeta,
    /// Where the next part starts.
    offset: u64,
    part: Bytes,
}

impl Download {
    pub(super) fn start(client: Arc<Client>, path: Path) -> io::Result<Self> {
        let (object, part) = match get(&client, &path, Some(0..FIRST_RANGE_BYTES)) {
            // The object is empty, or the server does not support ranges.
            Err(error) if error.kind() == ErrorKind::NotSeekable => get(&client, &path, None),
            result => result,
        }?;
        Ok(Self { client, object, offset: part.len() as u64, part })
    }
}

fn get(client: &Client, path: &Path, range: Option<Range<u64>>) -> io::Result<(ObjectMeta, Bytes)> {
    let options = GetOptions { range: range.map(Into::into), ..Default::default() };
    let response = client.wait(client.store.objects().get_opts(path, options))?;
    let (object, range) = (response.meta.clone(), response.range.clone());
    let part = client.wait(response.bytes())?;
    if range.start + part.len() as u64 != range.end {
        return Err(io::Error::other("the response does not have the announced length"));
    }
    Ok((object, part))
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.part.is_empty() && self.offset < self.object.size {
            let range = self.offset..self.object.size.min(self.offset + RANGE_BYTES);
            let (object, part) = get(&self.client, &self.object.location, Some(range))?;
            // Mixing ranges from two versions of the object would make the backup file look damaged.
            if (&object.e_tag, object.size) != (&self.object.e_tag, self.object.size) {
                return Err(io::Error::other("the object was replaced while it was being read"));
            }
            self.offset += part.len() as u64;
            self.part = part;
        }
        (&mut self.part).reader().read(buffer)
    }
}

/// An object that is being written. It becomes a multipart upload once it outgrows one part.
pub(super) struct Upload<'a> {
    client: &'a Client,
    path: Path,
    part: Vec<u8>,
    /// The size of the whole object so far.
    bytes: u64,
    multipart: Option<Box<dyn MultipartUpload>>,
}

impl<'a> Upload<'a> {
    pub(super) fn new(client: &'a Client, path: Path) -> Self {
        Self { client, path, part: Vec::new(), bytes: 0, multipart: None }
    }

    fn send_part(&mut self) -> io::Result<()> {
        let client = self.client;
        let multipart = match &mut self.multipart {
            Some(multipart) => multipart,
            none => none.insert(client.wait(client.store.objects().put_multipart(&self.path))?),
        };
        client.wait(multipart.put_part(take(&mut self.part).into()))
    }

    pub(super) fn complete(&mut self) -> io::Result<()> {
        let (client, last) = (self.client, Bytes::from(take(&mut self.part)));
        let Some(multipart) = &mut self.multipart else {
            return client.wait(client.store.objects().put(&self.path, last.into())).map(drop);
        };
        client.wait(multipart.put_part(last.clone().into()))?;
        match client.wait(multipart.complete()) {
            // If only the response was lost, a repeated completion fails although the object exists.
            Err(_) if self.is_stored(&last) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Whether the object has the size of this upload, and ends with its last part.
    fn is_stored(&self, last: &[u8]) -> bool {
        let range = self.bytes - last.len() as u64..self.bytes;
        get(self.client, &self.path, Some(range))
            .is_ok_and(|(it, end)| it.size == self.bytes && end == last)
    }

    pub(super) fn abort(&mut self) {
        if let Some(multipart) = &mut self.multipart {
            let _unreachable = self.client.wait(multipart.abort());
        }
    }
}

impl Write for Upload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == PART_BYTES && !bytes.is_empty() {
            self.send_part()?;
        }
        let count = bytes.len().min(PART_BYTES - self.part.len());
        self.part.extend_from_slice(&bytes[..count]);
        self.bytes += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
