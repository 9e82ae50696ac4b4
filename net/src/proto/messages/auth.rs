//! The messages of `etcdserverpb.Auth`.

use bytes::Bytes;

use super::kv::ResponseHeader;
use crate::proto::declare::{enums, messages};

messages! {
    package "etcdserverpb";

    AuthEnableRequest {}

    AuthEnableResponse {
        1 header: Option<ResponseHeader>,
    }

    AuthDisableRequest {}

    AuthDisableResponse {
        1 header: Option<ResponseHeader>,
    }

    AuthStatusRequest {}

    AuthStatusResponse {
        1 header: Option<ResponseHeader>,
        /// Whether authentication is enabled.
        2 enabled: bool,
        /// The revision of the auth store.
        3 auth_revision "authRevision": u64,
    }

    AuthenticateRequest {
        /// The user.
        1 name: String,
        /// The plaintext password.
        2 password: String,
    }

    AuthenticateResponse {
        1 header: Option<ResponseHeader>,
        /// The token that authenticates later requests.
        2 token: String,
    }

    AuthUserAddRequest {
        /// The user.
        1 name: String,
        /// The plaintext password.
        2 password: String,
        3 options: Option<UserAddOptions>,
        /// Ignored: the member hashes `password` itself.
        4 hashed_password "hashedPassword": String,
    }

    AuthUserAddResponse {
        1 header: Option<ResponseHeader>,
    }

    AuthUserGetRequest {
        1 name: String,
    }

    AuthUserGetResponse {
        1 header: Option<ResponseHeader>,
        2 roles: Vec<String>,
    }

    AuthUserListRequest {}

    AuthUserListResponse {
        1 header: Option<ResponseHeader>,
        2 users: Vec<String>,
    }

    AuthUserDeleteRequest {
        1 name: String,
    }

    AuthUserDeleteResponse {
        1 header: Option<ResponseHeader>,
    }

    AuthUserChangePasswordRequest {
        /// The user.
        1 name: String,
        /// The new plaintext password.
        2 password: String,
        /// A base64 password hash, given instead of `password`. It is used only if `password` is empty.
        3 hashed_password "hashedPassword": String,
    }

    AuthUserChangePasswordResponse {
        1 header: Option<ResponseHeader>,
    }

    AuthUserGrantRoleRequest {
        /// The user that gets the role.
        1 user: String,
        2 role: String,
    }

    AuthUserGrantRoleResponse {
        1 header: Option<ResponseHeader>,
    }

    AuthUserRevokeRoleRequest {
        /// The user that loses the role.
        1 name: String,
        2 role: String,
    }

    AuthUserRevokeRoleResponse {
        1 header: Option<ResponseHeader>,
    }

    AuthRoleAddRequest {
        1 name: String,
    }

    AuthRoleAddResponse {
        1 header: Option<ResponseHeader>,
    }

    AuthRoleGetRequest {
        1 role: String,
    }

    AuthRoleGetResponse {
        1 header: Option<ResponseHeader>,
        2 perm: Vec<Permission>,
    }

    AuthRoleListRequest {}

    AuthRoleListResponse {
        1 header: Option<ResponseHeader>,
        2 roles: Vec<String>,
    }

    AuthRoleDeleteRequest {
        1 role: String,
    }

    AuthRoleDeleteResponse {
        1 header: Option<ResponseHeader>,
    }

    AuthRoleGrantPermissionRequest {
        /// The role.
        1 name: String,
        2 perm: Option<Permission>,
    }

    AuthRoleGrantPermissionResponse {
        1 header: Option<ResponseHeader>,
    }

    AuthRoleRevokePermissionRequest {
        1 role: String,
        /// The key of the granted permission.
        2 key: Bytes,
        /// The range end of the granted permission.
        3 range_end: Bytes,
    }

    AuthRoleRevokePermissionResponse {
        1 header: Option<ResponseHeader>,
    }
}

messages! {
    package "authpb";

    UserAddOptions {
        /// The user has no password, and authenticates only with a client certificate.
        1 no_password: bool,
    }

    Permission {
        1 perm_type "permType": i32 as PermissionType,
        /// The first key.
        2 key: Bytes,
        /// The end of the key range, as in `RangeRequest`.
        3 range_end: Bytes,
    }
}

enums! {
    package "authpb";

    PermissionType "Permission.Type" { READ = 0, WRITE = 1, READWRITE = 2 }
}
