//! `txn`: reads a transaction's comparisons, success requests and failure requests from stdin.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};

use clap::Command;
use quorra_net::proto::{
    Compare, CompareTarget, Declared, RequestOp, RequestOpKind, ResponseOpKind, TxnRequest,
    TxnResponse,
};

use super::client::{Client, Kind};
use super::print::{Fields, Out, Printable, Style};
use super::{INVALID_INPUT, del, failed, get, none, put};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, verb};
use crate::go;

/// Declares the subcommand.
pub(super) fn command() -> Command {
    verb("txn", "Read a transaction from stdin, and apply it atomically.", "")
        .arg(boolean("interactive", "Prompt for each part of the transaction.").short('i'))
        .after_help(
            "The input has three parts, and each ends with an empty line: the comparisons, the \
             requests to apply if all comparisons are true, and the requests to apply otherwise. \
             For example:\n\n  \
             mod(\"key\") > \"0\"\n\n  \
             put key \"overwritten\"\n\n  \
             put key \"created\"\n  \
             put other \"created too\"\n\n\
             A comparison tests create (c), mod (m), version (ver), value (val) or lease with =, \
             !=, < or >. A request is get, put or del.",
        )
}

/// Runs the subcommand.
pub(super) fn run(_: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    none(flags, "txn command does not accept argument")?;
    let style = Style::of(flags)?;
    let client = Client::open(flags, out)?;
    let request = read(&mut io::stdin().lock(), flags.is_set("interactive"), out)?;
    let answer: TxnResponse = client.call("etcdserverpb.KV/Txn", &request, Kind::Write)?;
    style.print(&answer, out)
}

/// Reads the comparisons, the success requests and the failure requests.
fn read(input: &mut dyn BufRead, prompts: bool, out: Out<'_>) -> Result<TxnRequest, Failure> {
    let mut prompt = |text: &str| match prompts {
        true => writeln!(out, "{text}").and_then(|()| out.flush()),
        false => Ok(()),
    };
    prompt("compares:")?;
    let compare = lines(input, comparison)?;
    prompt("success requests (get, put, del):")?;
    let success = lines(input, operation)?;
    prompt("failure requests (get, put, del):")?;
    let failure = lines(input, operation)?;
    Ok(TxnRequest { compare, success, failure })
}

/// Reads lines up to an empty one.
fn lines<T>(
    input: &mut dyn BufRead,
    parse: impl Fn(&str) -> Result<T, Failure>,
) -> Result<Vec<T>, Failure> {
    let mut parsed = Vec::new();
    loop {
        let mut line = String::new();
        let failed = |error| failed(INVALID_INPUT, error);
        input.read_line(&mut line).map_err(|error| failed(error.to_string()))?;
        if !line.ends_with('\n') {
            return Err(failed("EOF".to_string()));
        }
        match line.trim() {
            "" => return Ok(parsed),
            line => parsed.push(parse(line)?),
        }
    }
}

/// `TARGET("KEY") OPERATOR "VALUE"`.
fn comparison(line: &str) -> Result<Compare, Failure> {
    let wrong = |text: String| failed(INVALID_INPUT, text);
    let malformed = || wrong(format!("malformed comparison: {line}"));
    let (target, rest) = line.split_once('(').ok_or_else(malformed)?;
    // The error includes the parts that were parsed.
    let got = |key: &[u8], operator: &str| {
        let (key, value) = (go::quote(key), go::quote(b""));
        wrong(format!("malformed comparison: {line}; got {target}({key}) {operator} {value}"))
    };
    let (key, rest) = go::unquote(rest).ok_or_else(|| got(b"", ""))?;
    let rest = rest.strip_prefix(')').ok_or_else(|| got(&key, ""))?.trim_start();
    let (operator, rest) = rest.split_once(' ').ok_or_else(|| got(&key, rest))?;
    let (value, _) = go::unquote(rest.trim_start()).ok_or_else(|| got(&key, operator))?;
    let result = match operator {
        "=" => 0,
        ">" => 1,
        "<" => 2,
        "!=" => 3,
        _ => {
            let text = format!("malformed comparison: {line} (unknown operator {operator})");
            return Err(wrong(text));
        }
    };
    let text = String::from_utf8_lossy(&value);
    let number = |radix| {
        let number = go::parse_int(&text, radix);
        number.map_err(|_| wrong(format!("invalid txn compare request: {line}")))
    };
    let (target, target_union) = match target {
        "ver" | "version" => (0, CompareTarget::Version(number(10)?)),
        "c" | "create" => (1, CompareTarget::CreateRevision(number(10)?)),
        "m" | "mod" => (2, CompareTarget::ModRevision(number(10)?)),
        "val" | "value" => (3, CompareTarget::Value(value.clone().into())),
        "lease" => (4, CompareTarget::Lease(number(16)?)),
        _ => return Err(wrong(format!("malformed comparison: {line} (unknown target {target})"))),
    };
    Ok(Compare {
        result,
        target,
        key: key.into(),
        target_union: Some(target_union),
        ..Compare::default()
    })
}

