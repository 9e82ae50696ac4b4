//! `auth`: enables or disables v3 authentication.

use std::io::{self, Write};

use clap::Command;
use quorra_net::proto::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthStatusRequest,
    AuthStatusResponse, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserGrantRoleRequest, Declared,
};

use super::client::Client;
use super::named::{change, query};
use super::print::{Out, Printable, Style};
use super::{BAD_ARGUMENTS, failed, none};
use crate::api::warn_of_open_v2;
use crate::failure::Outcome;
use crate::flags::{Flags, boolean, verb};

/// The name of the superuser and its role. Enabling authentication requires both, to prevent a lockout.
const ROOT: &str = "root";

/// Declares the subcommand.
pub(super) fn command() -> Command {
    Command::new("auth").about("Enable or disable v3 authentication.").subcommands([
        verb("auth enable", "Enable v3 authentication. The user root must exist.", "").arg(
            boolean(
                "create-root",
                "First create the user root, with the password that is given for --user root. \
                 If authentication is already enabled, only check that password.",
            ),
        ),
        verb(
            "auth disable",
            "Disable v3 authentication, which gives every client full access.",
            "",
        ),
        verb("auth status", "Print whether v3 authentication is enabled.", ""),
    ])
}

/// Runs a subcommand of this group.
pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    none(flags, &format!("auth {} command does not accept any arguments", path[1]))?;
    let style = Style::of(flags)?;
    let client = Client::open(flags, out)?;
    match path[1] {
        "enable" => {
            if flags.is_set("create-root") {
                create_root(&client)?;
            }
            // As in etcdctl, if the user root lacks the role root, create and grant it, and retry.
            if let Err(error) = change(&client, "AuthEnable", &AuthEnableRequest {}) {
                if !error.says("etcdserver: root user does not have root role") {
                    return Err(error.into());
                }
                change(&client, "RoleAdd", &AuthRoleAddRequest { name: ROOT.into() })?;
                let grant = AuthUserGrantRoleRequest { user: ROOT.into(), role: ROOT.into() };
                change(&client, "UserGrantRole", &grant)?;
                change(&client, "AuthEnable", &AuthEnableRequest {})?;
            }
            writeln!(out, "Authentication Enabled")?;
            warn_of_open_v2(&client.endpoints[0], flags);
            Ok(())
        }
        "disable" => {
            change(&client, "AuthDisable", &AuthDisableRequest {})?;
            Ok(writeln!(out, "Authentication Disabled")?)
        }
        _ => {
            let answer: AuthStatusResponse = query(&client, "AuthStatus", &AuthStatusRequest {})?;
            style.print(&answer, out)
        }
    }
}

/// Makes sure that root exists, with the password of the client's login.
fn create_root(client: &Client) -> Outcome {
    let login = client.settings().user.clone();
    let Some((name, password)) = login.filter(|(name, it)| name == ROOT && !it.is_empty()) else {
        return Err(failed(BAD_ARGUMENTS, "--create-root needs --user root and a password"));
    };
    let status: AuthStatusResponse = query(client, "AuthStatus", &AuthStatusRequest {})?;
    if status.enabled {
        return Ok(());
    }
    let request =
        AuthUserAddRequest { name: name.clone(), password: password.clone(), ..Default::default() };
    match change(client, "UserAdd", &request) {
        Err(error) if error.says("etcdserver: user name already exists") => {
            let request = AuthUserChangePasswordRequest { name, password, ..Default::default() };
            change(client, "UserChangePassword", &request)
        }
        result => result,
    }?;
    Ok(())
}

impl Printable for AuthStatusResponse {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        writeln!(out, "Authentication Status: {}", self.enabled)?;
        writeln!(out, "AuthRevision: {}", self.auth_revision)
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(self)
    }
}
