//! The table of methods and all that its messages declare, as protobuf's descriptors: one file for
//! each package.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use crate::api::v3::method::{Flow, Service};
use crate::grpc::Code;
use crate::proto::reflection::*;
use crate::proto::schema::{Descriptor, Enumeration, Field, FieldKind};

/// The descriptors that reflection serves.
#[derive(Debug)]
pub(in crate::api::v3) struct Catalog {
    services: &'static [Service],
    /// The encoded files by name, each followed by its transitive dependencies.
    files: BTreeMap<String, Vec<Bytes>>,
    /// The packages of services, methods, messages and enums, by their full names.
    symbols: BTreeMap<String, &'static str>,
}

impl Catalog {
    pub(in crate::api::v3) fn of(services: &'static [Service]) -> Self {
        let mut draft = Draft::default();
        services.iter().for_each(|service| draft.service(service));
        let files = draft.files.keys().map(|name| (name.clone(), draft.encoded(name))).collect();
        Self { services, files, symbols: draft.symbols }
    }

    pub(super) fn answer(&self, inquiry: Option<&Inquiry>) -> Reflected {
        let error = |code: Code, text: &str| {
            Reflected::Error(ErrorResponse { error_code: code as i32, error_message: text.into() })
        };
        let file = |name: &str| {
            let file_descriptor_proto = self.files.get(name)?.clone();
            Some(Reflected::Files(FileDescriptorResponse { file_descriptor_proto }))
        };
        let found = match inquiry {
            None => return error(Code::InvalidArgument, "the request is empty"),
            Some(Inquiry::File(name)) => file(name),
            Some(Inquiry::Symbol(name)) => {
                self.symbols.get(name).and_then(|package| file(&file_name(package)))
            }
            // Proto3 has no extensions.
            Some(Inquiry::Extension(_)) => None,
            Some(Inquiry::ExtensionsOf(name)) => self.symbols.contains_key(name).then(|| {
                let (base_type_name, extension_number) = (name.clone(), Vec::new());
                Reflected::Extensions(ExtensionNumberResponse { base_type_name, extension_number })
            }),
            Some(Inquiry::Services(_)) => {
                let all = self.services.iter().map(|it| ServiceResponse { name: it.name.into() });
                Some(Reflected::Services(ListServiceResponse { service: all.collect() }))
            }
        };
        found.unwrap_or_else(|| error(Code::NotFound, "not found"))
    }
}

/// A catalog while it is made. A type is described when it is first used.
#[derive(Default)]
struct Draft {
    files: BTreeMap<String, FileDescriptorProto>,
    symbols: BTreeMap<String, &'static str>,
}

impl Draft {
    fn service(&mut self, service: &Service) {
        let (package, name) = service.name.rsplit_once('.').expect("a service has a package");
        self.symbols.insert(service.name.into(), package);
        let methods = service.methods.iter().map(|method| {
            self.symbols.insert(format!("{}.{}", service.name, method.name), package);
            let signature = method.handler.signature();
            MethodDescriptorProto {
                name: method.name.into(),
                input_type: self.message(package, (signature.request)()),
                output_type: self.message(package, (signature.response)()),
                client_streaming: signature.flow == Flow::BidiStream,
                server_streaming: signature.flow != Flow::Unary,
            }
        });
        let described = ServiceDescriptorProto { name: name.into(), method: methods.collect() };
        self.file(package).service.push(described);
    }

    /// The name by which the package `user` refers to a message.
    fn message(&mut self, user: &str, message: &Descriptor) -> String {
        let Descriptor { package, name, fields } = *message;
        if self.is_first_use(user, package, name) {
            let field = fields.iter().map(|field| self.field(package, field)).collect();
            let oneof = fields.iter().find_map(|field| field.oneof);
            let described = self.described(package, name);
            described.field = field;
            described.oneof_decl.extend(oneof.map(|it| OneofDescriptorProto { name: it.into() }));
            // Each optional field gets a synthetic oneof, which must follow the real one.
            let optional = described.field.iter_mut().filter(|field| field.proto3_optional);
            for (index, field) in (i32::from(oneof.is_some())..).zip(optional) {
                field.oneof_index = Some(index);
                let name = format!("_{}", field.name);
                described.oneof_decl.push(OneofDescriptorProto { name });
            }
            // Protobuf represents a map as a repeated nested message whose name ends with `Entry`.
            let is_entry = name.contains('.') && name.ends_with("Entry");
            described.options = is_entry.then_some(MessageOptions { map_entry: true });
        }
        format!(".{package}.{name}")
    }

