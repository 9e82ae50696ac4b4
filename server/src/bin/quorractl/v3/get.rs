//! `get`: reads a key or a range. `txn` reuses its request parser.
//!
//! A large range is read in pages, all at the first page's revision, so it is never held in memory at once
//! unless the output format requires that. `--stream` uses `RangeStream` instead.

use std::io::{self, Write};

use bytes::{BufMut, BytesMut};
use clap::Command;
use quorra_net::proto::{Declared, RangeRequest, RangeResponse, RangeStreamResponse};

use super::client::{CallError, Client, Kind, wait};
use super::print::{Fields, Form, Out, Printable, Style, print_pair};
use super::range::{self, check_bounds, is_serializable};
use super::{BAD_ARGUMENTS, BAD_FEATURE, failed};
use crate::api::Api;
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, byte_verb, number, valued};

/// How many keys a page has.
const PAGE: i64 = 1000;

/// Declares the subcommand.
pub(super) fn command() -> Command {
    byte_verb("get", "Print a key or a range of keys.", "KEY [RANGE_END]").args([
        valued(
            "consistency",
            "Consistency of the read: l for linearizable, or s for serializable, which needs no \
             quorum but may be stale [default: l].",
        )
        .value_name("LEVEL"),
        valued("order", "Sort order of the results: ASCEND or DESCEND [default: ASCEND].")
            .value_name("ORDER"),
        valued(
            "sort-by",
            "Field by which to sort the results: CREATE, KEY, MODIFY, VALUE or VERSION [default: \
             KEY].",
        )
        .value_name("FIELD"),
        number("limit", "Maximum number of keys to return. 0 means no limit [default: 0].")
            .value_name("COUNT"),
        boolean("prefix", "Get all keys that have the prefix KEY."),
        boolean("from-key", "Get all keys that are greater than or equal to KEY in byte order."),
        number("rev", "Read the keys as of this revision. 0 means the latest [default: 0].")
            .value_name("REVISION"),
        boolean("keys-only", "Get only the keys, without their values."),
        boolean("count-only", "Get only the number of keys. It requires --write-out=fields."),
        boolean("print-value-only", "Print only the values. It requires --write-out=simple."),
        number("min-create-rev", "Get only keys that were created at or after this revision.")
            .value_name("REVISION"),
        number("max-create-rev", "Get only keys that were created at or before this revision.")
            .value_name("REVISION"),
        number("min-mod-rev", "Get only keys that were last modified at or after this revision.")
            .value_name("REVISION"),
        number("max-mod-rev", "Get only keys that were last modified at or before this revision.")
            .value_name("REVISION"),
        boolean("stream", "Receive the range in several messages, with the RangeStream RPC."),
    ])
}

/// Runs the subcommand.
pub(super) fn run(_: &[&str], flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let request = request(flags)?;
    let mut style = Style::of(flags)?;
    let client = Client::open(flags, out)?;
    let is_range = !request.range_end.is_empty();
    style.values_only = flags.is_set("print-value-only");
    // As in etcdctl, the request is sent even if the output format cannot print the result.
    let unprintable = match style.form {
        Form::Fields => None,
        _ if request.count_only => Some("--count-only is only for `--write-out=fields`"),
        _ => None,
    };
    let unprintable = match style.is_simple() {
        false if style.values_only => Some("print-value-only is only for `--write-out=simple`"),
        _ => unprintable,
    };
    let (mut whole, mut found) = (RangeResponse::default(), false);
    let mut take = |part: RangeResponse| -> Outcome {
        found |= !part.kvs.is_empty();
        if style.is_simple() && unprintable.is_none() {
            return style.print(&part, out);
        }
        append(&mut whole, part);
        Ok(())
    };
    match flags.is_set("stream") {
        true => stream(&client, &request, &mut take)?,
        false => {
            pages(|it| client.call("etcdserverpb.KV/Range", it, Kind::Read), request, &mut take)?;
        }
    }
    match unprintable {
        Some(text) => Err(failed(BAD_ARGUMENTS, text)),
        None if style.is_simple() => {
            if let ([key], false) = (flags.byte_arguments().as_slice(), found || is_range)
                && let Ok(key) = str::from_utf8(key)
            {
                Api::V3.hint(key, &client.endpoints[0], flags);
            }
            Ok(())
        }
        None => style.print(&whole, out),
    }
}

/// Appends a page, keeping the first page's header and the last page's `more`.
fn append(whole: &mut RangeResponse, part: RangeResponse) {
    whole.header = whole.header.take().or(part.header);
    whole.kvs.extend(part.kvs);
    whole.more = part.more;
    whole.count = whole.count.max(part.count);
}

