//! `top`: a live view of the members' metrics, and of the busiest prefixes, clients or keys.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::time::Duration;

use clap::Command;
use serde_json::{Value, json};

use super::source::{NO_TOKEN, Source, decoded, list, number, text};
use super::survey::{ANSWER_TIME, Answers, Survey, at_once};
use super::{WARNING, wants_json};
use crate::failure::{Failure, Outcome};
use crate::flags::{Flags, boolean, count, time_in, valued, verb};
use crate::go;

const ROWS: usize = 15;
/// Enough to fetch every row that a member tracks.
const ROWS_ASKED: usize = 256;
const SCAN_TIME: Duration = Duration::from_secs(300);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// A column's title, and its field in a row.
type Column = (&'static str, &'static str);

const OF_MEMBER: [&str; 9] =
    ["MEMBER", "ROLE", "LAG", "FSYNC ms", "QUOTA %", "MEMORY %", "CLIENTS", "WATCHERS", "VERSION"];
const OF_SIZE: &[Column] = &[("KEYS", "keys"), ("BYTES", "bytes")];
const OF_LOAD: &[Column] = &[
    ("WRITES/s", "writes"),
    ("READS/s", "reads"),
    ("MARGIN/s", "error"),
    ("BYTES/s", "bytes"),
    ("WATCHERS", "watchers"),
    ("DENIED/s", "denied"),
];

/// A column that is shown only with `--by client`.
const COST: Column = ("COST/s", "cost");

const ABOUT: &str = "\
Each member counts the requests that it receives, and top adds them up. The latencies above the \
tables are those of the slowest member, and a dash means that nothing was measured. MARGIN/s is the margin of \
error of WRITES/s + READS/s. LAG is the replication lag in entries, and FSYNC is the p99 of the WAL \
fsync latency. --by size scans all v3 keys once, and is exact. If authentication is enabled, top \
needs the root role. A client is its user, else the common name of its certificate, else its IP \
address. COST/s is its requests as a limit counts them.";

/// Declares the subcommand.
pub(super) fn command() -> Command {
    let by = "Rank requests by prefix, client or key, or rank prefixes by size [default: prefix].";
    let depth = "Number of path segments in a prefix, at most 32: /a/b/ has 2 [default: 2].";
    let seconds = "Time to count requests for each update, in seconds, from 1 to 60 [default: 1].";
    let once = "Print one report and exit. This is the default if the output is not a terminal.";
    verb("top", "Show the members, and the busiest prefixes, clients or keys.", "")
        .arg(valued("by", by).value_name("prefix|client|key|size"))
        .arg(count("depth", depth).value_name("SEGMENTS"))
        .arg(time_in(Duration::from_secs(1), "seconds", seconds).value_name("SECONDS"))
        .arg(boolean("once", once))
        .after_help(ABOUT)
}

