//! `role`: what users may do.

use std::io::{self, Write};

use bytes::Bytes;
use clap::Command;
use quorra_net::proto::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGetResponse,
    AuthRoleGrantPermissionRequest, AuthRoleListRequest, AuthRoleListResponse,
    AuthRoleRevokePermissionRequest, Declared, Permission, PermissionType,
};

use super::client::{CallError, Client};
use super::named::{Done, change, query};
use super::print::{Fields, Out, Printable, Style};
use super::range::prefix_end;
use super::{BAD_ARGUMENTS, failed, none, only};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, verb};

/// Declares the subcommand.
pub(super) fn command() -> Command {
    let prefix = || boolean("prefix", "Apply to all keys that have the prefix KEY.");
    let from_key = || {
        boolean(
            "from-key",
            "Apply to all keys that are greater than or equal to KEY in byte order.",
        )
    };
    Command::new("role").about("Manage v3 roles and their permissions.").subcommands([
        verb("role add", "Add a role.", "NAME"),
        verb("role delete", "Delete a role.", "NAME"),
        verb("role get", "Print the permissions of a role.", "NAME"),
        verb("role list", "List the roles.", ""),
        verb(
            "role grant-permission",
            "Grant a role permission to read or write a key or a range.",
            "NAME read|write|readwrite KEY [RANGE_END]",
        )
        .args([prefix(), from_key()]),
        verb("role revoke-permission", "Revoke a permission from a role.", "NAME KEY [RANGE_END]")
            .args([prefix(), from_key()]),
    ])
}

/// Runs a subcommand of this group.
pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let style = Style::of(flags)?;
    let name =
        || only(flags, &format!("role {} command requires role name as its argument", path[1]));
    match path[1] {
        "add" => {
            let request = AuthRoleAddRequest { name: name()?.into() };
            let answer = change(&Client::open(flags, out)?, "RoleAdd", &request)?;
            style.print(&Done { text: format!("Role {} created", request.name), answer }, out)
        }
        "delete" => {
            let request = AuthRoleDeleteRequest { role: name()?.into() };
            let answer = change(&Client::open(flags, out)?, "RoleDelete", &request)?;
            style.print(&Done { text: format!("Role {} deleted", request.role), answer }, out)
        }
        "get" => {
            let name = name()?;
            style.print(&get(&Client::open(flags, out)?, name)?, out)
        }
        "list" => {
            none(flags, "role list command requires no arguments")?;
            let client = Client::open(flags, out)?;
            let answer: AuthRoleListResponse = query(&client, "RoleList", &AuthRoleListRequest {})?;
            style.print(&answer, out)
        }
        "grant-permission" => grant(style, flags, out),
        _ => revoke(style, flags, out),
    }
}

/// What a role allows.
pub(super) fn get(client: &Client, name: &str) -> Result<impl Printable + use<>, CallError> {
    let answer = query(client, "RoleGet", &AuthRoleGetRequest { role: name.into() })?;
    Ok(Role { name: name.to_string(), answer })
}

fn grant(style: Style, flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let arguments = flags.arguments();
    let [name, kind, keys @ ..] = arguments.as_slice() else {
        return Err(failed(BAD_ARGUMENTS, GRANT_ARGUMENTS));
    };
    let perm_type = match PermissionType::DECLARATION.number_of(&kind.to_uppercase()) {
        _ if keys.is_empty() => return Err(failed(BAD_ARGUMENTS, GRANT_ARGUMENTS)),
        Some(number) => number,
        None => return Err(failed(BAD_ARGUMENTS, format!("invalid permission type: {kind}"))),
    };
    let (key, range_end) = range(keys, flags)?;
    let client = Client::open(flags, out)?;
    let request = AuthRoleGrantPermissionRequest {
        name: (*name).to_string(),
        perm: Some(Permission { perm_type, key, range_end }),
    };
    let answer = change(&client, "RoleGrantPermission", &request)?;
    style.print(&Done { text: format!("Role {name} updated"), answer }, out)
}

