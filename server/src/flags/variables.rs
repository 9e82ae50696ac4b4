//! `ETCD_*` variables, and what happens to an invalid setting that etcd 3.7 would not read.

use std::collections::BTreeMap;

use super::table::{self, Flag};
use super::{Given, UsageError};

/// Adds the variables to the flags. A setting that is given both ways is refused, as in etcd.
pub(super) fn add(
    given: &mut Given,
    environment: Vec<(String, String)>,
    warnings: &mut Vec<String>,
) -> Result<(), UsageError> {
    let flags: BTreeMap<String, Flag> = table::all().map(|flag| (flag.variable(), flag)).collect();
    for (variable, mut value) in environment {
        let Some(flag) = flags.get(&variable) else {
            // Unlike etcd, omit the value: it may be a password.
            warnings.push(format!("unrecognized environment variable {variable}"));
            continue;
        };
        // This flag also accepts `yes` and `on`. Ignoring them as invalid would drop a protection against
        // data loss.
        if flag.name == "bootstrap-requires-all-members" && !given.contains_key(flag.name) {
            value = super::file::boolean(value.trim()).map_or(value, |it| it.to_string());
        }
        let problem = flag.check_outside_command_line(&value).err();
        let mut problem =
            problem.map(|reason| format!("invalid value {value:?} for {variable}: {reason}"));
        if let Some(problem) = problem.take_if(|_| flag.tolerates_invalid_value()) {
            let replacement = tolerate(*flag, &problem, warnings);
            match replacement.filter(|_| !given.contains_key(flag.name)) {
                Some(replacement) => value = replacement,
                None => continue,
            }
        }
        if given.contains_key(flag.name) {
            let message = format!(
                "conflicting environment variable \"{variable}\" is shadowed by corresponding \
                 command-line flag (either unset environment variable or disable flag)\n"
            );
            return Err(UsageError { code: 1, message });
        }
        if let Some(problem) = problem {
            return Err(UsageError::verifying(&problem));
        }
        given.insert(flag.name, value);
    }
    Ok(())
}

/// Warns of an invalid variable or config key, and returns the value to use instead, or `None` for the
/// default.
///
/// `enable-v2` becomes false, because its default would open an API that etcd 3.7 keeps closed.
pub(super) fn tolerate(flag: Flag, problem: &str, warnings: &mut Vec<String>) -> Option<String> {
    let is_v2 = flag.name == "enable-v2";
    let consequence = match is_v2 {
        true => "The v2 API stays disabled unless it is enabled with a valid value",
        false => "It is ignored, as in etcd 3.7",
    };
    warnings.push(format!("{problem}. {consequence}."));
    is_v2.then(|| "false".to_string())
}
