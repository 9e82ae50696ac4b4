//! Generates `docs/reference/quorractl.md` from the command line, and checks that it is current.

#[path = "../../util/generated_page.rs"]
mod generated_page;

use std::collections::BTreeMap;

use clap::{Arg, Command};

use crate::api::Api;
use crate::{command, flags, help};

const INTRODUCTION: &str = "\
`quorractl` is a client for Quorra and etcd clusters. It has the subcommands, flags, output and exit codes of etcdctl
and etcdutl 3.7 for the v3 API, and those of etcdctl 3.4 for the v2 API. Quorra's own subcommands need a Quorra
cluster.

- It uses the v3 API unless `--api 2` or `ETCDCTL_API=2` selects the v2 API.
- With the v3 API, each global option has an environment variable: `--endpoints` is `ETCDCTL_ENDPOINTS`. With the v2
  API, only the options for endpoints, TLS and authentication have one. A flag takes precedence over its variable.
- A flag without a placeholder is a boolean, which is false unless a default is given. It takes a value only after
  `=`, as in `--interactive=false`.
- A `<DURATION>` is a number with a unit, such as `500ms`, `30s` or `1h30m`.
- With the v3 API, a subcommand can be shortened to a unique prefix.

Sections: [global options](#global-options), [v3 subcommands](#v3-subcommands),
[Quorra's own subcommands](#quorras-own-subcommands), [v2 subcommands](#v2-subcommands), [exit codes](#exit-codes).
";

fn body() -> String {
    let (v3, v2) = (command(Api::V3), command(Api::V2));
    let (own, etcdctls): (Vec<_>, Vec<_>) =
        v3.get_subcommands().partition(|it| help::is_own(it, Api::V3));
    let (in_both, only_v2): (Vec<_>, Vec<_>) = v2.get_subcommands().partition(|it| {
        let alone = |it| Entries::default().entry(it, &[]);
        v3.find_subcommand(it.get_name()).is_some_and(|other| alone(other) == alone(it))
    });
    let in_both: Vec<_> = in_both.iter().map(|it| format!("`{}`", it.get_name())).collect();
    let entries = |all: Vec<&Command>| {
        let mut section = Entries::default();
        all.iter().map(|it| section.entry(it, &[])).collect::<String>()
    };

    let mut page = format!("{INTRODUCTION}\n## Global options\n\n");
    page.extend(flags::global().iter().filter_map(|it| flag(it, "")));
    page += &format!("\n## v3 subcommands\n\n{}", entries(etcdctls));
    page += &format!("\n## Quorra's own subcommands\n\n{}", entries(own));
    page += &format!(
        "\n## v2 subcommands\n\nThese need `--api 2`. The following work with both APIs: {}.\n\n{}",
        in_both.join(", "),
        entries(only_v2)
    );
    page +=
        "\n## Exit codes\n\nThe exit code is 0 on success.\n\nFor | Code | Meaning\n---|---|---\n";
    for (subcommands, codes) in help::EXIT_CODES {
        page.extend(codes.iter().map(|(code, text)| format!("{subcommands} | {code} | {text}\n")));
    }
    page
}

/// The subcommands of one section. A text that several of them share is printed only once.
#[derive(Default)]
struct Entries {
    /// For each text, the subcommand that had it first.
    first_uses: BTreeMap<String, String>,
}

impl Entries {
    /// A list item for a subcommand, or one for each subcommand of a group.
    fn entry(&mut self, subcommand: &Command, inherited: &[&Arg]) -> String {
        let flags: Vec<_> = inherited.iter().copied().chain(subcommand.get_arguments()).collect();
        if subcommand.has_subcommands() {
            return subcommand.get_subcommands().map(|it| self.entry(it, &flags)).collect();
        }
        let usage = subcommand.clone().render_usage().to_string().replace("Usage: quorractl ", "");
        let name = usage.split(" [OPTIONS]").next().unwrap_or_default();
        let about = subcommand.get_about().expect("every subcommand is described").to_string();
        let mut item =
            format!("- **`{}`**: {}", usage.replace(" [OPTIONS]", "").trim(), escaped(&about));
        item.extend(subcommand.get_visible_aliases().map(|alias| format!(" Alias: `{alias}`.")));
        let text = subcommand.get_after_help().map(ToString::to_string).unwrap_or_default();
        item += &match self.earlier_use(&text, name) {
            Some(earlier) if !text.is_empty() => format!(" See also `{earlier}`.\n"),
            _ => notes(&text),
        };
        let mut shared = BTreeMap::<_, Vec<_>>::new();
        for (long, text) in flags.iter().filter_map(|it| it.get_long().zip(flag(it, "  "))) {
            // `--cluster` is always described in full: "See `defrag`" would not help a reader of
            // `endpoint health`.
            match self.earlier_use(&text, name).filter(|_| long != "cluster") {
                Some(earlier) => shared.entry(earlier).or_default().push(format!("`--{long}`")),
                None => item += &text,
            }
        }
        item.extend(
            shared
                .iter()
                .map(|(earlier, flags)| format!("  - {}: See `{earlier}`.\n", flags.join(", "))),
        );
        item
    }

    fn earlier_use(&mut self, text: &str, name: &str) -> Option<String> {
        let first = self.first_uses.entry(text.into()).or_insert_with(|| name.into());
        (first != name).then(|| first.clone())
    }
}

/// Continues a list item with these notes. Indented lines are examples, and become code blocks.
fn notes(text: &str) -> String {
    let (mut markdown, mut in_example, mut after_gap) = (String::new(), false, false);
    for line in text.lines() {
        let is_example = line.starts_with(' ');
        if !line.is_empty() {
            markdown += match (in_example, is_example) {
                (false, false) => " ",
                (false, true) => "\n  ```\n",
                (true, true) if after_gap => "\n\n",
                (true, true) => "\n",
                (true, false) => "\n  ```\n  ",
            };
            markdown += &if is_example { line.to_string() } else { escaped(line) };
            in_example = is_example;
        }
        after_gap = line.is_empty();
    }
    markdown + if in_example { "\n  ```\n" } else { "\n" }
}

/// A list item for a flag, unless it is hidden.
fn flag(flag: &Arg, indent: &str) -> Option<String> {
    let name = flag.get_long().filter(|_| !flag.is_hide_set())?;
    let mut usage = flag.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    usage += &format!("--{name}");
    if let Some([placeholder]) = flag.get_value_names().filter(|_| !flag.is_require_equals_set()) {
        usage += &format!(" <{placeholder}>");
    }
    let mut help = escaped(&flag.get_help().expect("every flag is described").to_string());
    let aliases = flag.get_all_aliases().unwrap_or_default();
    help.extend(aliases.iter().map(|alias| format!(" Alias: `--{alias}`.")));
    Some(format!("{indent}- `{usage}`: {help}\n"))
}

/// Escapes Markdown's special characters outside of code spans.
fn escaped(text: &str) -> String {
    let (mut markdown, mut in_code) = (String::new(), false);
    for character in text.chars() {
        in_code ^= character == '`';
        if !in_code && "*_<$".contains(character) {
            markdown.push('\\');
        }
        markdown.push(character);
    }
    markdown
}

#[test]
fn the_reference_page_is_current() {
    let source = "server/src/bin/quorractl";
    generated_page::assert_current("quorractl.md", "quorractl reference", source, &body());
}