const GRANT_ARGUMENTS: &str =
    "role grant command requires role name, permission type, and key [endkey] as its argument";

fn revoke(style: Style, flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let arguments = flags.arguments();
    let (name, keys) = match arguments.as_slice() {
        [name, keys @ ..] if !keys.is_empty() => (*name, keys),
        _ => {
            let text = "role revoke-permission command requires role name and key [endkey] as its \
                        argument";
            return Err(failed(BAD_ARGUMENTS, text));
        }
    };
    let (key, range_end) = range(keys, flags)?;
    let given = keys[0];
    let text = match &range_end[..] {
        b"" => format!("Permission of key {given} is revoked from role {name}"),
        b"\0" => {
            format!("Permission of range [{given}, <open ended> is revoked from role {name}")
        }
        end => {
            let end = String::from_utf8_lossy(end);
            format!("Permission of range [{given}, {end}) is revoked from role {name}")
        }
    };
    let client = Client::open(flags, out)?;
    let request = AuthRoleRevokePermissionRequest { role: name.to_string(), key, range_end };
    let answer = change(&client, "RoleRevokePermission", &request)?;
    style.print(&Done { text, answer }, out)
}

/// The keys that are meant: one, a range, a prefix, or all from one on.
fn range(keys: &[&str], flags: &Flags<'_>) -> Result<(Bytes, Bytes), Failure> {
    let wrong = |text| Err(failed(BAD_ARGUMENTS, text));
    let (prefix, from_key) = (flags.is_set("prefix"), flags.is_set("from-key"));
    let key = keys[0].as_bytes();
    let (key, end) = match keys.get(1) {
        _ if prefix && from_key => {
            return wrong("--from-key and --prefix flags are mutually exclusive");
        }
        _ if key.is_empty() => {
            (&b"\0"[..], if prefix || from_key { b"\0".to_vec() } else { Vec::new() })
        }
        Some(_) if prefix => return wrong("unexpected endkey argument with --prefix flag"),
        Some(_) if from_key => return wrong("unexpected endkey argument with --from-key flag"),
        Some(end) => (key, end.as_bytes().to_vec()),
        None if prefix => (key, prefix_end(key)),
        None if from_key => (key, b"\0".to_vec()),
        None => (key, Vec::new()),
    };
    Ok((Bytes::copy_from_slice(key), end.into()))
}

struct Role {
    name: String,
    answer: AuthRoleGetResponse,
}

impl Printable for Role {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        let Self { name, answer } = self;
        writeln!(out, "Role {name}")?;
        for (title, other) in
            [("KV Read:", PermissionType::WRITE), ("KV Write:", PermissionType::READ)]
        {
            writeln!(out, "{title}")?;
            if name == "root" && answer.perm.is_empty() {
                writeln!(out, "\t[, <open ended>")?;
            }
            let allowed = answer.perm.iter().filter(|it| it.perm_type != other);
            allowed.into_iter().try_for_each(|permission| print_range(permission, out))?;
        }
        Ok(())
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        let fields = fields.header(self.answer.header.as_ref());
        Some(fields.each(&self.answer.perm, |fields, it| {
            let kind = PermissionType::DECLARATION.name_of(it.perm_type);
            // etcdctl has one space too many here.
            fields
                .field("PermType", format_args!(" {}", kind.unwrap_or_default()))
                .quoted("Key", &it.key)
                .quoted("RangeEnd", &it.range_end)
        }))
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(&self.answer)
    }
}

fn print_range(permission: &Permission, out: Out<'_>) -> io::Result<()> {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let (key, end) = (text(&permission.key), text(&permission.range_end));
    match &permission.range_end[..] {
        b"" => return writeln!(out, "\t{key}"),
        b"\0" => write!(out, "\t[{key}, <open ended>")?,
        _ => write!(out, "\t[{key}, {end})")?,
    }
    if !key.is_empty() && prefix_end(&permission.key) == permission.range_end {
        write!(out, " (prefix {key})")?;
    }
    writeln!(out)
}
