//! The template language: Jinja with strict undefined values, no escaping, and functions that read keys.

use std::path::Path;
use std::{fs, io};

use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Kwargs, Rest, Serde, ValueOrKwargs, from_args};
use minijinja::{AutoEscape, Environment, Error, ErrorKind, UndefinedBehavior, Value, context};
use quorra_net::proto::KeyValue;
use serde::Serialize;

use super::filters::{self, error};
use super::inputs::SharedInputs;
use super::retention::List;
use crate::go;
use crate::v3::catalog::record::Instance;
use crate::v3::report::{Warnings, log};

/// The limit on template instructions in one render, because a key's value can make a loop arbitrarily long.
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
    /// The text that is compiled.
    source: String,
    /// Whether it comes from a regular file. A pipe cannot be read again.
    is_followed: bool,
    /// What the file held at the previous check, if that differed from `source`.
    edited: Option<String>,
    warnings: Warnings,
}

impl Template {
    /// Compiles a file or a shipped template.
    pub(super) fn load(
        name: &str,
        variables: Vec<(String, String)>,
        inputs: &SharedInputs,
    ) -> Result<Self, TemplateError> {
        let shipped = SHIPPED.iter().find(|(shipped, _)| *shipped == name);
        let source = match shipped {
            Some((_, source)) => (*source).to_owned(),
            None => fs::read_to_string(name)
                .map_err(|error| TemplateError::Unreadable(name.to_owned(), error))?,
        };
        if SHIPPED.iter().any(|(_, shipped)| *shipped == source) {
            warn_of_unknown_variables(name, &source, &variables);
        }
        let mut environment = Environment::new();
        environment.set_syntax(SyntaxConfig::builder().keep_trailing_newline(true).build()?);
        environment.set_undefined_behavior(UndefinedBehavior::Strict);
        environment.set_auto_escape_callback(|_| AutoEscape::None);
        environment.set_fuel(Some(FUEL));
        environment.add_global("vars", Value::from_pairs(variables));
        add_functions(&mut environment, inputs);
        filters::add(&mut environment, inputs);
        let mut template = Self {
            environment,
            name: name.to_owned(),
            source: String::new(),
            is_followed: shipped.is_none() && Path::new(name).is_file(),
            edited: None,
            warnings: Warnings::default(),
        };
        template.compile(source)?;
        Ok(template)
    }

    /// Compiles `source`, and makes it the current template. After an error, the previous template stays.
    fn compile(&mut self, source: String) -> Result<(), Error> {
        let mut environment = self.environment.clone();
        // An editor's byte order mark would make most configuration files invalid.
        let text = source.trim_start_matches('\u{feff}').to_owned();
        environment.add_template_owned(self.name.clone(), text)?;
        (self.environment, self.source) = (environment, source);
        Ok(())
    }

    /// Reads the file again, and returns whether the template has changed.
    ///
    /// The file may be half written. So unless `at_once`, two calls in a row must find the same text.
    pub(super) fn follow(&mut self, at_once: bool) -> bool {
        if !self.is_followed {
            return false;
        }
        let previous = self.edited.take();
        let outcome = match fs::read_to_string(&self.name) {
            Err(error) => Err(format!("cannot read {:?}: {error}", self.name)),
            Ok(source) if source == self.source => Ok(false),
            Ok(source) => {
                self.edited = Some(source.clone());
                match at_once || previous == self.edited {
                    true => self.compile(source).map(|()| true).map_err(|it| it.to_string()),
                    false => Ok(false),
                }
            }
        };
        let is_changed = outcome == Ok(true);
        if is_changed {
            log(format_args!("Loaded the changed template {}.", self.name));
        }
        self.warnings.set(outcome.err().map(|it| format!("keeping the previous template: {it}")));
        is_changed
    }

    pub(super) fn render(&self) -> Result<String, TemplateError> {
        Ok(self.environment.get_template(&self.name)?.render(context! {})?)
    }
}

/// Warns of given variables that a built-in template does not use. Such a template lists its variables in its
/// first comment.
fn warn_of_unknown_variables(template: &str, source: &str, variables: &[(String, String)]) {
    let declared =
        source.lines().filter_map(|it| it.trim().strip_prefix("--var ")?.split_once('='));
    let known = Vec::from_iter(declared.map(|(name, _)| name));
    for (name, _) in variables.iter().filter(|(name, _)| !known.contains(&name.as_str())) {
        let known = known.join(", ");
        log(format_args!("Warning: {template} ignores --var {name}. Its variables are: {known}"));
    }
}

#[derive(Serialize)]
struct RenderedInstance<'a> {
    #[serde(flatten)]
    instance: Instance<'a>,
    /// Since when the instance has been rendered although it is no longer registered. Omitted for a
    /// registered one, so that its JSON equals that of `catalog list`.
    #[serde(skip_serializing_if = "Option::is_none")]
    kept_since: Option<String>,
}

fn add_functions(environment: &mut Environment<'_>, shared: &SharedInputs) {
    let inputs = shared.clone();
    environment.add_function("warn", move |text: String| {
        inputs.lock().warn(text);
        ""
    });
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
        let List { instances, kept_since } = inputs.lock().service(name).map_err(error)?;
        let times = instances.keys().map(|it| kept_since.get(it).map(|time| format!("{time:.0}")));
        let list = Instance::list(&instances).into_iter().zip(times);
        let list = list.map(|(instance, kept_since)| RenderedInstance { instance, kept_since });
        Ok(Value::from(Serde(Vec::from_iter(list))))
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
