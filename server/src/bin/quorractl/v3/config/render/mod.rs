//! `config render`: delivers keys to a program, as a directory or through a template.
//!
//! Each round reads its [`inputs`] at one revision, and then stages, checks and installs the [`output`].
//! Watches only start a new round. [`Schedule`] decides when, and [`retention`] decides which instances of a
//! service are rendered. Neither does any I/O.

mod access;
mod delivery;
mod filters;
mod inputs;
mod output;
mod place;
mod retention;
mod saved_services;
pub(crate) mod sweeper;
mod template;

use std::io::Write;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use clap::{ArgGroup, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep_until};

use self::delivery::{Delivery, DeliveryError};
use self::inputs::{InputError, Inputs, SharedInputs};
use self::output::{Content, Output};
use self::template::{Template, TemplateError};
use super::failure;
use super::schedule::Schedule;
use super::tree::{self, BadKeys};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, repeated, verb};
use crate::v3::client::{Client, wait};
use crate::v3::hook::Hook;
use crate::v3::options::{self, duration, invalid, positive_duration, text};
use crate::v3::report::{Warnings, log};
use crate::v3::revision_reader::Trigger;
use crate::v3::session::Interrupts;
use crate::v3::{catalog, job, none};

const HOOK_TIMEOUT: Duration = Duration::from_secs(30);
const DELAY: Duration = Duration::from_millis(20);
const DELAY_MAX: Duration = Duration::from_secs(1);
/// How often `--watch` looks for an edited template, and for replaced directories to remove.
const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn command() -> Command {
    let template = "Render this Jinja template. The shipped ones are builtin:haproxy, \
                    builtin:nginx, builtin:prometheus and builtin:hosts.";
    let to = "Replace this file, or with --prefix this symbolic link to a directory [default: \
              print the result].";
    let check = "Shell command that must accept the new output, at the path $CANDIDATE, before it \
                 is installed.";
    let reload = "Shell command to run after the output has changed. If it fails, it is retried, \
                  also by the next run.";
    let mode = "Permissions of the files, such as 644 [default: those of the old output, or 600].";
    verb("config render", "Write keys to a directory, or to a file through a template.", "")
        .args([
            text("prefix", "PREFIX", "Write each key with this prefix to a file."),
            text("template", "FILE", template),
            repeated("var", "Set vars.NAME in the template. Can be repeated.")
                .value_name("NAME=VALUE")
                .conflicts_with("prefix"),
            catalog::prefix_flag().conflicts_with("prefix"),
            text("to", "PATH", to),
            text("mode", "OCTAL", mode).requires("to"),
            text("check", "COMMAND", check).requires("to"),
            text("reload", "COMMAND", reload).requires("to"),
            positive_duration("hook-timeout", "Timeout of --check and --reload [default: 30s]."),
            boolean("watch", "Render again after each change, until interrupted."),
            duration("delay", "Wait until no key has changed for this long [default: 20ms]."),
            duration("max-delay", "Wait at most this long [default: 1s, or --delay if longer]."),
            boolean("allow-empty", "Accept an empty prefix, service or result."),
        ])
        .group(ArgGroup::new("source").args(["prefix", "template"]).required(true))
        .after_help(
            "Templates can call key(NAME), key(NAME, DEFAULT), tree(PREFIX), service(NAME), \
             services() and warn(TEXT), and have the filters fromjson, tojson, fromyaml, toyaml, \
             b64decode, b64encode and shellquote. An outage, a template error or a failed check \
             leaves the last output in place. --watch follows edits of the template, and on SIGHUP \
             renders at once.",
        )
}

