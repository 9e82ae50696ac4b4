//! `--feature-gates`. A few of etcd's gates have an effect, and the others cause a warning.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::syntax;
use super::values::Values;
use crate::transport::urls::Url;

const LOCAL_ADDRESS: &str = "SetMemberLocalAddr";
const CHECKPOINT: &str = "LeaseCheckpoint";
const PERSIST: &str = "LeaseCheckpointPersist";
/// Sets every alpha gate that is not named explicitly.
const ALL_ALPHA: &str = "AllAlpha";
/// etcd's interval, which has no flag there either.
const LEASE_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Warns of each gate that is named and changes nothing.
pub(super) fn check(values: &Values<'_>, warnings: &mut Vec<String>) -> Result<(), String> {
    for (gate, value) in named(&values.text("feature-gates"))? {
        if ![LOCAL_ADDRESS, CHECKPOINT, PERSIST, ALL_ALPHA].contains(&gate) {
            warnings.push(format!(
                "--feature-gates={gate}={value} has no effect in quorra: only {CHECKPOINT} and \
                 {LOCAL_ADDRESS} can be switched on and off."
            ));
        }
    }
    Ok(())
}

/// How often the leader checkpoints the remaining lease TTLs, if enabled. Checkpoints are always persisted,
/// as in etcd since 3.6.
pub(super) fn lease_checkpoint_interval(values: &Values<'_>) -> Result<Option<Duration>, String> {
    let checkpoints = is_on(values, CHECKPOINT, "experimental-enable-lease-checkpoint")?;
    // Only the gate is checked, and not `--experimental-enable-lease-checkpoint-persist`: etcd 3.7 ignores
    // that flag's variable and config key, so they must not prevent a start.
    if gate(values, PERSIST)? == Some(true) && !checkpoints {
        return Err(format!(
            "enabling feature gate {PERSIST} requires enabling feature gate {CHECKPOINT}"
        ));
    }
    Ok(checkpoints.then_some(LEASE_CHECKPOINT_INTERVAL))
}

/// The source address of peer connections, if the gate is on.
///
/// As in etcd, it is the first advertised IP address that is neither loopback nor unspecified. A multihomed
/// host needs it when peers check its certificate against the source address.
pub(super) fn local_address(
    values: &Values<'_>,
    advertised: &[Url],
    warnings: &mut Vec<String>,
) -> Result<Option<IpAddr>, String> {
    if !is_on(values, LOCAL_ADDRESS, "experimental-set-member-localaddr")? {
        return Ok(None);
    }
    let mut addresses = advertised.iter().filter_map(|url| url.host().parse::<IpAddr>().ok());
    let found = addresses.find(|address| !address.is_loopback() && !address.is_unspecified());
    if found.is_none() {
        warnings.push(format!(
            "{LOCAL_ADDRESS} has no effect, because no URL in --initial-advertise-peer-urls has an \
             IP address other than loopback."
        ));
    }
    Ok(found)
}

/// Whether an alpha gate is on. An explicit value overrides both its old experimental flag and `AllAlpha`.
fn is_on(values: &Values<'_>, name: &str, flag: &str) -> Result<bool, String> {
    let otherwise = values.boolean(flag) || gate(values, ALL_ALPHA)? == Some(true);
    Ok(gate(values, name)?.unwrap_or(otherwise))
}

/// The value of a gate, if `--feature-gates` names it.
fn gate(values: &Values<'_>, name: &str) -> Result<Option<bool>, String> {
    Ok(named(&values.text("feature-gates"))?.get(name).copied())
}

fn named(text: &str) -> Result<BTreeMap<&str, bool>, String> {
    let mut named = BTreeMap::new();
    for gate in text.split(',').filter(|gate| !gate.trim().is_empty()) {
        let (name, value) = gate.split_once('=').unwrap_or((gate, ""));
        let is_on = syntax::boolean(value.trim());
        let is_on = is_on.ok_or_else(|| {
            format!("missing bool value for feature gate {name}: write {name}=true or {name}=false")
        })?;
        named.insert(name.trim(), is_on);
    }
    Ok(named)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leases_are_checkpointed_by_the_gate_or_by_the_old_flag() {
        for (flag, value, expected) in [
            ("feature-gates", "", Some(false)),
            ("feature-gates", "PriorityRequest=true, LeaseCheckpoint=true", Some(true)),
            ("feature-gates", "AllAlpha=true", Some(true)),
            ("feature-gates", "LeaseCheckpoint=false", Some(false)),
            ("feature-gates", "LeaseCheckpoint", None),
            ("feature-gates", "LeaseCheckpointPersist=true", None),
            ("experimental-enable-lease-checkpoint", "true", Some(true)),
            ("experimental-enable-lease-checkpoint-persist", "true", Some(false)),
        ] {
            let given = [(flag, value.to_string())].into();
            let interval = lease_checkpoint_interval(&Values(&given));
            assert_eq!(interval.ok().map(|interval| interval.is_some()), expected, "{value}");
        }
    }

    #[test]
    fn the_local_address_is_the_first_advertised_one_of_a_real_network() {
        let read = |flag, value: &str, urls| {
            let (given, mut warnings) = ([(flag, value.to_string())].into(), Vec::new());
            let urls = Url::parse_list(urls).expect("they are URLs");
            check(&Values(&given), &mut warnings)?;
            local_address(&Values(&given), &urls, &mut warnings)
                .map(|found| (found, warnings.len()))
        };
        let urls = "http://0.0.0.0:1,http://127.0.0.1:1,http://192.0.2.7:1,http://name:1";
        let (gates, own) = ("feature-gates", Some(IpAddr::from([192, 0, 2, 7])));
        assert_eq!(read(gates, "", urls), Ok((None, 0)));
        assert_eq!(
            read(gates, "PriorityRequest=true, SetMemberLocalAddr=true", urls),
            Ok((own, 1))
        );
        assert_eq!(read(gates, "SetMemberLocalAddr=false,AllAlpha=true", urls), Ok((None, 0)));
        assert_eq!(read(gates, "AllAlpha=true", "http://name:1"), Ok((None, 1)));
        assert_eq!(read("experimental-set-member-localaddr", "true", urls), Ok((own, 0)));
        assert!(read(gates, "SetMemberLocalAddr", urls).is_err());
    }
}
