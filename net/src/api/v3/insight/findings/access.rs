//! The finding `open-access`: an API can be used without authentication.
//!
//! The v2 and v3 APIs have separate users. A member reports only on itself, because no other knows where it
//! listens, whether it requires a certificate there, and whether it serves v2.

use super::{Finding, Level, Standing, host, is_local};
use crate::api::{View, v2_bypass};

const ID: &str = "open-access";

pub(super) fn open_access(standing: &Standing<'_>, view: View<'_>) -> Option<Finding> {
    let (state, name) = (view.replica.state(), standing.name(view.replica.id()));
    if state.v3_auth().is_enabled() {
        let cause = v2_bypass(state).filter(|_| view.options.v2)?;
        return Some(Finding {
            id: ID,
            level: Level::Warn,
            what: format!("The v2 API of {name} accepts unauthenticated writes"),
            about: Some(name),
            evidence: format!("v3 authentication does not protect v2, and {cause}."),
            follows: "Restart it with --enable-v2=false unless clients need the v2 API.".into(),
            mend: String::new(),
        });
    }
    let urls = standing.members.iter().flat_map(|seen| &seen.member.client_urls);
    let mut hosts = urls.filter(|url| url.starts_with("http://")).filter_map(|url| host(url));
    let (way, about) = match hosts.find(|host| !is_local(host)) {
        Some(host) => (format!("clients connect to {host}"), None),
        None => (format!("{name} listens on {}", view.options.exposed_at.as_ref()?), Some(name)),
    };
    Some(Finding {
        id: ID,
        level: Level::Advice,
        about,
        what: "Clients are not authenticated".into(),
        evidence: format!("Authentication is disabled, and {way}."),
        follows: "Anyone who can reach that port can read and write every key.".into(),
        mend: "quorractl user add root && quorractl auth enable".into(),
    })
}
