//! `--feature-gates`: of etcd's gates one changes something here, and the others say that they do not.

use std::net::IpAddr;

use super::table;
use super::values::Values;
use crate::urls::Url;

const LOCAL_ADDRESS: &str = "SetMemberLocalAddr";
/// Stands for each gate of that stage which is not named itself.
const ALL_ALPHA: &str = "AllAlpha";

/// The address from which peers are dialed, if that is asked for: the first advertised one that is an IP
/// of a real network (etcd). Peers that check a certificate against where it comes from need it on a
/// machine with several addresses.
pub(super) fn local_address(
    values: &Values<'_>,
    advertised: &[Url],
    warnings: &mut Vec<String>,
) -> Result<Option<IpAddr>, String> {
    let mut named = values.boolean("experimental-set-member-localaddr").then_some(true);
    let mut all = false;
    for gate in values.text("feature-gates").split(',').filter(|gate| !gate.trim().is_empty()) {
        let (name, value) = gate.split_once('=').unwrap_or((gate, ""));
        let is_on = table::boolean(value.trim());
        let is_on = is_on.ok_or_else(|| format!("missing bool value for feature gate {name}"))?;
        match name.trim() {
            LOCAL_ADDRESS => named = Some(is_on),
            ALL_ALPHA => all = is_on,
            _ => warnings.push(format!(
                "--feature-gates={gate} has no effect in quorra: only {LOCAL_ADDRESS} has"
            )),
        }
    }
    if !named.unwrap_or(all) {
        return Ok(None);
    }
    let mut addresses = advertised.iter().filter_map(|url| url.host().parse::<IpAddr>().ok());
    let found = addresses.find(|address| !address.is_loopback() && !address.is_unspecified());
    if found.is_none() {
        warnings.push(format!(
            "{LOCAL_ADDRESS} has no effect: no advertised peer URL has an IP other than loopback"
        ));
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_address_is_the_first_advertised_one_of_a_real_network() {
        let read = |flag, value: &str, urls| {
            let (given, mut warnings) = ([(flag, value.to_string())].into(), Vec::new());
            let urls = Url::parse_list(urls).expect("they are URLs");
            local_address(&Values(&given), &urls, &mut warnings)
                .map(|found| (found, warnings.len()))
        };
        let urls = "http://0.0.0.0:1,http://127.0.0.1:1,http://192.0.2.7:1,http://name:1";
        let (gates, own) = ("feature-gates", Some(IpAddr::from([192, 0, 2, 7])));
        assert_eq!(read(gates, "", urls), Ok((None, 0)));
        assert_eq!(
            read(gates, "LeaseCheckpoint=true, SetMemberLocalAddr=true", urls),
            Ok((own, 1))
        );
        assert_eq!(read(gates, "SetMemberLocalAddr=false,AllAlpha=true", urls), Ok((None, 0)));
        assert_eq!(read(gates, "AllAlpha=true", "http://name:1"), Ok((None, 1)));
        assert_eq!(read("experimental-set-member-localaddr", "true", urls), Ok((own, 0)));
        assert!(read(gates, "SetMemberLocalAddr", urls).is_err());
    }
}
