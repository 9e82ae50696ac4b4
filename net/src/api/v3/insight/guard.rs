//! Authorizes a diagnostics call against the current state. Each API's users protect its keys, as
//! in the table in module `authorization`.

use quorra_core::replica::{
    Credential, Need, Reply, Request as ReplicaRequest, Response as Content,
};
use quorra_core::store::v2::Path;
use quorra_core::store::v2::auth::{Access, Caller, Claim};
use quorra_core::store::v3::Interval;

use crate::api::View;
use crate::api::v2::{self, Said};
use crate::api::v3::authorization;
use crate::api::v3::errors::{self, Denial};
use crate::api::v3::format::Format;
use crate::grpc::{Code, Status};
use crate::http::Headers;

/// The permission that a call needs.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Right {
    V3(Need),
    /// The permission for a v2 GET of the directory, with or without a trailing slash.
    V2Directory {
        path: Path,
        slash: bool,
    },
    /// To see keys of both APIs: the v3 role `root`, or the v2 one if only v2 authentication is enabled.
    BothTrees,
}

impl Right {
    /// The keys that it is about.
    pub(super) fn keys(&self) -> Option<Interval> {
        match self {
            Self::V3(Need::Keys(keys)) => Some(keys.clone()),
            Self::V2Directory { path, .. } => Some(Interval::Key(path.as_bytes().to_vec().into())),
            _ => None,
        }
    }
}

/// A required permission, and the caller's credentials for both APIs.
#[derive(Debug)]
pub(super) struct Guard {
    right: Right,
    v3: Credential,
    /// The v2 credentials. For calls open to any v3 user, they may instead be a v3 user's name and password.
    /// That keeps these calls usable without a leader, which getting a token would need.
    said: Said,
}

impl Guard {
    pub(super) fn new(right: Right, format: Format, headers: &Headers, view: View<'_>) -> Self {
        let v3 = match authorization::credential(format, headers, view) {
            // Calls open to any user accept a certificate's name even through the gateway, which has already
            // refused the calls for which it does not trust the certificate.
            Credential::None if right == Right::V3(Need::Name) => {
                authorization::credential(Format::Grpc, headers, view)
            }
            shown => shown,
        };
        let length = headers.first("authorization").map_or(0, <[u8]>::len);
        let said = match right {
            // The size limit of tokens also applies to passwords, because a long-lived call keeps them.
            Right::V3(Need::Name) if length <= authorization::TOKEN_BYTES_MAX => {
                v2::said(headers, view)
            }
            Right::V3(_) => Said::Known(Caller::Guest),
            _ => v2::said(headers, view),
        };
        Self { right, v3, said }
    }

    /// The request to the replica whose reply [`Self::judge`] needs, if any.
    pub(super) fn replica_request(&self, view: View<'_>) -> Option<ReplicaRequest> {
        if let Some(need) = self.need_of_v3(view) {
            let password = self.password(view).filter(|_| need == Need::Name);
            let shown = password.as_ref().unwrap_or(&self.v3);
            return Some(authorization::by_client(shown, ReplicaRequest::Permission(need)));
        }
        if matches!(self.right, Right::V3(_)) {
            return None;
        }
        let Said::Claimed(user, password) = &self.said else { return None };
        view.replica.state().v2().auth().is_enabled().then(|| ReplicaRequest::Authenticate {
            user: user.clone(),
            password: password.clone(),
            asker: view.asker,
        })
    }

    /// Fails unless the member has a state that may be shown.
    pub(super) fn check_state(&self, view: View<'_>) -> Result<(), Status> {
        // A member that has not caught up may lack the current permissions, and a fenced one (diverged, or
        // loading a snapshot) may have wrong data. The overview must still explain a bootstrap or a repair
        // that does not end.
        let can_explain = view.replica.knows_members() || view.replica.is_repairing();
        let is_overview = self.right == Right::V3(Need::Name) && can_explain;
        if !is_overview && (!view.replica.has_caught_up() || view.replica.is_fenced()) {
            let text = "etcdserver: this member has not yet caught up with the cluster";
            return Err(Status::new(Code::Unavailable, text));
        }
        Ok(())
    }

    pub(super) fn judge(&mut self, reply: Option<Reply>, view: View<'_>) -> Result<(), Status> {
        let said = reply.map(|reply| reply.outcome).transpose().map_err(errors::of_replica)?;
        let is_permitted_by_v3 = matches!(said, Some(Content::Done));
        match (said, &self.said) {
            (Some(Content::V3(Err(error))), _) => return Err(errors::of_store(error)),
            (Some(Content::Authenticated(true)), Said::Claimed(user, _)) => {
                self.said = Said::Known(Caller::User(user.clone()));
            }
            _ => {}
        }
        self.check_state(view)?;
        let auth = view.replica.state().v2().auth();
        let is_permitted = match (&self.right, &self.said) {
            _ if self.need_of_v3(view).is_some() => is_permitted_by_v3,
            (Right::V3(_), _) => true,
            _ if !auth.is_enabled() => true,
            (_, Said::Claimed(..) | Said::Nonsense) => return Err(Denial::WrongPassword.into()),
            (Right::BothTrees, Said::Known(caller)) => auth.permits_administration(caller),
            (Right::V2Directory { path, slash }, Said::Known(caller)) => {
                let claim = Claim { caller: caller.clone(), slash: *slash, recursive: false };
                auth.permits(Some(&claim), path, Access::Read)
            }
        };
        if is_permitted { Ok(()) } else { Err(Denial::NotPermitted.into()) }
    }

    /// The name of a caller that [`Self::judge`] has accepted for [`Need::Name`].
    pub(super) fn user(&self, view: View<'_>) -> Option<String> {
        let password = self.need_of_v3(view).and_then(|_| self.password(view));
        match password.as_ref().unwrap_or(&self.v3) {
            Credential::Password(login) => Some(login.0.clone()),
            Credential::Token(token) => view.replica.user_of_token(token).map(String::from),
            Credential::Certificate(name) => Some(String::from_utf8_lossy(name).into()),
            _ => None,
        }
    }

    /// `Authorization: Basic`, taken to name a user of v3.
    fn password(&self, view: View<'_>) -> Option<Credential> {
        let Said::Claimed(user, password) = &self.said else { return None };
        let user = std::str::from_utf8(user).ok()?.to_owned();
        Some(Credential::Password(Box::new((user, password.clone(), view.asker))))
    }

    /// The v3 permission to check. None if v3 authentication is disabled or does not apply.
    fn need_of_v3(&self, view: View<'_>) -> Option<Need> {
        authorization::rules(view)?;
        match &self.right {
            Right::V3(need) => Some(need.clone()),
            Right::BothTrees => Some(Need::Root),
            Right::V2Directory { .. } => None,
        }
    }
}
