//! `docs/quorra.proto` is made from the declarations: `QUORRA_PROTO=write cargo test` writes it again.
//! The table of methods in `docs/reference/diagnostics-api.md` is checked against them.

use std::collections::BTreeMap;

use super::{Flow, METHODS, Method};
use crate::api::v3::admin;
use crate::proto::schema::{Descriptor, Field, FieldKind};

const HEAD: &str = "\
// The diagnostics API: see reference/diagnostics-api.md. Times are milliseconds since the Unix epoch.
// The `member` field of every response is the ID of the member that served it, in hexadecimal.
//
// Generated from insight.rs and admin.rs in net/src/proto by `QUORRA_PROTO=write cargo test`.

syntax = \"proto3\";

package quorra;
";

#[test]
#[allow(clippy::disallowed_methods, reason = "a test that writes its golden file")]
fn the_proto_file_says_what_is_declared() {
    if std::env::var_os("QUORRA_PROTO").is_some() {
        return std::fs::write("../docs/quorra.proto", proto_file()).expect("it can be written");
    }
    assert_eq!(include_str!("../../../../../docs/quorra.proto"), proto_file());
}

#[test]
fn the_reference_page_lists_every_method() {
    let page = include_str!("../../../../../docs/reference/diagnostics-api.md");
    let table = page.lines().skip_while(|line| !line.starts_with("Method |")).skip(2);
    let rows = table.take_while(|line| !line.is_empty());
    let listed = rows.map(|row| Vec::from_iter(row.split(" | ").take(3)).join(" "));
    let declared = METHODS.iter().chain(admin::METHODS).map(|method| {
        let streams = if method.handler.signature().flow == Flow::Unary { "no" } else { "yes" };
        format!("`{}` `/v3{}` {streams}", method.name, method.paths.join(" "))
    });
    assert_eq!(Vec::from_iter(listed), Vec::from_iter(declared));
}

fn proto_file() -> String {
    let insight = service("Insight", METHODS, include_str!("../../../proto/insight.rs"));
    let admin = service("Admin", admin::METHODS, include_str!("../../../proto/admin.rs"));
    [HEAD, &insight, &admin].join("\n")
}

fn service(name: &str, methods: &[Method], source: &str) -> String {
    let (mut file, mut messages) = (format!("service {name} {{\n"), BTreeMap::new());
    for method in methods {
        let signature = method.handler.signature();
        let [request, response] =
            [signature.request, signature.response].map(|it| gather(it(), &mut messages));
        let stream = if signature.flow == Flow::Unary { "" } else { "stream " };
        file += &format!("  rpc {}({request}) returns ({stream}{response});\n", method.name);
    }
    file += "}\n";
    // The order and the comments come from the Rust source, and everything else from the descriptors.
    let source = source.lines();
    let source = source.skip_while(|line| !line.contains("package \"quorra\"")).skip(1);
    let mut fields = [].iter();
    for line in source.take_while(|line| *line != "}").map(str::trim) {
        let indent = if fields.len() > 0 { "  " } else { "" };
        file += &match line.split_once(' ') {
            None => format!("{line}\n"),
            Some(("///", comment)) => format!("{indent}// {comment}\n"),
            Some((name, "{" | "{}")) => {
                fields = messages[name].iter();
                format!("message {line}\n")
            }
            Some(_) => declaration(fields.next().expect("each field has one line")),
        };
    }
    file
}

/// Adds a message and its nested types to `all`, and returns the message's name.
fn gather(message: &Descriptor, all: &mut BTreeMap<&str, &[Field]>) -> &'static str {
    all.insert(message.name, message.fields);
    for field in message.fields {
        if let FieldKind::Message(within) = field.kind {
            gather(within(), all);
        }
    }
    message.name
}

fn declaration(field: &Field) -> String {
    let repeated = if field.is_repeated { "repeated " } else { "" };
    let optional = if field.is_optional { "optional " } else { "" };
    let kind = match field.kind {
        FieldKind::Message(within) => within().name.to_owned(),
        scalar => format!("{scalar:?}").to_lowercase(),
    };
    format!("  {repeated}{optional}{kind} {} = {};\n", field.name, field.number)
}
