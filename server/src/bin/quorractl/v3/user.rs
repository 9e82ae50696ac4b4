//! `user`: manages v3 users and their roles.

use std::io::{self, Write};

use clap::Command;
use quorra_net::proto::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGetResponse, AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserListResponse,
    AuthUserRevokeRoleRequest, Declared, UserAddOptions,
};

use super::client::Client;
use super::named::{Done, change, query};
use super::print::{Out, Printable, Style};
use super::{BAD_ARGUMENTS, failed, none, only, role};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, valued, verb};
use crate::password;

/// Declares the subcommand.
pub(super) fn command() -> Command {
    let interactive = || {
        boolean(
            "interactive",
            "Prompt for the password twice. If it is false, the password is read from stdin \
             without a prompt [default: true].",
        )
    };
    Command::new("user").about("Manage v3 users and their roles.").subcommands([
        verb("user add", "Add a user.", "NAME[:PASSWORD]").args([
            interactive(),
            valued(
                "new-user-password",
                "Password of the new user. If it is set, all of the argument is the user name, \
                 including any colon.",
            )
            .value_name("PASSWORD"),
            boolean(
                "no-password",
                "Create a user without a password, who can authenticate only with a client \
                 certificate.",
            ),
        ]),
        verb("user delete", "Delete a user.", "NAME"),
        verb("user get", "Print the roles of a user.", "NAME")
            .arg(boolean("detail", "Also print the permissions of each role.")),
        verb("user list", "List the users.", ""),
        verb("user passwd", "Change the password of a user.", "NAME").arg(interactive()),
        verb("user grant-role", "Grant a role to a user.", "NAME ROLE"),
        verb("user revoke-role", "Revoke a role from a user.", "NAME ROLE"),
    ])
}

/// Runs a subcommand of this group.
pub(super) fn run(path: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let style = Style::of(flags)?;
    let name =
        || only(flags, &format!("user {} command requires user name as its argument", path[1]));
    match path[1] {
        "add" => add(name()?, style, flags, out),
        "delete" => {
            let name = name()?;
            let client = Client::open(flags, out)?;
            let answer =
                change(&client, "UserDelete", &AuthUserDeleteRequest { name: name.into() })?;
            style.print(&Done { text: format!("User {name} deleted"), answer }, out)
        }
        "get" => get(name()?, style, flags, out),
        "list" => {
            none(flags, "user list command requires no arguments")?;
            let client = Client::open(flags, out)?;
            let answer: AuthUserListResponse = query(&client, "UserList", &AuthUserListRequest {})?;
            style.print(&answer, out)
        }
        "passwd" => {
            let name = name()?;
            let password = ask_password(name, flags, out)?;
            let client = Client::open(flags, out)?;
            let request =
                AuthUserChangePasswordRequest { name: name.into(), password, ..Default::default() };
            let answer = change(&client, "UserChangePassword", &request)?;
            style.print(&Done { text: "Password updated".to_string(), answer }, out)
        }
        verb => {
            let (short, done) = match verb {
                "grant-role" => ("grant", "granted to"),
                _ => ("revoke-role", "revoked from"),
            };
            let arguments = flags.arguments();
            let [name, role] = arguments.as_slice() else {
                let text = "requires user name and role name as its argument";
                let between = if short == "grant" { "command " } else { "" };
                return Err(failed(BAD_ARGUMENTS, format!("user {short} {between}{text}")));
            };
            let client = Client::open(flags, out)?;
            let text = format!("Role {role} is {done} user {name}");
            let (name, role) = (name.to_string(), role.to_string());
            let answer = match short {
                "grant" => {
                    change(&client, "UserGrantRole", &AuthUserGrantRoleRequest { user: name, role })
                }
                _ => change(&client, "UserRevokeRole", &AuthUserRevokeRoleRequest { name, role }),
            }?;
            style.print(&Done { text, answer }, out)
        }
    }
}

fn add(name: &str, style: Style, flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let no_password = flags.is_set("no-password");
    let (name, password) = match (flags.text("new-user-password"), name.split_once(':')) {
        _ if no_password => (name, String::new()),
        (Some(password), _) => (name, password.to_string()),
        (None, Some(("", _))) => {
            return Err(failed(BAD_ARGUMENTS, "empty user name is not allowed"));
        }
        (None, Some((name, password))) => (name, password.to_string()),
        (None, None) => (name, ask_password(name, flags, out)?),
    };
    let client = Client::open(flags, out)?;
    let request = AuthUserAddRequest {
        name: name.to_string(),
        password,
        options: Some(UserAddOptions { no_password }),
        hashed_password: String::new(),
    };
    let answer = change(&client, "UserAdd", &request)?;
    style.print(&Done { text: format!("User {name} created"), answer }, out)
}

/// Asks twice, or reads a word from stdin with `--interactive=false`.
fn ask_password(name: &str, flags: &Flags<'_>, out: &mut dyn Write) -> Result<String, Failure> {
    if flags.is_unset("interactive") {
        let mut line = String::new();
        io::stdin().read_line(&mut line)?;
        return Ok(line.split_whitespace().next().unwrap_or_default().to_string());
    }
    let first = password::ask(&format!("Password of {name}: "), out)?;
    if first.is_empty() {
        return Err(failed(BAD_ARGUMENTS, "empty password"));
    }
    let prompt = format!("Type password of {name} again for confirmation: ");
    match password::ask(&prompt, out)? == first {
        true => Ok(first),
        false => Err(failed(BAD_ARGUMENTS, "given passwords are different")),
    }
}

fn get(name: &str, style: Style, flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let client = Client::open(flags, out)?;
    let answer: AuthUserGetResponse =
        query(&client, "UserGet", &AuthUserGetRequest { name: name.into() })?;
    if !flags.is_set("detail") {
        return style.print(&User { name, answer }, out);
    }
    writeln!(out, "User: {name}")?;
    for role in &answer.roles {
        writeln!(out)?;
        style.print(&role::get(&client, role)?, out)?;
    }
    Ok(())
}

struct User<'a> {
    name: &'a str,
    answer: AuthUserGetResponse,
}

impl Printable for User<'_> {
    fn simple(&self, _: Style, out: Out<'_>) -> io::Result<()> {
        writeln!(out, "User: {}", self.name)?;
        write!(out, "Roles:")?;
        self.answer.roles.iter().try_for_each(|role| write!(out, " {role}"))?;
        writeln!(out)
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(&self.answer)
    }
}