/// A `get`, `put` or `del` as on the command line.
fn operation(line: &str) -> Result<RequestOp, Failure> {
    let words = words(line).ok_or_else(|| failed(INVALID_INPUT, "unbalanced or invalid quotes"))?;
    if words.len() < 2 {
        return Err(failed(INVALID_INPUT, format!("invalid txn compare request: {line}")));
    }
    let invalid = |_| failed(INVALID_INPUT, format!("invalid txn request: {line}"));
    let command = Command::new("txn")
        .no_binary_name(true)
        .subcommand_required(true)
        .args_override_self(true)
        .subcommands([get::command(), put::command(), del::command()]);
    let matches = command.try_get_matches_from(words).map_err(invalid)?;
    let (verb, matches) = matches.subcommand().expect("clap requires a verb");
    let environment = BTreeMap::new();
    let flags = Flags::new(matches, &environment);
    let request = match verb {
        "get" => RequestOpKind::Range(get::request(&flags)?),
        "put" => RequestOpKind::Put(put::request(&flags, None)?),
        _ => RequestOpKind::DeleteRange(del::request(&flags)?),
    };
    Ok(RequestOp { request: Some(request) })
}

impl Printable for TxnResponse {
    fn simple(&self, style: Style, out: Out<'_>) -> io::Result<()> {
        writeln!(out, "{}", if self.succeeded { "SUCCESS" } else { "FAILURE" })?;
        for response in self.responses.iter().filter_map(|it| it.response.as_ref()) {
            writeln!(out)?;
            match response {
                ResponseOpKind::Range(answer) => answer.simple(style, out)?,
                ResponseOpKind::Put(answer) => answer.simple(style, out)?,
                ResponseOpKind::DeleteRange(answer) => answer.simple(style, out)?,
                ResponseOpKind::Txn(answer) => answer.simple(style, out)?,
            }
        }
        Ok(())
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        let fields = fields.header(self.header.as_ref()).field("Succeeded", self.succeeded);
        let mut responses = self.responses.iter().filter_map(|it| it.response.as_ref());
        responses.try_fold(fields, |fields, response| match response {
            ResponseOpKind::Range(answer) => answer.fields(fields),
            ResponseOpKind::Put(answer) => answer.fields(fields),
            ResponseOpKind::DeleteRange(answer) => answer.fields(fields),
            ResponseOpKind::Txn(answer) => answer.fields(fields),
        })
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(self)
    }
}

/// Splits a line into words as etcdctl does, keeping spaces within quotes. `None` if a double-quoted word is
/// not a valid Go string.
pub(super) fn words(line: &str) -> Option<Vec<String>> {
    let mut words = Vec::new();
    let mut rest = line.trim_start();
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '\'' => rest[1..].find('\'').map(|end| end + 2),
            '"' => quoted_length(rest),
            _ => rest.find(char::is_whitespace).or(Some(rest.len())),
        };
        // A quote that nothing closes is passed over.
        let Some(length) = length else {
            rest = &rest[1..];
            continue;
        };
        let (word, behind) = rest.split_at(length);
        words.push(match first {
            '\'' => word[1..length - 1].to_string(),
            '"' => String::from_utf8(go::unquote(word)?.0).ok()?,
            _ => word.to_string(),
        });
        rest = behind.trim_start();
    }
    Some(words)
}

/// The length of a string between double quotes, quotes and escapes counted.
fn quoted_length(text: &str) -> Option<usize> {
    let mut escaped = false;
    for (at, character) in text.char_indices().skip(1) {
        match character {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => return Some(at + 1),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_is_read_in_three_parts() {
        let text = "mod(\"a\") > \"0\"\nvalue(\"b c\") = \"x\\n\"\n\nput a \"b c\"\nget a --limit 2\n\n\
                    del a --prefix\n\n";
        let request = read(&mut text.as_bytes(), false, &mut Vec::new()).expect("a transaction");
        let [first, second] = &request.compare[..] else { panic!("{request:?}") };
        assert_eq!((first.result, first.target, &first.key[..]), (1, 2, &b"a"[..]));
        assert_eq!(first.target_union, Some(CompareTarget::ModRevision(0)));
        assert_eq!((second.result, second.target, &second.key[..]), (0, 3, &b"b c"[..]));
        assert_eq!(second.target_union, Some(CompareTarget::Value("x\n".into())));
        let kinds = request.success.into_iter().chain(request.failure).filter_map(|it| it.request);
        let [
            RequestOpKind::Put(put),
            RequestOpKind::Range(range),
            RequestOpKind::DeleteRange(delete),
        ] = &kinds.collect::<Vec<_>>()[..]
        else {
            panic!("not a put, a read and a removal");
        };
        assert_eq!(
            (&put.value[..], range.limit, &delete.range_end[..]),
            (&b"b c"[..], 2, &b"b"[..])
        );
    }

    #[test]
    fn broken_lines_are_refused_in_etcdctls_words() {
        let rows = [
            ("foo\n", "Error: malformed comparison: foo\n"),
            (
                "foo(\"a\") = \"1\"\n",
                "Error: malformed comparison: foo(\"a\") = \"1\" (unknown target foo)\n",
            ),
            ("mod(\"a\") > \"x\"\n", "Error: invalid txn compare request: mod(\"a\") > \"x\"\n"),
            ("\nfoo a\n", "Error: invalid txn request: foo a\n"),
            ("\nget\n", "Error: invalid txn compare request: get\n"),
            ("\n", "Error: EOF\n"),
        ];
        for (text, message) in rows {
            let failure = read(&mut text.as_bytes(), false, &mut Vec::new()).expect_err(text);
            assert_eq!(
                (failure.code, failure.message.as_str()),
                (INVALID_INPUT, message),
                "{text}"
            );
        }
    }

    #[test]
    fn quotes_hold_words_together() {
        let words = |line| words(line).expect("good quotes");
        assert_eq!(words("put 'a b' \"c\\td\" e"), ["put", "a b", "c\td", "e"]);
        assert_eq!(words("put a'b  \"c"), ["put", "a'b", "c"]);
    }
}
