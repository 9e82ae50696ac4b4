//! `undo --from-backup`: the old values come from a backup instead of the cluster's history.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use quorra_core::backup::Goal;
use quorra_core::identity::ClusterId;
use quorra_core::store::v3::Record;
use quorra_core::time::WallTime;
use serde_json::{Value, json};

use super::{ERROR, Plan, Plans, Source, decoded, encoded, list, plan};
use crate::failure::Failure;
use crate::flags::Flags;
use crate::restore_point::{self, show};
use crate::v3::prefix_end;

/// Keys that are read from the cluster at a time.
const PAGE_KEYS: usize = 200;

/// The revision that the flags select in the backup, and a plan for each key that differs now.
pub(super) fn plans(
    source: &mut Source,
    key: &[u8],
    present: i64,
    flags: &Flags<'_>,
) -> Result<(i64, Plans), Failure> {
    let wanted =
        restore_point::wanted(flags.text("from-backup").unwrap_or_default(), goal(flags)?, flags)?;
    let mut from = if key.is_empty() { vec![0] } else { key.to_vec() };
    let response =
        source.call("kv/range", &json!({ "key": encoded(&from), "count_only": true }))?;
    let ours = response["header"]["cluster_id"].as_str().and_then(|id| id.parse().ok());
    let ours = ClusterId(ours.unwrap_or_default());
    let point = wanted.load_with(&restore_point::access(flags)?, Some(ours));
    show("");
    // The error may suggest `--at-revision`, a flag of `restore`. In `undo`, that flag is `--rev`.
    let point = point.map_err(|reason| {
        Failure::new(ERROR, format!("Error: {}", reason.replace("--at-revision", "--rev")))
    })?;
    let (theirs, last) = (point.state.membership().cluster, point.revision);
    if !point.is_exact && (theirs, last) != (ours, present) {
        let text = format!(
            "Error: the backup does not cover that time, so nothing was changed. Wait for the next \
             upload, or leave out --from-backup. To use its last point before that time, give \
             --rev {last}"
        );
        return Err(Failure::new(ERROR, text));
    }
    if theirs != ours && theirs.0 != 0 {
        eprintln!("Warning: the backup is of another cluster, with the ID {theirs}.");
    }
    point.warnings.iter().for_each(|warning| eprintln!("Warning: {warning}."));
    let is_prefix = flags.is_set("prefix");
    let is_wanted =
        |it: &&Record| if is_prefix { it.key().starts_with(key) } else { it.key() == key };
    let records = point.state.v3().records_at(point.revision).filter(is_wanted);
    let mut old = BTreeMap::from_iter(records.map(|record| (record.key(), record)));
    let mut plans = Plans::new();
    loop {
        let mut asked =
            json!({ "key": encoded(&from), "revision": present.to_string(), "limit": PAGE_KEYS });
        if is_prefix {
            asked["range_end"] = encoded(&prefix_end(key)).into();
        }
        let page = source.call("kv/range", &asked)?;
        for now in list(&page["kvs"]) {
            let key = decoded(&now["key"]);
            let then = old.remove(&key[..]).map_or(Value::Null, as_json);
            from = [&key[..], &[0]].concat();
            plans.push((key.clone(), plan(key, is_prefix, now, &then)));
            plans.pop_if(|(_, plan)| *plan == Plan::Nothing);
        }
        if page["more"] != true {
            break;
        }
    }
    let deleted = old.into_iter().map(|(key, then)| {
        (key.to_vec(), plan(key.to_vec(), is_prefix, &Value::Null, &as_json(then)))
    });
    plans.extend(deleted);
    plans.sort_by(|(one, _), (other, _)| one.cmp(other));
    Ok((point.revision, plans))
}

fn goal(flags: &Flags<'_>) -> Result<Goal, Failure> {
    let now = WallTime(0) + SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    match (flags.given_number("rev"), flags.duration("ago"), flags.text("to-time")) {
        (Some(revision), ..) => Ok(Goal::Revision(revision)),
        (_, Some(ago), _) => Ok(Goal::Time(now - ago)),
        (.., Some(text)) => restore_point::time("to-time", text).map(Goal::Time),
        _ => Err(Failure::usage("--from-backup needs --rev, --ago or --to-time")),
    }
}

/// A key of the backup in the gateway's JSON format. Its revision is -1, which matches no live key, because
/// the backup may be another cluster's.
fn as_json(record: &Record) -> Value {
    let value = (!record.value().is_empty()).then(|| encoded(record.value()));
    let lease = (record.lease() != 0).then(|| record.lease().to_string());
    json!({ "mod_revision": "-1", "value": value, "lease": lease })
}