#[derive(Debug, thiserror::Error)]
enum RenderError {
    #[error(transparent)]
    Input(#[from] InputError),
    #[error(transparent)]
    Keys(#[from] BadKeys),
    #[error(transparent)]
    Template(#[from] TemplateError),
    #[error("the template's result is empty. To accept that, add --allow-empty")]
    Empty,
    #[error(transparent)]
    Delivery(#[from] DeliveryError),
}

enum Source {
    Prefix(String),
    Template(Box<Template>),
}

struct Renderer {
    source: Source,
    inputs: SharedInputs,
    allows_empty: bool,
    delivery: Delivery,
    warnings: Warnings,
}

pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    none(flags, "config render takes no arguments. Use --prefix or --template, and --to")?;
    let mut renderer = Renderer::new(flags, out)?;
    if flags.is_set("watch") {
        let delay = flags.duration("delay").unwrap_or(DELAY);
        let delay_max = flags.duration("max-delay").unwrap_or_else(|| delay.max(DELAY_MAX));
        renderer.load_services();
        return renderer.watch(Schedule::new(delay, delay_max), out);
    }
    match renderer.render(Duration::ZERO, out) {
        Err(RenderError::Delivery(error @ DeliveryError::Interrupted)) => Err(failure(error)),
        // Run `--reload` even if this render has failed: an earlier run may have changed the output without
        // reloading.
        rendered => {
            let reloaded = renderer.delivery.reload().map_err(failure);
            rendered.map_err(failure).and(reloaded)
        }
    }
}

impl Renderer {
    fn new(flags: &Flags<'_>, out: &mut dyn Write) -> Result<Self, Failure> {
        let allows_empty = flags.is_set("allow-empty");
        let to = flags.text("to").map(|path| options::destination(Path::new(path))).transpose()?;
        let file = |flag| Path::new(flags.text(flag)?).canonicalize().ok();
        if file("to").is_some_and(|output| Some(output) == file("template")) {
            return Err(invalid("--to would overwrite the template. Give it another path"));
        }
        let client = Client::prepare(flags, out)?;
        let inputs = SharedInputs::new(Inputs::new(client, catalog::prefix(flags)?, allows_empty));
        let source = match flags.text("template") {
            Some(name) => {
                let template = Template::load(name, options::pairs(flags, "var")?, &inputs);
                Source::Template(Box::new(template.map_err(failure)?))
            }
            None => Source::Prefix(options::prefix(flags.text("prefix").unwrap_or(""))?.into()),
        };
        let mode = flags.text("mode").map(|text| {
            let mode = u32::from_str_radix(text, 8).ok().filter(|it| (0o400..=0o777).contains(it));
            mode.ok_or_else(|| invalid("--mode must be octal, from 400 to 777, such as 640"))
        });
        let (mode, is_directory) = (mode.transpose()?, matches!(source, Source::Prefix(_)));
        let output = to.map(|path| Output::open(path, is_directory, mode));
        let timeout = flags.duration("hook-timeout").unwrap_or(HOOK_TIMEOUT);
        let hook = |name| flags.text(name).map(|script| Hook::new(script, timeout));
        let delivery = Delivery {
            output: output.transpose().map_err(failure)?,
            check: hook("check"),
            reload: hook("reload"),
            interrupts: wait(async { Interrupts::catch() })?,
            printed: None,
        };
        Ok(Self { source, inputs, allows_empty, delivery, warnings: Warnings::default() })
    }

    /// One round without its reload. Returns whether the output has changed.
    fn render(&mut self, now: Duration, out: &mut dyn Write) -> Result<bool, RenderError> {
        let content = self.evaluate(now);
        self.warnings.set(self.inputs.lock().end_round(content.is_ok()));
        let revision = self.inputs.lock().revision();
        let is_changed = self.delivery.deliver(content?, revision, out)?;
        self.save_services();
        Ok(is_changed)
    }

    fn load_services(&self) {
        let Some(path) = self.delivery.output.as_ref().map(Output::services_path) else { return };
        let loaded = self.inputs.lock().load_services(&path);
        if let Err(error) = loaded {
            log(format_args!("Warning: ignoring the instances in {path:?}: {error}"));
        }
    }

    fn save_services(&self) {
        let Some(path) = self.delivery.output.as_ref().map(Output::services_path) else { return };
        let saved = self.inputs.lock().save_services(&path);
        if let Err(error) = saved {
            log(format_args!("Warning: cannot save the instances in {path:?}: {error}"));
        }
    }

    fn evaluate(&self, now: Duration) -> Result<Content, RenderError> {
        self.inputs.lock().begin_round(now)?;
        match &self.source {
            Source::Prefix(prefix) => {
                let pairs = self.inputs.lock().tree(prefix)?;
                Ok(Content::Directory(tree::from_keys(prefix, &pairs)?))
            }
            Source::Template(template) => {
                let text = template.render()?;
                let allows_empty = self.allows_empty || self.inputs.lock().has_displaced_service();
                match text.trim().is_empty() && !allows_empty {
                    true => Err(RenderError::Empty),
                    false => Ok(Content::File(text)),
                }
            }
        }
    }

    /// Returns whether the template has changed.
    fn follow_template(&mut self, at_once: bool) -> bool {
        match &mut self.source {
            Source::Template(template) => template.follow(at_once),
            Source::Prefix(_) => false,
        }
    }

    fn watch(&mut self, mut schedule: Schedule, out: &mut dyn Write) -> Outcome {
        let (start, mut triggers) = (Instant::now(), self.inputs.lock().triggers());
        let (mut render_errors, mut reload_errors) = (Warnings::default(), Warnings::default());
        let mut hangups = wait(async { signal(SignalKind::hangup()) })?;
        // As a container's first process, quorractl must reap the daemons that `--reload` starts. The reaper
        // is never polled while `--check` or `--reload` runs, so it cannot take their exit status.
        let mut reaper = pin!(job::reap_orphans(&[]));
        let mut file_check = start;
        loop {
            if file_check <= Instant::now() {
                self.delivery.output.iter_mut().for_each(Output::sweep);
                if self.follow_template(false) {
                    schedule.render_now();
                }
                file_check = Instant::now() + FILE_CHECK_INTERVAL;
            }
            if schedule.is_render_due(start.elapsed()) {
                let rendered = match self.render(start.elapsed(), out) {
                    Err(RenderError::Delivery(DeliveryError::Interrupted)) => return Ok(()),
                    Err(RenderError::Delivery(DeliveryError::Stdout(it))) => return Err(it.into()),
                    rendered => rendered,
                };
                let inputs = self.inputs.lock();
                schedule.rendered(start.elapsed(), rendered.is_ok(), inputs.removals_resume());
                triggers = inputs.triggers();
                schedule.owe_reload(self.delivery.owes_reload(), matches!(rendered, Ok(true)));
                render_errors
                    .set(rendered.err().map(|it| format!("keeping the last output: {it}")));
            }
            if schedule.is_reload_due(start.elapsed()) {
                let reloaded = self.delivery.reload();
                schedule.reloaded(start.elapsed(), reloaded.is_ok());
                reload_errors.set(reloaded.err().map(|error| error.to_string()));
            }
            let is_stopped = wait(async {
                tokio::select! {
                    biased;
                    () = self.delivery.interrupts.next() => return true,
                    never = &mut reaper => match never {},
                    _ = hangups.recv() => {
                        self.follow_template(true);
                        schedule.render_now();
                    }
                    trigger = triggers.next() => match trigger {
                        Trigger::Changed => schedule.changed(start.elapsed()),
                        Trigger::Interrupted => {
                            self.inputs.lock().note_interruption();
                            schedule.interrupted(start.elapsed());
                        }
                    },
                    () = sleep_until(file_check.min(start + schedule.next())) => {}
                }
                false
            });
            if is_stopped {
                return Ok(());
            }
        }
    }
}
