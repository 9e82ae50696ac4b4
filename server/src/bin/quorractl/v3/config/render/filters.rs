//! Converts values in templates: strictly from text, and to text as JSON, TOML and YAML write it.

use std::fmt::Display;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use minijinja::value::{Kwargs, Serde, StringInput, ValueKind};
use minijinja::{
    AutoEscape, Environment, Error, ErrorKind, State, Value, escape_formatter, filters as builtin,
};

use super::inputs::SharedInputs;
use crate::go;
use crate::v3::config::syntax;

/// Limits the recursion into a value, because a Jinja `namespace()` object can contain itself.
const DEPTH_MAX: usize = 256;

pub(super) fn add(environment: &mut Environment<'_>, shared: &SharedInputs) {
    environment.set_formatter(|out, state, value| match state.auto_escape() {
        AutoEscape::Json => escape_formatter(out, state, value),
        _ => escape_formatter(out, state, &literal(value)?),
    });
    environment.add_filter("string", |state: &State<'_, '_>, value: &Value| {
        builtin::string(state, &literal(value)?)
    });
    environment.add_filter("join", join);
    environment.add_filter("b64encode", |state: &State<'_, '_>, value: &Value| {
        text_of(state, value).map(|text| STANDARD.encode(text))
    });
    environment.add_filter("toyaml", |value: &Value| {
        check_defined(value, 0)?;
        syntax::yaml::print(value).map_err(error)
    });
    let mut add_conversion = |name, convert: fn(&str) -> Result<Value, String>| {
        let inputs = shared.clone();
        environment.add_filter(name, move |state: &State<'_, '_>, value: &Value| {
            let text = text_of(state, value)?;
            convert(&text).map_err(|problem| bad_value(&inputs, &text, &problem))
        });
    };
    add_conversion("fromjson", |text| syntax::json(text).map_err(|it| it.to_string()));
    add_conversion("fromyaml", |text| {
        syntax::yaml::parse(text).map(|it| Value::from(Serde(it))).map_err(|it| it.to_string())
    });
    add_conversion("b64decode", |text| Ok(decode_base64(text)?.into()));
    add_conversion("shellquote", |text| match text.contains('\0') {
        true => Err("contains a NUL byte, which a shell cannot hold".into()),
        false => Ok(quorra::util::shell::quote(text).into()),
    });
    add_scalar_conversions(environment, shared);
}

/// Adds the filters `bool`, `int` and `float`. They differ from the built-in ones only for strings.
fn add_scalar_conversions(environment: &mut Environment<'_>, shared: &SharedInputs) {
    let inputs = shared.clone();
    environment.add_filter("bool", move |state: &State<'_, '_>, value: &Value| {
        let Some(text) = value.as_str() else { return builtin::bool(state, value) };
        match trimmed(text).to_ascii_lowercase().as_str() {
            "true" | "t" | "yes" | "y" | "on" | "1" => Ok(true),
            "false" | "f" | "no" | "n" | "off" | "0" | "" => Ok(false),
            _ => Err(bad_value(&inputs, text, "is not true, false, yes, no, on, off, 1 or 0")),
        }
    });
    let inputs = shared.clone();
    let int = move |state: &State<'_, '_>,
                    value: &Value,
                    default: Option<Value>,
                    base: Option<u32>,
                    named: Kwargs| {
        let Some(text) = value.as_str() else {
            return builtin::int(state, value, default, base, named);
        };
        let number = trimmed(text).parse::<f64>().ok();
        let is_decimal = base.is_none() && !named.has("base");
        if number.is_some_and(|it| it.is_finite() && it.fract() != 0.0) {
            return Err(bad_value(
                &inputs,
                text,
                "is not an integer. To round it, use float first",
            ));
        }
        // The built-in filter would turn "nan" into 0, and clamp what is too large.
        let fits = !is_decimal || number.is_none_or(|it| it.abs() < i128::MAX as f64);
        let digits = Value::from(if fits { trimmed(text) } else { "" });
        builtin::int(state, &digits, default, base, named).map_err(|cause| match cause.kind() {
            ErrorKind::InvalidOperation => bad_value(&inputs, text, "is not an integer"),
            _ => cause,
        })
    };
    environment.add_filter("int", int);
    let inputs = shared.clone();
    let float =
        move |state: &State<'_, '_>, value: &Value, default: Option<Value>, named: Kwargs| {
            let Some(text) = value.as_str() else {
                return builtin::float(state, value, default, named);
            };
            let default = default.or(named.get("default")?);
            named.assert_all_used()?;
            let number = trimmed(text).parse::<f64>().ok().filter(|it| it.is_finite());
            number
                .map(Value::from)
                .or(default)
                .ok_or_else(|| bad_value(&inputs, text, "is not a number"))
        };
    environment.add_filter("float", float);
}