    /// The same for an enum.
    fn enumeration(&mut self, user: &str, enumeration: &Enumeration) -> String {
        let Enumeration { package, name, values } = *enumeration;
        if self.is_first_use(user, package, name) {
            let (siblings, name) = match name.rsplit_once('.') {
                Some((outer, name)) => (&mut self.described(package, outer).enum_type, name),
                None => (&mut self.file(package).enum_type, name),
            };
            let values = values.iter().map(|&(name, number)| EnumValueDescriptorProto {
                name: name.into(),
                number: Some(number),
            });
            siblings.push(EnumDescriptorProto { name: name.into(), value: values.collect() });
        }
        format!(".{package}.{name}")
    }

    fn field(&mut self, package: &str, field: &Field) -> FieldDescriptorProto {
        let (kind, type_name) = match field.kind {
            FieldKind::Bool => (Type::TYPE_BOOL, String::new()),
            FieldKind::Int32 => (Type::TYPE_INT32, String::new()),
            FieldKind::Uint32 => (Type::TYPE_UINT32, String::new()),
            FieldKind::Int64 => (Type::TYPE_INT64, String::new()),
            FieldKind::Uint64 => (Type::TYPE_UINT64, String::new()),
            FieldKind::Double => (Type::TYPE_DOUBLE, String::new()),
            FieldKind::String => (Type::TYPE_STRING, String::new()),
            FieldKind::Bytes => (Type::TYPE_BYTES, String::new()),
            FieldKind::Enum(names) => (Type::TYPE_ENUM, self.enumeration(package, names)),
            FieldKind::Message(within) => (Type::TYPE_MESSAGE, self.message(package, within())),
        };
        FieldDescriptorProto {
            name: field.name.into(),
            number: field.number,
            label: if field.is_repeated { Label::LABEL_REPEATED } else { Label::LABEL_OPTIONAL },
            kind,
            type_name,
            oneof_index: field.oneof.map(|_| 0),
            json_name: field.camel_case().map(char::from).collect(),
            proto3_optional: field.is_optional,
        }
    }

    /// Records that the package `user` needs a type. Returns whether this is the type's first use.
    fn is_first_use(&mut self, user: &str, package: &'static str, name: &str) -> bool {
        let (imports, needed) = (&mut self.file(user).dependency, file_name(package));
        if user != package && !imports.contains(&needed) {
            imports.push(needed);
        }
        self.symbols.insert(format!("{package}.{name}"), package).is_none()
    }

    fn file(&mut self, package: &str) -> &mut FileDescriptorProto {
        self.files.entry(file_name(package)).or_insert_with_key(|name| FileDescriptorProto {
            name: name.clone(),
            package: package.into(),
            syntax: "proto3".into(),
            ..Default::default()
        })
    }

    /// The descriptor of a message, which is created if it is missing.
    fn described(&mut self, package: &str, name: &str) -> &mut DescriptorProto {
        let (siblings, name) = match name.rsplit_once('.') {
            Some((outer, name)) => (&mut self.described(package, outer).nested_type, name),
            None => (&mut self.file(package).message_type, name),
        };
        let place = siblings.iter().position(|it| it.name == name).unwrap_or_else(|| {
            siblings.push(DescriptorProto { name: name.into(), ..Default::default() });
            siblings.len() - 1
        });
        &mut siblings[place]
    }

    /// A file and all that it depends on, each once.
    fn encoded(&self, name: &str) -> Vec<Bytes> {
        let (mut names, mut encoded) = (vec![name], Vec::new());
        while let Some(file) = names.get(encoded.len()).map(|name| &self.files[*name]) {
            encoded.push(file.encode_to_vec().into());
            for needed in &file.dependency {
                if !names.contains(&needed.as_str()) {
                    names.push(needed);
                }
            }
        }
        encoded
    }
}

fn file_name(package: &str) -> String {
    format!("{package}.proto")
}