/// Builds the request from the flags and arguments.
pub(super) fn request(flags: &Flags<'_>) -> Result<RangeRequest, Failure> {
    let (key, range_end) = range::of("get", flags, usize::MAX)?;
    let (keys_only, count_only) = (flags.is_set("keys-only"), flags.is_set("count-only"));
    if keys_only && count_only {
        let text = "`--keys-only` and `--count-only` cannot be set at the same time, choose one";
        return Err(failed(BAD_ARGUMENTS, text));
    }
    let text = |name| flags.text(name).unwrap_or_default();
    let positive = |name| flags.number(name).max(0);
    let serializable = is_serializable(flags)?;
    let sort_order = match text("order").to_uppercase().as_str() {
        "" => 0,
        "ASCEND" => 1,
        "DESCEND" => 2,
        _ => return Err(failed(BAD_FEATURE, format!("bad sort order {}", text("order")))),
    };
    let sort_target = match text("sort-by").to_uppercase().as_str() {
        "KEY" | "" => 0,
        "VERSION" => 1,
        "CREATE" => 2,
        "MODIFY" => 3,
        "VALUE" => 4,
        _ => return Err(failed(BAD_FEATURE, format!("bad sort target {}", text("sort-by")))),
    };
    let request = RangeRequest {
        key,
        range_end,
        limit: flags.number("limit"),
        revision: positive("rev"),
        // Keys come in ascending order anyway: asking for it would only cost the server a sort.
        sort_order: if (sort_order, sort_target) == (1, 0) { 0 } else { sort_order },
        sort_target,
        serializable,
        keys_only,
        count_only,
        min_mod_revision: positive("min-mod-rev"),
        max_mod_revision: positive("max-mod-rev"),
        min_create_revision: positive("min-create-rev"),
        max_create_revision: positive("max-create-rev"),
    };
    check_bounds("Create", request.min_create_revision, request.max_create_revision)?;
    check_bounds("Mod", request.min_mod_revision, request.max_mod_revision)?;
    Ok(request)
}

/// Whether the request can be paginated: a range in key order, without revision filters or `count_only`.
fn is_pageable(request: &RangeRequest) -> bool {
    let RangeRequest { min_mod_revision, max_mod_revision, .. } = *request;
    let RangeRequest { min_create_revision, max_create_revision, .. } = *request;
    let filters = [min_mod_revision, max_mod_revision, min_create_revision, max_create_revision];
    !request.range_end.is_empty()
        && !request.count_only
        && (request.sort_order, request.sort_target) == (0, 0)
        && filters == [0; 4]
}

/// Reads a range page by page, each within the command timeout.
pub(super) fn pages(
    ask: impl Fn(&RangeRequest) -> Result<RangeResponse, CallError>,
    mut request: RangeRequest,
    take: &mut dyn FnMut(RangeResponse) -> Outcome,
) -> Outcome {
    if !is_pageable(&request) {
        return take(ask(&request)?);
    }
    let mut left = if request.limit > 0 { request.limit } else { i64::MAX };
    loop {
        request.limit = left.min(PAGE);
        let page = ask(&request)?;
        left -= i64::try_from(page.kvs.len()).expect("a page is short");
        let revision = page.header.as_ref().map_or(0, |header| header.revision);
        let last = page.kvs.last().map(|pair| pair.key.clone());
        let ended = !page.more || left <= 0;
        take(page)?;
        let Some(last) = last.filter(|_| !ended) else { return Ok(()) };
        if request.revision == 0 {
            request.revision = revision;
        }
        let mut next = BytesMut::from(&last[..]);
        next.put_u8(0);
        request.key = next.freeze();
    }
}

/// Reads the range with `RangeStream`, where the server chooses the chunks.
fn stream(
    client: &Client,
    request: &RangeRequest,
    take: &mut dyn FnMut(RangeResponse) -> Outcome,
) -> Outcome {
    let limit = client.command_timeout();
    let begun = wait(client.within(limit, client.stream("etcdserverpb.KV/RangeStream", &[])));
    let mut call = begun?;
    let _over = call.send(request, true);
    loop {
        let next = async { call.next::<RangeStreamResponse>().await.map_err(CallError::Refused) };
        match wait(client.within(limit, next))? {
            Some(part) => take(part.range_response.unwrap_or_default())?,
            None => return Ok(()),
        }
    }
}

impl Printable for RangeResponse {
    fn simple(&self, style: Style, out: Out<'_>) -> io::Result<()> {
        self.kvs.iter().try_for_each(|pair| print_pair(pair, style, out))
    }

    fn fields(&self, fields: Fields) -> Option<Fields> {
        let fields = fields.header(self.header.as_ref());
        let fields = fields.each(&self.kvs, |fields, pair| fields.pair("", pair));
        Some(fields.field("More", self.more).field("Count", self.count))
    }

    fn message(&self) -> Option<&dyn Declared> {
        Some(self)
    }
}
