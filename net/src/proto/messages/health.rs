//! The messages of `grpc.health.v1.Health`.

use crate::proto::declare::{enums, messages};

messages! {
    package "grpc.health.v1";

    HealthCheckRequest {
        /// The service to check. An empty name means the whole server.
        1 service: String,
    }

    HealthCheckResponse {
        1 status: i32 as ServingStatus,
    }

    HealthListRequest {}

    HealthListResponse {
        /// The status of each service, by name.
        1 statuses: Vec<StatusesEntry>,
    }

    StatusesEntry "HealthListResponse.StatusesEntry" {
        1 key: String,
        2 value: Option<HealthCheckResponse>,
    }
}

enums! {
    package "grpc.health.v1";

    ServingStatus "HealthCheckResponse.ServingStatus" {
        UNKNOWN = 0, SERVING = 1, NOT_SERVING = 2, SERVICE_UNKNOWN = 3
    }
}
