//! What the subcommands about users and roles share.

use std::io;

use prost::Message;
use quorra_net::proto::{AuthEnableResponse, AuthRoleListResponse, AuthUserListResponse, Declared};

use super::client::{CallError, Client, Kind};
use super::print::{Fields, Out, Printable, Style};
use crate::go;

/// Every auth write responds with only a header, so one type decodes them all.
type Acknowledgement = AuthEnableResponse;

/// Calls a method of the service `Auth` that changes something.
pub(super) fn change(
    client: &Client,
    method: &str,
    request: &impl Message,
) -> Result<Acknowledgement, CallError> {
    client.call(&format!("etcdserverpb.Auth/{method}"), request, Kind::Write)
}

/// Calls a read-only method of the `Auth` service.
pub(super) fn query<A: Message + Default>(
    client: &Client,
    method: &str,
    request: &impl Message,
) -> Result<A, CallError> {
    client.call(&format!("etcdserverpb.Auth/{method}"), request, Kind::Read)
}

/// The printable result of an auth write.
pub(super) struct Done {
    /// The message for the simple output format.
    pub(super) text: String,
    /// Only a header.
    pub(super) answer: Acknowledgement,
}

impl Printable for Done {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        writeln!(out, "{}", self.text)
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        Some(fields.header(self.answer.header.as_ref()))
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(&self.answer)
    }
}

impl Printable for AuthUserListResponse {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        self.users.iter().try_for_each(|name| writeln!(out, "{name}"))
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(self)
    }
}

impl Printable for AuthRoleListResponse {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        self.roles.iter().try_for_each(|name| writeln!(out, "{name}"))
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        let names: Vec<_> = self.roles.iter().map(|name| go::quote(name.as_bytes())).collect();
        Some(fields.header(self.header.as_ref()).field("Roles", names.join(" ")))
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(self)
    }
}
