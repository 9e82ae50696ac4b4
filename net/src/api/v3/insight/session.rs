//! `Session`: who the caller is, and how this member's dashboard is configured. A browser behind
//! `quorractl ui` does not know the credentials that are used for it.

use super::{Guard, Query, Step, millis};
use crate::api::View;
use crate::proto::insight::{SessionRequest, SessionResponse};

impl Query for SessionRequest {
    type Response = SessionResponse;
    /// The caller's name.
    type State = Option<String>;

    fn on_authorized(user: &mut Option<String>, guard: &Guard, view: View<'_>) {
        *user = guard.user(view);
    }

    fn step(&self, user: &mut Option<String>, view: View<'_>) -> Step<SessionResponse> {
        let setting = |flag: &str| -> String {
            let mut given = view.statistics.settings.iter();
            given.find_map(|it| it.strip_prefix(flag)?.strip_prefix('=')).unwrap_or_default().into()
        };
        Ok(Some(SessionResponse {
            member: view.replica.id().to_string(),
            user: user.take().unwrap_or_default(),
            cluster_name: setting("ui-cluster-name"),
            services_prefix: match setting("ui-services-prefix") {
                prefix if prefix.is_empty() => setting("catalog-prefix"),
                prefix => prefix,
            },
            certificate_expiry: view.statistics.expiry.as_ref().map(|expiry| millis(expiry.at)),
        }))
    }
}