/// Without the byte order mark and the line end that an editor adds.
fn trimmed(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim()
}

/// Turns the values that MiniJinja would print in Python's syntax into JSON text.
fn literal(value: &Value) -> Result<Value, Error> {
    use ValueKind::{Bool, Iterable, Map, Seq};
    match value.kind() {
        Bool | ValueKind::None | Seq | Map | Iterable => {
            check_defined(value, 0)?;
            let json = builtin::tojson(value, None, Kwargs::from_iter::<[(&str, Value); 0]>([]))?;
            // `tojson` marks its result as safe, which would exempt it from `autoescape`. A plain string is
            // not.
            Ok(json.to_string().into())
        }
        _ => Ok(value.clone()),
    }
}

/// Fails if any part of the value is undefined. Within a list or map, a mistyped name would otherwise be
/// printed as null.
fn check_defined(value: &Value, depth: usize) -> Result<(), Error> {
    let check = |item: Value| check_defined(&item, depth + 1);
    match value.kind() {
        _ if depth > DEPTH_MAX => Err(error(format!("the value has more than {DEPTH_MAX} levels"))),
        ValueKind::Undefined => Err(ErrorKind::UndefinedError.into()),
        ValueKind::Seq => value.try_iter()?.try_for_each(check),
        ValueKind::Map => value.try_iter()?.try_for_each(|key| check(value.get_item(&key)?)),
        _ => Ok(()),
    }
}

/// The value as it is printed. An undefined one is an error.
fn text_of(state: &State<'_, '_>, value: &Value) -> Result<String, Error> {
    Ok(builtin::string(state, &literal(value)?)?.to_string())
}

fn join(
    state: &mut State<'_, '_>,
    list: &Value,
    separator: Option<StringInput<'_>>,
    attribute: Option<&str>,
    named: Kwargs,
) -> Result<Value, Error> {
    let list = match attribute.or(named.get("attribute")?) {
        Some(attribute) => {
            let selector = Kwargs::from_iter([("attribute", Value::from(attribute))]);
            state.apply_filter("map", &[list.clone(), selector.into()])?
        }
        None if list.is_undefined() => builtin::string(state, list)?,
        None => state.apply_filter("list", std::slice::from_ref(list))?,
    };
    let items = list.try_iter()?.map(|it| literal(&it)).collect::<Result<Vec<_>, _>>()?;
    let others = named.args().filter(|name| *name != "attribute");
    let others = others.map(|name| Ok((name, named.get::<Value>(name)?)));
    builtin::join(state, &items.into(), separator, None, others.collect::<Result<_, Error>>()?)
}

/// Accepts wrapped lines, missing padding and the URL-safe alphabet.
fn decode_base64(text: &str) -> Result<String, &'static str> {
    let digits = String::from_iter(trimmed(text).split_ascii_whitespace());
    let digits = digits.trim_end_matches('=').replace('-', "+").replace('_', "/");
    let bytes = STANDARD_NO_PAD.decode(digits).map_err(|_| "is not base64")?;
    String::from_utf8(bytes)
        .map_err(|_| "is not UTF-8 once decoded. Deliver binary files with --prefix")
}

/// The error for a text that cannot be converted. It names the key that holds the text, but does not quote
/// the text, which may be a secret.
fn bad_value(inputs: &SharedInputs, text: &str, problem: &str) -> Error {
    let key = inputs.lock().key_with_value(text).map(|key| format!(" of {}", go::quote(&key)));
    error(format!("the value{} {problem}", key.unwrap_or_default()))
}

pub(super) fn error(cause: impl Display) -> Error {
    Error::new(ErrorKind::InvalidOperation, cause.to_string())
}
