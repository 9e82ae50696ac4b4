//! Man pages, made from the same declarations that parse the command line.
//!
//! One page covers a binary and all its subcommands. Positional arguments appear only in the usage lines,
//! because they are parsed as etcd parses them.

use std::io;

use clap::Command;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};

/// The width of a flag's help, without its indentation.
const WIDTH: usize = 88;

/// A section 1 man page under construction, in roff.
#[derive(Debug)]
pub struct Manual(String);

impl Manual {
    /// Name, synopsis, description, and the flags under their headings.
    #[must_use]
    pub fn of(command: &Command, description: &str) -> Self {
        let man = Man::new(command.clone())
            .title(command.get_name().to_uppercase())
            // `Man` drops an empty date, which would shift the source into its place.
            .date(" ")
            .source(format!("Quorra {}", env!("CARGO_PKG_VERSION")));
        let head = [
            Roff::new().render(),
            rendered(&man, Man::render_title),
            // Hyphenation would break flags across lines.
            Roff::new().control("nh", []).control("ad", ["l"]).to_roff(),
            rendered(&man, Man::render_name_section),
            rendered(&man, Man::render_synopsis_section),
        ];
        let page = Self(head.concat()).section("DESCRIPTION", description);
        Self(page.0 + &rendered(&man, Man::render_options_section))
    }

    /// Adds a section of paragraphs, in which indented lines stay as they are.
    #[must_use]
    pub fn section(self, title: &str, text: &str) -> Self {
        Self(format!("{}.SH {title}\n{}", self.0, paragraphs(text)))
    }

    /// Adds a section that lists all subcommands and their flags.
    #[must_use]
    pub fn verbs(self, title: &str, command: &Command) -> Self {
        Self(format!("{}.SH {title}\n{}", self.0, subcommands(command)))
    }

    /// Finishes the page with a reference to the man page of `program`.
    #[must_use]
    pub fn see_also(self, program: &str) -> String {
        format!("{}.SH SEE ALSO\n.BR {program} (1)\n", self.0)
    }
}

/// A paragraph of help in lines that fit a terminal, each with this indentation.
#[must_use]
pub fn wrapped(text: &str, indent: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut().filter(|line| line.len() + word.len() < WIDTH) {
            Some(line) => *line += &format!(" {word}"),
            None => lines.push(format!("{indent}{word}")),
        }
    }
    lines.join("\n")
}

/// One part of a page, without the preamble that `Man` repeats before each part.
fn rendered(man: &Man, part: fn(&Man, &mut dyn io::Write) -> io::Result<()>) -> String {
    let mut roff = Vec::new();
    part(man, &mut roff).expect("writing to memory cannot fail");
    String::from_utf8_lossy(&roff).replacen(&Roff::new().render(), "", 1)
}

/// A subsection for each subcommand. `Man` would only refer to a separate page for each.
fn subcommands(command: &Command) -> String {
    let mut roff = String::new();
    for subcommand in command.get_subcommands().filter(|it| !it.is_hide_set()) {
        let title = match subcommand.has_subcommands() {
            true => format!("{} {}", command.get_name(), subcommand.get_name()),
            false => subcommand.clone().render_usage().to_string().replacen("Usage: ", "", 1),
        };
        let title = Roff::new().text([roman(title.replace('\n', " "))]).to_roff();
        let about = [subcommand.get_about(), subcommand.get_after_help()];
        let about: Vec<_> = about.into_iter().flatten().map(ToString::to_string).collect();
        roff += &format!(".SS {title}{}", paragraphs(&about.join("\n\n")));
        let man = Man::new(subcommand.clone().disable_help_flag(true));
        roff += &rendered(&man, Man::render_options_section).replace(".SH OPTIONS\n", "");
        roff += &subcommands(subcommand);
    }
    roff
}

fn paragraphs(text: &str) -> String {
    let mut roff = Roff::new();
    for line in text.trim_end().lines().map(str::trim_end) {
        match line.chars().next() {
            None => roff.control("PP", []),
            Some(' ') => roff.control("EX", []).text([roman(line)]).control("EE", []),
            Some(_) => roff.text([roman(line)]),
        };
    }
    roff.to_roff().replace(".EE\n.EX\n", "")
}

#[cfg(test)]
mod tests {
    use clap::Arg;

    use super::*;

    #[test]
    fn flags_of_verbs_are_entries_and_no_text_is_taken_for_roff() {
        let flag = Arg::new("a").long("dry-run").short('n').value_name("X").help(".so a\\b");
        let verb = Command::new("undo").arg(flag).arg(Arg::new("b").long("secret").hide(true));
        let command = Command::new("ctl").subcommand(Command::new("key").subcommand(verb));
        let page = Manual::of(&command, "So:\n\n  a\n  b").verbs("VERBS", &command).see_also("x");
        let entry = ".TP\n\\fB\\-n\\fR, \\fB\\-\\-dry\\-run\\fR \\fI<X>\\fR\n\\&.so a\\\\b\n";
        assert!(page.contains(entry) && !page.contains("secret"), "{page}");
        assert!(page.contains("So:\n.PP\n.EX\n  a\n  b\n.EE\n"), "{page}");
    }
}
