//! One line for each field: its name between quotes, a colon, its value.

use std::fmt::{Display, Write};

use quorra_net::proto::{KeyValue, ResponseHeader};

use crate::go;

/// The lines of a response.
#[derive(Debug)]
pub(in crate::v3) struct Fields {
    text: String,
    hexadecimal: bool,
}

impl Fields {
    /// No lines yet.
    pub(super) fn new(hexadecimal: bool) -> Self {
        Self { text: String::new(), hexadecimal }
    }

    /// All lines.
    pub(super) fn text(&self) -> &str {
        &self.text
    }

    /// A value as it is.
    #[must_use]
    pub(in crate::v3) fn field(mut self, name: &str, value: impl Display) -> Self {
        writeln!(self.text, "\"{name}\" : {value}").expect("a string takes all text");
        self
    }

    /// Text or bytes between quotes.
    #[must_use]
    pub(in crate::v3) fn quoted(self, name: &str, bytes: impl AsRef<[u8]>) -> Self {
        self.field(name, go::quote(bytes.as_ref()))
    }

    /// The id of a member or a cluster.
    #[must_use]
    pub(in crate::v3) fn id(self, name: &str, id: u64) -> Self {
        match self.hexadecimal {
            true => self.field(name, format_args!("{id:x}")),
            false => self.field(name, id),
        }
    }

    /// The id of a lease.
    #[must_use]
    pub(in crate::v3) fn lease(self, name: &str, id: i64) -> Self {
        match self.hexadecimal {
            true => self.field(name, format_args!("{id:016x}")),
            false => self.field(name, id),
        }
    }

    /// An empty line.
    #[must_use]
    pub(in crate::v3) fn gap(mut self) -> Self {
        self.text.push('\n');
        self
    }

    /// What every response begins with; a revision only if the response has one.
    #[must_use]
    pub(in crate::v3) fn header(self, header: Option<&ResponseHeader>) -> Self {
        let header = super::header(header);
        let ids = self.id("ClusterID", header.cluster_id).id("MemberID", header.member_id);
        let revised = match header.revision {
            1.. => ids.field("Revision", header.revision),
            _ => ids,
        };
        revised.field("RaftTerm", header.raft_term)
    }

    /// Adds the fields of a key-value pair, with `prefix` before each field name.
    #[must_use]
    pub(in crate::v3) fn pair(self, prefix: &str, pair: &KeyValue) -> Self {
        let name = |name| format!("{prefix}{name}");
        self.quoted(&name("Key"), &pair.key)
            .field(&name("CreateRevision"), pair.create_revision)
            .field(&name("ModRevision"), pair.mod_revision)
            .field(&name("Version"), pair.version)
            .quoted(&name("Value"), &pair.value)
            .lease(&name("Lease"), pair.lease)
    }

    /// Calls `line` for each value.
    #[must_use]
    pub(in crate::v3) fn each<T>(
        self,
        values: impl IntoIterator<Item = T>,
        line: impl FnMut(Self, T) -> Self,
    ) -> Self {
        values.into_iter().fold(self, line)
    }
}
