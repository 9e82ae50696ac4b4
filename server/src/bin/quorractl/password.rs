//! Reads a password from `NAME:PASSWORD`, a flag, a file or a prompt without echo.

use std::io::{self, IsTerminal, Write};

use quorra::util::password_file::PasswordFile;

use crate::failure::Failure;
use crate::flags::Flags;

/// The name and the password for `--user`, from whichever flag or variable gives the password.
pub(crate) fn of_user(
    user: &str,
    flags: &Flags<'_>,
    out: &mut dyn Write,
) -> Result<(String, String), Failure> {
    let password = match (flags.text_or("password", &["PASSWORD"]), path(flags)) {
        (None, None) => return credentials(user, "Password: ", out),
        (Some(password), None) => password.to_owned(),
        (None, Some(file)) => quorra::util::password_file::read(file.as_ref())
            .map_err(|error| Failure::new(1, format!("Error: --password-file {file}: {error}")))?,
        (Some(_), Some(_)) => {
            return Err(Failure::new(1, "Error: give only one of --password and --password-file"));
        }
    };
    Ok((user.to_owned(), password))
}

/// The file to read again for later logins, if the password came from one.
pub(crate) fn file(flags: &Flags<'_>) -> Option<PasswordFile> {
    path(flags).map(|path| PasswordFile::new(path.into()))
}

fn path<'a>(flags: &Flags<'a>) -> Option<&'a str> {
    flags.text_or("password-file", &["PASSWORD_FILE"])
}

/// A name and a password from `NAME[:PASSWORD]`; the prompt asks for one that is missing.
pub(crate) fn credentials(
    text: &str,
    prompt: &str,
    out: &mut dyn Write,
) -> Result<(String, String), Failure> {
    match text.split_once(':') {
        Some((name, password)) => Ok((name.to_string(), password.to_string())),
        None => Ok((text.to_string(), ask(prompt, out)?)),
    }
}

/// Asks for a password. Without a terminal it is the next line of the input, empty if there is none.
pub(crate) fn ask(prompt: &str, out: &mut dyn Write) -> Result<String, Failure> {
    write!(out, "{prompt}")?;
    out.flush()?;
    let read = match io::stdin().is_terminal() {
        true => rpassword::read_password(),
        false => line(),
    };
    if !io::stdin().is_terminal() {
        writeln!(out)?;
    }
    read.map_err(|error| Failure::new(1, format!("Error reading password: {error}")))
}

fn line() -> io::Result<String> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(line.trim_end_matches(['\n', '\r']).to_string())
}