/// Runs the subcommand.
pub(super) fn run(flags: &Flags<'_>, out: &mut dyn Write) -> Outcome {
    let by = flags.text("by").unwrap_or("prefix");
    if !["prefix", "client", "key", "size"].contains(&by) {
        return Err(Failure::usage("--by must be prefix, client, key or size"));
    }
    let (is_json, mut source) = (wants_json(flags)?, Source::open(flags, out)?);
    let is_once = flags.is_set("once") || by == "size" || !std::io::stdout().is_terminal();
    let seconds = flags.number("seconds").clamp(1, 60).unsigned_abs();
    let asked = json!({ "by": by, "depth": flags.number("depth"), "seconds": seconds, "limit": ROWS_ASKED });
    let request = Request { by, seconds, asked: &asked, is_json, is_once };
    let is_complete = report(&mut source, request, out)?;
    if is_once {
        return if is_complete {
            Ok(())
        } else {
            Err(Failure { code: WARNING, message: String::new() })
        };
    }
    // After the first report, keep retrying through outages.
    loop {
        out.flush()?;
        match report(&mut source, request, out) {
            Ok(_) => continue,
            Err(failure) if is_json => eprint!("{}", failure.message),
            Err(failure) => write!(out, "{CLEAR_SCREEN}{}", failure.message)?,
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// What each report shows, and how.
#[derive(Clone, Copy)]
struct Request<'a> {
    by: &'a str,
    seconds: u64,
    asked: &'a Value,
    is_json: bool,
    is_once: bool,
}

/// Measures and prints one report. Returns whether all members are counted in it.
fn report(source: &mut Source, request: Request<'_>, out: &mut dyn Write) -> Result<bool, Failure> {
    let Request { by, seconds, asked, is_json, is_once } = request;
    let mut survey = Survey::of(source)?;
    let before = if is_json { Throttled::new() } else { throttled(source, &mut survey) };
    let measured = if by == "size" {
        // Select a responsive endpoint with a quick request before starting the long scan.
        source.call_within("quorra/overview", &json!({}), ANSWER_TIME)?;
        source.call_within("quorra/top", asked, SCAN_TIME).map(|top| (top, Vec::new()))
    } else {
        let answers = survey.ask("quorra/top", asked, Duration::from_secs(seconds) + ANSWER_TIME);
        answers.map(|answers| {
            // Use all responding members from now on, so that `top` survives the failure of the given
            // endpoint.
            *source = source.at(answers.endpoints.clone());
            (sum(&answers), answers.silent)
        })
    };
    let (top, silent) = match measured {
        Err(failure) if failure.message.contains(NO_TOKEN) => {
            return members_alone(source, &survey.overview, is_json, out).map(|()| false);
        }
        measured => measured?,
    };
    let after = if before.is_empty() { Throttled::new() } else { throttled(source, &mut survey) };
    let mut overview = survey.overview;
    for member in overview["members"].as_array_mut().into_iter().flatten() {
        if silent.iter().any(|(name, _)| member["name"] == *name) {
            member["role"] = "silent".into();
            // Hide an unreachable member's replication lag if it is zero: the other members may not have
            // noticed the failure yet.
            let has_no_lag = member["behind"] == 0;
            if let Some(fields) = member.as_object_mut().filter(|_| has_no_lag) {
                fields.remove("behind");
            }
        }
    }
    if is_json {
        overview["top"] = top;
        writeln!(out, "{overview}")?;
    } else {
        let rates = rates(source, by != "size")?;
        if !is_once {
            write!(out, "{CLEAR_SCREEN}")?;
        }
        write!(out, "{}\n{}", screen(&overview, &rates), table(&top, by))?;
        write!(out, "{}", throttling(&before, &after))?;
        for (name, reason) in &silent {
            writeln!(
                out,
                "{}",
                go::visible(&format!("Requests to {name} are not counted: {reason}"))
            )?;
        }
    }
    Ok(silent.is_empty())
}

/// Fetches the last second of the metric time series (request rates, latencies and so on): from every member
/// if `has_all_members`, and otherwise from the first that responds.
fn rates(source: &mut Source, has_all_members: bool) -> Result<Vec<Value>, Failure> {
    let ask = |source: &mut Source| {
        source.call_within("quorra/series", &json!({ "ago": 1 }), ANSWER_TIME)
    };
    if !has_all_members {
        return Ok(vec![ask(source)?]);
    }
    let each = at_once(source.endpoints(), |it| ask(&mut source.at(vec![it.clone()])));
    Ok(each.into_iter().flatten().collect())
}

/// How many requests each client rate limit (`quorractl limit set`) has delayed and refused so far, by member
/// name and client identity.
type Throttled = BTreeMap<(String, String), [i64; 2]>;

/// Fetches every member's rate limit counters. Returns an empty map instead of an error if that fails:
/// listing the limits needs a leader, and the rest of the report must work without one.
fn throttled(source: &Source, survey: &mut Survey) -> Throttled {
    let (method, request) = ("quorra/limit/list", json!({}));
    let has_limits = !survey.overview["leader"].is_null() && {
        let listed =
            source.at(vec![survey.endpoint.clone()]).call_within(method, &request, ANSWER_TIME);
        listed.is_ok_and(|it| !list(&it["limits"]).is_empty())
    };
    let answers = has_limits.then(|| survey.ask(method, &request, ANSWER_TIME).ok()).flatten();
    let mut all = Throttled::new();
    for (member, response) in answers.unwrap_or_default().told {
        for limit in list(&response["limits"]) {
            let counts = ["delayed", "refused"].map(|field| number(&limit[field]));
            all.insert((member.clone(), text(&limit["identity"]).into()), counts);
        }
    }
    all
}

/// A line for each limit and member whose counts have grown.
fn throttling(before: &Throttled, after: &Throttled) -> String {
    let lines = after.iter().filter_map(|(key, now)| {
        let then = before.get(key)?;
        let [delayed, refused] = [0, 1].map(|part| (now[part] - then[part]).max(0));
        let (member, identity) = (go::visible(&key.0), go::quote(key.1.as_bytes()));
        (delayed + refused > 0).then(|| {
            format!("The limit of {identity} is slowing requests to {member}: {delayed} delayed, {refused} refused.\n")
        })
    });
    lines.take(ROWS).collect()
}

/// Prints the members without the table of requests, which needs an auth token.
fn members_alone(
    source: &mut Source,
    overview: &Value,
    is_json: bool,
    out: &mut dyn Write,
) -> Outcome {
    if is_json {
        writeln!(out, "{overview}")?;
    } else {
        let rates = rates(source, false)?;
        writeln!(out, "{}", screen(overview, &rates))?;
    }
    Err(Failure::new(WARNING, format!("Requests are not counted: {NO_TOKEN}")))
}

fn figure(value: &Value) -> f64 {
    value.as_f64().unwrap_or(0.0)
}

/// Adds up the members' rows. A member that does not list a name may have missed requests for it, so that
/// member's error bound is added to the name's margin of error.
fn sum(answers: &Answers) -> Value {
    let tops = || answers.told.iter().map(|(_, top)| top);
    let [total, error] =
        ["total", "error"].map(|field| tops().map(|top| figure(&top[field])).sum::<f64>());
    let mut sums = BTreeMap::new();
    for top in tops() {
        for row in list(&top["rows"]) {
            let name = text(&row["name"]);
            let sum = sums.entry(name).or_insert_with(|| json!({ "name": name, "error": error }));
            sum["error"] = (figure(&sum["error"]) - figure(&top["error"])).max(0.0).into();
            for (_, field) in OF_LOAD.iter().chain(row.get(COST.1).map(|_| &COST)) {
                sum[field] = (figure(&sum[field]) + figure(&row[field])).into();
            }
            let operations =
                figure(&sum["writes"]) + figure(&sum["reads"]) + figure(&sum["denied"]);
            sum["share"] = if total > 0.0 { operations / total } else { 0.0 }.into();
        }
    }
    let mut rows: Vec<_> = sums.into_values().collect();
    rows.sort_by(|one, other| {
        let by = |field: &str| figure(&other[field]).total_cmp(&figure(&one[field]));
        by("cost").then_with(|| by("share")).then_with(|| by("watchers"))
    });
    json!({ "total": total, "error": error, "rows": rows })
}

fn table(top: &Value, by: &str) -> String {
    let (columns, named) = if by == "size" { (OF_SIZE, "prefix") } else { (OF_LOAD, by) };
    let columns = Vec::from_iter(columns.iter().chain((by == "client").then_some(&COST)));
    let mut table = String::new();
    table.extend(columns.iter().map(|(title, _)| format!("{title:>10} ")));
    table += &format!("{:>7}  {}\n", "SHARE", named.to_uppercase());
    for row in list(&top["rows"]).iter().take(ROWS) {
        table.extend(columns.iter().map(|(_, field)| format!("{:>10.0} ", figure(&row[field]))));
        let name = go::quote(&decoded(&row["name"]));
        table += &format!("{:>5.1} %  {name}\n", figure(&row["share"]) * 100.0);
    }
    table
}

/// A latency in milliseconds. Members report zero if they have measured nothing.
fn latency(milliseconds: f64) -> String {
    match milliseconds {
        0.05.. => format!("{milliseconds:.1}"),
        _ if milliseconds > 0.0 => "<0.1".into(),
        _ => "-".into(),
    }
}

/// Formats the latest value of the first six metric time series, one per line. Reads and watch events are
/// summed over the members. The other series are latencies, or count what every member replicates, so they
/// show the highest value of any member.
fn totals(overview: &Value, rates: &[Value]) -> String {
    let (members, mut lines) = (list(&overview["members"]), String::new());
    let Some(first) = rates.first() else { return lines };
    if rates.len() < members.len() {
        let counted = members.iter().filter(|it| rates.iter().any(|of| of["member"] == it["id"]));
        let names = Vec::from_iter(counted.map(|it| go::visible(text(&it["name"]))));
        lines += &format!("Measured on {}:\n", names.join(", "));
    }
    for (position, series) in list(&first["series"]).iter().enumerate().take(6) {
        let last =
            |it: &Value| list(&it["series"][position]["lines"][0]["values"]).last()?.as_f64();
        let (values, unit) = (rates.iter().filter_map(last), text(&series["unit"]));
        let total = match unit {
            "reads/s" | "events/s" => values.reduce(|sum, it| sum + it),
            _ => values.reduce(f64::max),
        };
        let Some(total) = total else { continue };
        let digits = series["digits"].as_u64().unwrap_or(0) as usize;
        let total = if unit == "ms" { latency(total) } else { format!("{total:.digits$}") };
        lines += &format!("{:<32} {total:>10} {unit}\n", go::visible(text(&series["name"])));
    }
    lines
}

fn screen(overview: &Value, rates: &[Value]) -> String {
    let text = |value: &Value| go::visible(value.as_str().unwrap_or("-"));
    let figure = |value: &Value, digits: usize| match value.as_f64() {
        Some(figure) => format!("{figure:.digits$}"),
        None => "-".to_owned(),
    };
    let mut screen = format!("{}\n{}\n\n", text(&overview["verdict"]), text(&overview["then"]));
    screen += &totals(overview, rates);
    let row = |[name, role, lag, fsync, quota, memory, clients, watchers, version]: [String; 9]| {
        format!(
            "{name:<16} {role:<11} {lag:>7} {fsync:>8} {quota:>7} {memory:>8} {clients:>7} \
             {watchers:>8}  {version}\n"
        )
    };
    screen += "\n";
    screen += &row(OF_MEMBER.map(String::from));
    for member in overview["members"].as_array().into_iter().flatten() {
        let memory = member["memory"].as_f64().zip(member["memory_limit"].as_f64());
        screen += &row([
            text(&member["name"]),
            role_name(&text(&member["role"])).to_owned(),
            figure(&member["behind"], 0),
            latency(member["sync"].as_f64().unwrap_or(0.0)),
            figure(&member["disk"], 1),
            figure(&memory.map(|(used, limit)| used * 100.0 / limit).into(), 1),
            figure(&member["clients"], 0),
            figure(&member["watchers"], 0),
            text(&member["version"]),
        ]);
    }
    screen
}

/// The standard term for a role of the API. One that is newer than this binary is shown as it is.
fn role_name(role: &str) -> &str {
    match role {
        "leads" => "leader",
        "follows" => "follower",
        "learns" => "learner",
        "asks" => "candidate",
        "silent" => "unreachable",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_added_up_with_what_each_may_have_missed() {
        let one = json!({ "total": 40, "error": 2, "rows": [{ "name": "YQ==", "reads": 30 }] });
        let other = json!({ "total": 60, "rows": [
            { "name": "Gw==", "writes": 40, "error": 1 }, { "name": "YQ==", "writes": 20 },
        ]});
        let told = vec![("one".into(), one), ("other".into(), other)];
        let table = table(&sum(&Answers { told, ..Answers::default() }), "key");
        let rows: Vec<_> = table.lines().skip(1).flat_map(str::split_whitespace).collect();
        assert_eq!(rows.join(" "), r#"20 30 0 0 0 0 50.0 % "a" 40 0 3 0 0 0 40.0 % "\x1b""#);
    }

    #[test]
    fn what_is_not_known_is_a_dash() {
        let overview = json!({ "verdict": "v", "then": "t", "members": [
            { "name": "infra0", "role": "leads", "behind": 0, "sync": 1.25, "clients": 3, "watchers": 9, "version": "1.0",
              "memory": 50, "memory_limit": 200 },
            { "name": "infra1", "role": "silent", "sync": 0 },
        ]});
        let rates = json!({ "series": [{ "name": "Writes", "unit": "writes/s", "digits": 0,
            "lines": [{ "values": [1.0, 1240.4] }] }] });
        let screen = screen(&overview, &[rates.clone(), rates]);
        let lines = screen.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" "));
        let lines = Vec::from_iter(lines);
        assert_eq!(lines[3], "Writes 1240 writes/s");
        assert_eq!(
            lines[6..],
            ["infra0 leader 0 1.2 - 25.0 3 9 1.0", "infra1 unreachable - - - - - - -"]
        );
    }

    #[test]
    fn the_totals_cover_all_members_or_name_those_that_they_cover() {
        let overview =
            json!({ "members": [{ "id": "a", "name": "one" }, { "id": "b", "name": "two" }] });
        let rates = [("a", 0.0, 5.0), ("b", 6.5, 7.0)].map(|(member, latency, reads)| {
            json!({ "member": member, "series": [
                { "name": "Latency", "unit": "ms", "lines": [{ "values": [latency] }] },
                { "name": "Reads", "unit": "reads/s", "lines": [{ "values": [reads] }] },
            ]})
        });
        let words = |rates| Vec::from_iter(totals(&overview, rates).split_whitespace()).join(" ");
        assert_eq!(words(&rates[..]), "Latency 6.5 ms Reads 12 reads/s");
        assert_eq!(words(&rates[..1]), "Measured on one: Latency - ms Reads 5 reads/s");
    }
}
