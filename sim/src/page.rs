//! `--timeline FILE.html`: one self-contained page that shows a run, and where a rule was broken.
//!
//! Each member has a lane with its terms, its faults, and the calls that the failure message mentions. The
//! page has no script and loads nothing.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::describe::Time;
use crate::runner::Report;
use crate::story::{Call, Kind, Role, Story};

const WIDTH: f64 = 1_160.0;
/// Room for the names of the lanes.
const LEFT: f64 = 70.0;
const RIGHT: f64 = 20.0;
const ROW: f64 = 22.0;
/// About the width of a letter in a label.
const LETTER: f64 = 6.4;
/// The most events that are listed below the charts.
const EVENTS_MAX: usize = 200;

const STYLE: &str = "
body { font: 15px/1.45 system-ui, sans-serif; margin: 24px auto; max-width: 1160px; color: #1c2128 }
h1 { font-size: 21px; margin: 0 0 8px } h2 { font-size: 16px; margin: 22px 0 6px }
.verdict { border-left: 4px solid #c4222f; background: #fdf0f0; padding: 8px 14px }
.verdict p { margin: 4px 0 } code, td { font: 13px/1.4 ui-monospace, monospace }
svg { width: 100%; font: 12px system-ui, sans-serif }
.grid { stroke: #e2e5e9 } .leader { fill: #f4c45a } .follower { fill: #d5e5f6 } .down { fill: #c9ccd1 }
.band { stroke: #fff } .call { fill: #6f42c1 } .fault { fill: #b3530b } .broken { fill: #c4222f }
line.broken { stroke: #c4222f; stroke-width: 2 } .cut { fill: #f9d9c0 }
table { border-collapse: collapse } td { padding: 0 14px 0 0; vertical-align: top }
td:first-child { white-space: nowrap; text-align: right; color: #59636e }
tr.call { color: #6f42c1; background: #f3eefc } tr.fault { color: #b3530b } tr.broken { color: #c4222f }
";

/// The HTML timeline of a recorded run. `replay` is the command that repeats the run.
#[must_use]
pub fn render(report: &Report, replay: &str) -> String {
    let Some(story) = &report.story else { return String::new() };
    let (end, verdict) = (report.ended, report.verdict.as_ref().err().map(|it| it.parts()));
    let calls = story.mentioned(verdict.map_or("", |(_, observed)| observed));
    let mut body = match verdict {
        None => format!("<h1>Seed {}: no rule was broken</h1>", report.seed),
        Some((rule, observed)) => {
            let calls = calls.iter().map(|(number, call)| call.summary(*number, end));
            let calls: String =
                calls.map(|it| format!("<p><code>{}</code></p>", escape(&it))).collect();
            let (rule, observed) = (escape(rule.unwrap_or_default()), escape(observed));
            format!("<h1>Broken rule: {rule}</h1><div class=verdict><p>{observed}</p>{calls}</div>")
        }
    };
    body += &format!("<p>Replay: <code>{}</code></p>", escape(replay));
    let chart = |window| Chart::new(window).draw(story, &calls, verdict.map(|_| end));
    body += &format!("<h2>The run</h2>{}", chart(0..=end + end / 12 + 1));
    let first = calls
        .values()
        .map(|call| call.started)
        .min()
        .unwrap_or_else(|| end.saturating_sub(200_000_000));
    let margin = (end.saturating_sub(first) / 4).max(1_000_000);
    if verdict.is_some() && first > end / 2 {
        let window = first.saturating_sub(2 * margin)..=end + margin;
        body += &format!("<h2>Close-up</h2>{}", chart(window));
    }
    body += &events(story, &calls, end, verdict.is_some());
    let title = format!("<title>Simulation of seed {}</title>", report.seed);
    format!(
        "<!doctype html><html lang=en><meta charset=utf-8>{title}<style>{STYLE}</style>{body}\n"
    )
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

/// The last events up to `end`. If there are too many, the calls that are not in `calls` are left out first.
fn events(story: &Story, calls: &BTreeMap<usize, &Call>, end: u64, is_broken: bool) -> String {
    let mut moments: Vec<_> = story.moments.iter().filter(|moment| moment.time <= end).collect();
    let class = |kind| match kind {
        Kind::Call(number) if calls.contains_key(&number) => "call",
        Kind::Call(_) => "other",
        Kind::Fault(_) | Kind::Network => "fault",
        Kind::Member(_) | Kind::Phase => "member",
    };
    let is_long = moments.len() > EVENTS_MAX;
    moments.retain(|moment| !is_long || class(moment.kind) != "other");
    let row = |class, time, text: &str| {
        format!("<tr class={class}><td>{}<td>{}", Time(time), escape(text))
    };
    let last = &moments[moments.len().saturating_sub(EVENTS_MAX)..];
    let mut rows: String = last.iter().map(|it| row(class(it.kind), it.time, &it.text)).collect();
    if is_broken {
        rows += &row("broken", end, "the rule is broken");
    }
    let heading = if is_long { "The last events, without other calls" } else { "Events" };
    format!("<h2>{heading}</h2><table>{rows}</table>")
}

/// An SVG picture that grows downwards, row by row.
struct Chart {
    window: RangeInclusive<u64>,
    shapes: String,
    y: f64,
}

impl Chart {
    fn new(window: RangeInclusive<u64>) -> Self {
        Self { window, shapes: String::new(), y: 2.0 * ROW }
    }

    fn x(&self, time: u64) -> f64 {
        let (start, end) = (*self.window.start(), *self.window.end());
        let part = (time.clamp(start, end) - start) as f64 / (end - start) as f64;
        LEFT + part * (WIDTH - LEFT - RIGHT)
    }

    fn draw(
        mut self,
        story: &Story,
        calls: &BTreeMap<usize, &Call>,
        broken: Option<u64>,
    ) -> String {
        let end = broken.unwrap_or_else(|| *self.window.end());
        self.network(story, end);
        for (seat, roles) in &story.roles {
            self.label(0.0, "", &format!("m{seat}"));
            self.roles(roles, end);
            let faults = story.moments.iter().filter(|it| it.kind == Kind::Fault(*seat));
            let faults = faults.filter(|it| it.time <= end && self.window.contains(&it.time));
            self.faults(faults.map(|it| (it.time, it.text.as_str())).collect());
            for (number, call) in calls.iter().filter(|(_, call)| call.seat == *seat) {
                self.call(*number, call, end);
            }
            self.y += ROW / 2.0;
        }
        let (axis, height) = (self.axis(), self.y);
        let line = broken.map_or(String::new(), |time| {
            let x = self.x(time);
            format!(
                "<line class=broken x1={x:.1} x2={x:.1} y1=20 y2={height} />\
                 <text class=broken x={:.1} y=34 text-anchor=end>rule broken</text>",
                x - 4.0
            )
        });
        format!("<svg viewBox='0 0 {WIDTH} {height}' role=img>{axis}{}{line}</svg>", self.shapes)
    }

    /// Grid lines at round times.
    fn axis(&self) -> String {
        let (start, end) = (*self.window.start(), *self.window.end());
        let steps = (3..13).flat_map(|power| [1, 2, 5].map(|factor| factor * 10_u64.pow(power)));
        let step = steps.into_iter().find(|step| (end - start) / step <= 10).unwrap_or(u64::MAX);
        let tick = |time: u64| {
            let (x, seconds) = (self.x(time), time as f64 / 1e9);
            format!(
                "<line class=grid x1={x:.1} x2={x:.1} y1=20 y2={} />\
                 <text x={x:.1} y=14 text-anchor=middle>{seconds} s</text>",
                self.y
            )
        };
        (start.div_ceil(step)..=end / step).map(|count| tick(count * step)).collect()
    }

    fn network(&mut self, story: &Story, end: u64) {
        let changes = story.moments.iter().filter(|it| it.kind == Kind::Network && it.time <= end);
        let changes: Vec<_> = changes.collect();
        let ends = changes.iter().skip(1).map(|change| change.time).chain([end]);
        for (change, until) in changes.iter().zip(ends) {
            if let Some((_, links)) = change.text.split_once(", ") {
                self.band("cut", change.time, until, &[links, "cut"]);
            }
        }
        if !changes.is_empty() {
            self.label(0.0, "", "network");
            self.y += 1.5 * ROW;
        }
    }

    fn roles(&mut self, roles: &[(u64, Role)], end: u64) {
        let ends = roles.iter().skip(1).map(|(time, _)| *time).chain([end]);
        for (&(from, role), until) in roles.iter().zip(ends) {
            let (class, term) = match role {
                Role::Down => ("down", String::new()),
                Role::Follower { term } => ("follower", format!(", term {term}")),
                Role::Leader { term } => ("leader", format!(", term {term}")),
            };
            let names = [&format!("{class}{term}"), term.trim_start_matches(", ")];
            self.band(class, from, until.min(end), &names);
        }
        self.y += ROW;
    }

    /// A box with the first of the names that fits.
    fn band(&mut self, class: &str, from: u64, until: u64, names: &[&str]) {
        let (x, width) = (self.x(from), self.x(until) - self.x(from));
        if width > 0.0 {
            self.shapes += &format!(
                "<rect class='band {class}' x={x:.1} y={} width={width:.1} height={ROW}>\
                 <title>{}</title></rect>",
                self.y,
                escape(names[0])
            );
            let fitting = names.iter().find(|name| name.len() as f64 * LETTER + 8.0 < width);
            self.label(x + 4.0, "", fitting.copied().unwrap_or_default());
        }
    }

    /// Markers in one row. The last ones get a label where there is room, and all a tooltip.
    fn faults(&mut self, faults: Vec<(u64, &str)>) {
        let mut free_until = WIDTH;
        for (time, text) in faults.iter().rev() {
            let (x, y) = (self.x(*time), self.y + 2.0);
            let tip = escape(text);
            self.shapes +=
                &format!("<path class=fault d='M{x:.1} {y}l6 11h-12z'><title>{tip}</title></path>");
            if x + 9.0 + text.len() as f64 * LETTER < free_until {
                self.label(x + 9.0, "fault", text);
            }
            free_until = x - 6.0;
        }
        self.y += if faults.is_empty() { 0.0 } else { ROW };
    }

    fn call(&mut self, number: usize, call: &Call, end: u64) {
        let (until, response) =
            call.response(end).map_or((end, "no response"), |(time, text)| (*time, text));
        let (x, right) = (self.x(call.started), self.x(until));
        let (y, width) = (self.y + 6.0, (right - x).max(3.0));
        self.shapes += &format!("<rect class=call x={x:.1} y={y} width={width:.1} height=10 />");
        self.y += ROW * 0.7;
        let text = format!("call {number}: {} -> {response}", call.request);
        let room = WIDTH - RIGHT - text.len() as f64 * LETTER;
        self.label(x.min(room).max(LEFT), "call", &text);
        self.y += ROW;
    }

    fn label(&mut self, x: f64, class: &str, text: &str) {
        let y = self.y + 15.0;
        self.shapes += &format!("<text class='{class}' x={x:.1} y={y}>{}</text>", escape(text));
    }
}
