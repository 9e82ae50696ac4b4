//! The messages of gRPC's server reflection, and the subset of protobuf's descriptor messages that is needed
//! to describe Quorra's API.

use bytes::Bytes;

use super::declare::{enums, messages};

messages! {
    package "grpc.reflection.v1";

    ServerReflectionRequest {
        1 host: String,
        oneof message_request: Inquiry {
            3 File "file_by_filename": String,
            4 Symbol "file_containing_symbol": String,
            5 Extension "file_containing_extension": ExtensionRequest,
            6 ExtensionsOf "all_extension_numbers_of_type": String,
            7 Services "list_services": String,
        }
    }

    ExtensionRequest {
        1 containing_type: String,
        2 extension_number: i32,
    }

    ServerReflectionResponse {
        1 valid_host: String,
        2 original_request: Option<ServerReflectionRequest>,
        oneof message_response: Reflected {
            4 Files "file_descriptor_response": FileDescriptorResponse,
            5 Extensions "all_extension_numbers_response": ExtensionNumberResponse,
            6 Services "list_services_response": ListServiceResponse,
            7 Error "error_response": ErrorResponse,
        }
    }

    FileDescriptorResponse {
        /// Each is an encoded [`FileDescriptorProto`]: first the requested file, then its dependencies.
        1 file_descriptor_proto: Vec<Bytes>,
    }

    ExtensionNumberResponse {
        1 base_type_name: String,
        2 extension_number: Vec<i32>,
    }

    ListServiceResponse {
        1 service: Vec<ServiceResponse>,
    }

    ServiceResponse {
        1 name: String,
    }

    ErrorResponse {
        1 error_code: i32,
        2 error_message: String,
    }
}

// The descriptor messages are proto2, where a zero differs from an absent field. Our proto3 encoding omits
// zeros, so a field whose zero has to be sent is declared as an `Option`.
messages! {
    package "google.protobuf";

    FileDescriptorProto {
        1 name: String,
        2 package: String,
        3 dependency: Vec<String>,
        4 message_type: Vec<DescriptorProto>,
        5 enum_type: Vec<EnumDescriptorProto>,
        6 service: Vec<ServiceDescriptorProto>,
        12 syntax: String,
    }

    DescriptorProto {
        1 name: String,
        2 field: Vec<FieldDescriptorProto>,
        3 nested_type: Vec<DescriptorProto>,
        4 enum_type: Vec<EnumDescriptorProto>,
        7 options: Option<MessageOptions>,
        8 oneof_decl: Vec<OneofDescriptorProto>,
    }

    MessageOptions {
        7 map_entry: bool,
    }

    FieldDescriptorProto {
        1 name: String,
        3 number: u32,
        4 label: i32 as Label,
        5 kind "type": i32 as Type,
        6 type_name: String,
        9 oneof_index: Option<i32>,
        10 json_name: String,
        17 proto3_optional: bool,
    }

    OneofDescriptorProto {
        1 name: String,
    }

    EnumDescriptorProto {
        1 name: String,
        2 value: Vec<EnumValueDescriptorProto>,
    }

    EnumValueDescriptorProto {
        1 name: String,
        2 number: Option<i32>,
    }

    ServiceDescriptorProto {
        1 name: String,
        2 method: Vec<MethodDescriptorProto>,
    }

    MethodDescriptorProto {
        1 name: String,
        2 input_type: String,
        3 output_type: String,
        5 client_streaming: bool,
        6 server_streaming: bool,
    }
}

enums! {
    package "google.protobuf";

    Label "FieldDescriptorProto.Label" { LABEL_OPTIONAL = 1, LABEL_REPEATED = 3 }
    Type "FieldDescriptorProto.Type" {
        TYPE_INT64 = 3, TYPE_UINT64 = 4, TYPE_INT32 = 5, TYPE_BOOL = 8, TYPE_STRING = 9,
        TYPE_MESSAGE = 11, TYPE_BYTES = 12, TYPE_UINT32 = 13, TYPE_ENUM = 14, TYPE_DOUBLE = 1
    }
}
