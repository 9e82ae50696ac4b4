//! The template language: Jinja with strict undefined values, no escaping, and functions that read keys.

use std::fmt::Display;
use std::{fs, io};

use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Kwargs, Rest, Serde, ValueOrKwargs, from_args};
use minijinja::{AutoEscape, Environment, Error, ErrorKind, UndefinedBehavior, Value, context};
use quorra_net::proto::KeyValue;

use super::inputs::SharedInputs;
use crate::go;
use crate::v3::catalog::record::Instance;

/// The most instructions of one render. Values can control loops.
const FUEL: u64 = 50_000_000;

macro_rules! shipped {
    ($($name:literal),*) => {
        [$((
            concat!("builtin:", $name),
            include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/templates/", $name, ".j2")),
        )),*]
    };
}

const SHIPPED: [(&str, &str); 4] = shipped!("haproxy", "nginx", "prometheus", "hosts");

#[derive(Debug, thiserror::Error)]
pub(super) enum TemplateError {
    #[error(
        "cannot read the template {:?}: {}. The shipped templates are {}",
        .0, .1, SHIPPED.map(|(name, _)| name).join(", ")
    )]
    Unreadable(String, io::Error),
    #[error(transparent)]
    Engine(#[from] Error),
}

pub(super) struct Template {
    environment: Environment<'static>,
    name: String,
}

impl Template {
    /// Compiles a file or a shipped template.
    pub(super) fn load(
        name: &str,
        variables: Vec<(String, String)>,
        inputs: &SharedInputs,
    ) -> Result<Self, TemplateError> {
        let source = match SHIPPED.iter().find(|(shipped, _)| *shipped == name) {
            Some((_, source)) => (*source).to_owned(),
            None => fs::read_to_string(name)
                .map_err(|error| TemplateError::Unreadable(name.to_owned(), error))?,
        };
        let mut environment = Environment::new();
        environment.set_syntax(SyntaxConfig::builder().keep_trailing_newline(true).build()?);
        environment.set_undefined_behavior(UndefinedBehavior::Strict);
        environment.set_auto_escape_callback(|_| AutoEscape::None);
        environment.set_fuel(Some(FUEL));
        environment.add_global("vars", Value::from_pairs(variables));
        add_functions(&mut environment, inputs);
        // An editor's byte order mark would make most configuration files invalid.
        let source = source.trim_start_matches('\u{feff}').to_owned();
        environment.add_template_owned(name.to_owned(), source)?;
        Ok(Self { environment, name: name.to_owned() })
    }

    pub(super) fn render(&self) -> Result<String, TemplateError> {
        Ok(self.environment.get_template(&self.name)?.render(context! {})?)
    }
}

fn add_functions(environment: &mut Environment<'_>, shared: &SharedInputs) {
    let inputs = shared.clone();
    environment.add_filter("fromjson", move |text: &str| from_json(text, &inputs));
    let inputs = shared.clone();
    environment.add_function("key", move |name: &str, rest: Rest<ValueOrKwargs>| {
        let rest = rest.into_values();
        let (positional, named): (&[Value], Kwargs) = from_args(&rest)?;
        let default = match positional {
            [] => named.has("default").then(|| named.get("default")).transpose()?,
            [default] => Some(default.clone()),
            _ => return Err(Error::from(ErrorKind::TooManyArguments)),
        };
        named.assert_all_used()?;
        match inputs.lock().key(name).map_err(error)? {
            Some(pair) => Ok(Value::from(as_text(&pair)?.1)),
            None => default.ok_or_else(|| {
                error(format!("the key {name:?} does not exist. Put it, or use key(NAME, DEFAULT)"))
            }),
        }
    });
    let inputs = shared.clone();
    environment.add_function("tree", move |prefix: &str| -> Result<Value, Error> {
        let pairs = inputs.lock().tree(prefix).map_err(error)?;
        let pairs = pairs.iter().map(as_text).collect::<Result<Vec<_>, _>>()?;
        Ok(Value::from_pairs(pairs.into_iter().map(|(key, value)| (&key[prefix.len()..], value))))
    });
    let inputs = shared.clone();
    environment.add_function("service", move |name: &str| -> Result<Value, Error> {
        let instances = inputs.lock().service(name).map_err(error)?;
        Ok(Value::from(Serde(Instance::list(&instances))))
    });
    let inputs = shared.clone();
    environment.add_function("services", move || -> Result<Value, Error> {
        Ok(Value::from(inputs.lock().services().map_err(error)?))
    });
}

fn as_text(pair: &KeyValue) -> Result<(&str, &str), Error> {
    str::from_utf8(&pair.key).ok().zip(str::from_utf8(&pair.value).ok()).ok_or_else(|| {
        let key = go::quote(&pair.key);
        error(format!("{key} or its value is not UTF-8. Deliver binary files with --prefix"))
    })
}

/// The error names the key that holds the text, but not the text, which may be a secret.
fn from_json(text: &str, inputs: &SharedInputs) -> Result<Value, Error> {
    serde_json::from_str(text.trim_start_matches('\u{feff}')).map_err(|cause| {
        let key = inputs.lock().key_with_value(text).map(|key| format!(" of {}", go::quote(&key)));
        error(format!("the value{} is not JSON: {cause}", key.unwrap_or_default()))
    })
}

fn error(cause: impl Display) -> Error {
    Error::new(ErrorKind::InvalidOperation, cause.to_string())
}
