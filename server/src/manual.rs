//! Man pages, made from the same declarations that parse the command line.
//!
//! One page holds a program with all its verbs. Their arguments are known only from their usage
//! lines, because they are parsed in etcd's way.

use clap::{Arg, Command};

/// A page of section 1 in roff, as far as it is written.
#[derive(Debug)]
pub struct Manual(String);

impl Manual {
    /// Name, synopsis, description, and the flags under their headings.
    #[must_use]
    pub fn of(command: &Command, description: &str) -> Self {
        let (name, version) = (command.get_name(), env!("CARGO_PKG_VERSION"));
        let mut page = Self(format!(
            ".TH {} 1 \"\" \"Quorra {version}\"\n.nh\n.ad l\n.SH NAME\n{name} \\- {}\n.SH SYNOPSIS\n{}\n",
            name.to_uppercase(),
            escape(shown(command.get_about()).trim_end_matches('.')),
            usage(command),
        ))
        .section("DESCRIPTION", description);
        page.0 += ".SH OPTIONS\n";
        let mut headings = vec![None];
        for heading in command.get_arguments().map(Arg::get_help_heading) {
            if !headings.contains(&heading) {
                headings.push(heading);
            }
        }
        for heading in headings {
            page.0.extend(heading.map(|heading| format!(".SS {}\n", escape(heading))));
            let below = command.get_arguments().filter(|flag| flag.get_help_heading() == heading);
            page.0.extend(below.filter_map(flag));
        }
        page
    }

    /// Adds a section of paragraphs, in which indented lines stay as they are.
    #[must_use]
    pub fn section(self, title: &str, text: &str) -> Self {
        Self(format!("{}.SH {title}\n{}", self.0, paragraphs(text)))
    }

    /// Adds a section with all verbs below a command, and their own flags.
    #[must_use]
    pub fn verbs(self, title: &str, command: &Command) -> Self {
        Self(format!("{}.SH {title}\n{}", self.0, verbs(command)))
    }

    /// The whole page, which ends by naming the other program's.
    #[must_use]
    pub fn see_also(self, program: &str) -> String {
        format!("{}.SH SEE ALSO\n.BR {program} (1)\n", self.0)
    }
}

fn verbs(command: &Command) -> String {
    let mut text = String::new();
    for verb in command.get_subcommands().filter(|verb| !verb.is_hide_set()) {
        let title = match verb.has_subcommands() {
            true => format!("{} {}", command.get_name(), verb.get_name()),
            false => usage(verb),
        };
        let about = format!("{}\n\n{}", shown(verb.get_about()), shown(verb.get_after_help()));
        text += &format!(".SS {title}\n{}", paragraphs(&about));
        text.extend(verb.get_arguments().filter_map(flag));
        text += &verbs(verb);
    }
    text
}

fn flag(flag: &Arg) -> Option<String> {
    let long = escape(flag.get_long().filter(|_| !flag.is_hide_set())?);
    let short = shown(flag.get_short().map(|letter| format!("\\fB\\-{letter}\\fR, ")));
    let is_optional = flag.get_num_args().is_some_and(|values| values.min_values() == 0);
    let value = match flag.get_value_names().and_then(<[_]>::first) {
        Some(name) if is_optional => format!("[=\\fI{name}\\fR]"),
        Some(name) => format!(" \\fI{name}\\fR"),
        None => String::new(),
    };
    let help = escape(&shown(flag.get_help()));
    Some(format!(".TP\n{short}\\fB\\-\\-{long}\\fR{value}\n\\&{help}\n"))
}

fn usage(command: &Command) -> String {
    escape(command.clone().render_usage().to_string().trim_start_matches("Usage: "))
}

fn paragraphs(text: &str) -> String {
    let line = |line: &str| match line.trim_end() {
        "" => ".PP\n".to_owned(),
        line if line.starts_with(' ') => format!(".EX\n{}\n.EE\n", escape(line)),
        line => format!("\\&{}\n", escape(line)),
    };
    text.trim_end().lines().map(line).collect::<String>().replace(".EE\n.EX\n", "")
}

fn shown(text: Option<impl ToString>) -> String {
    text.map(|text| text.to_string()).unwrap_or_default()
}

/// One line that roff prints as it is, so that it can be pasted into a shell.
fn escape(text: &str) -> String {
    text.replace('\\', "\\e").replace('-', "\\-").replace('\'', "\\(aq").replace('\n', " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_of_verbs_are_entries_and_no_text_is_taken_for_roff() {
        let flag = Arg::new("a").long("dry-run").short('n').value_name("X").help(".so a\\b");
        let verb = Command::new("undo").arg(flag).arg(Arg::new("b").long("secret").hide(true));
        let command = Command::new("ctl").subcommand(Command::new("key").subcommand(verb));
        let page = Manual::of(&command, "So:\n\n  a\n  b").verbs("VERBS", &command).see_also("x");
        let entry = ".TP\n\\fB\\-n\\fR, \\fB\\-\\-dry\\-run\\fR \\fIX\\fR\n\\&.so a\\eb\n";
        assert!(page.contains(entry) && !page.contains("secret"), "{page}");
        assert!(page.contains("So:\n.PP\n.EX\n  a\n  b\n.EE\n"), "{page}");
    }
}
