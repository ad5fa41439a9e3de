//! The `OpenRPC` document, generated from the parameter and result types.

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::{Error, ErrorCode, Event};

/// The description of an API method in the `OpenRPC` document.
pub(crate) struct MethodDescription {
    name: &'static str,
    summary: &'static str,
    params: Value,
    result: Value,
    long: bool,
}

/// Describes an API method for the `OpenRPC` document, and adds the schemas of its types to `schemas`.
pub(crate) fn describe<P: JsonSchema, R: JsonSchema>(
    schemas: &mut SchemaGenerator,
    name: &'static str,
    summary: &'static str,
    long: bool,
) -> MethodDescription {
    let params = P::json_schema(schemas).to_value();
    if long {
        schemas.subschema_for::<Event<R>>();
    }
    let result = schemas.subschema_for::<R>().to_value();
    MethodDescription { name, summary: summary.trim(), params, result, long }
}

impl MethodDescription {
    /// Converts the description to a method object of the `OpenRPC` document.
    fn into_value(self) -> Value {
        let params = [to_named_params(&self.params), describe_deprecated_params(self.name)].concat();
        let mut method = json!({
            "name": self.name,
            "summary": self.summary,
            "paramStructure": "by-name",
            "params": params,
            "result": { "name": "result", "schema": self.result },
            "errors": ErrorCode::ALL.map(|code| json!({ "$ref": format!("#/components/errors/{}", code.name()) })),
        });
        if let (true, Some(method)) = (self.long, method.as_object_mut()) {
            method.insert("x-watchable".to_owned(), Value::Bool(true));
        }
        method
    }
}

/// Converts the schema of a parameter object to a list of named parameters, required ones first.
fn to_named_params(params: &Value) -> Vec<Value> {
    let none = Map::new();
    let members = params["properties"].as_object().unwrap_or(&none);
    let is_required =
        |name: &str| params["required"].as_array().is_some_and(|list| list.iter().any(|v| v == name));
    let (first, rest): (Vec<_>, Vec<_>) = members.iter().partition(|(name, _)| is_required(name));
    let descriptor = |(name, schema): (&String, &Value)| json!({ "name": name, "required": is_required(name), "schema": schema });
    first.into_iter().chain(rest).map(descriptor).collect()
}

/// Returns the parameters of a method that the server replaces by others before it calls the method.
fn describe_deprecated_params(method: &str) -> Vec<Value> {
    let schema = json!({ "type": "boolean", "description": "The opposite of `complete`." });
    let partial = json!({ "name": "partial", "required": false, "deprecated": true, "schema": schema });
    Vec::from_iter((method == "pop_import").then_some(partial))
}

/// Returns the `OpenRPC` method object of the subscription `pop_watch`.
fn describe_watch_method() -> Value {
    json!({
        "name": crate::WATCH,
        "summary": "Runs a long method as a subscription (WebSocket): any number of progress events, then done or failed. Leaving it cancels the operation.",
        "paramStructure": "by-name",
        "params": [
            { "name": "method", "required": true, "schema": { "type": "string", "description": "A method marked x-watchable." } },
            { "name": "params", "required": false, "schema": { "type": "object", "description": "Its parameters." } },
        ],
        "result": { "name": "subscription", "schema": { "type": ["string", "integer"] } },
        "x-notification": crate::EVENT,
        "x-unsubscribe": crate::UNWATCH,
    })
}

/// Returns the `OpenRPC` document of the control API.
pub fn openrpc() -> Value {
    let settings = SchemaSettings::draft07().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut schemas = settings.into_generator();
    let methods = crate::contract::descriptions(&mut schemas);
    schemas.subschema_for::<Error>();
    let methods: Vec<_> =
        methods.into_iter().map(MethodDescription::into_value).chain([describe_watch_method()]).collect();
    let errors: Map<String, Value> = ErrorCode::ALL
        .into_iter()
        .map(|code| {
            let data = json!({ "code": code.name() });
            (code.name().to_owned(), json!({ "code": code.rpc_code(), "message": code.name(), "data": data }))
        })
        .collect();
    json!({
        "openrpc": "1.3.2",
        "info": {
            "title": "pop control API",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "JSON-RPC 2.0 over HTTP POST and WebSocket on one socket. Sizes are integers, money is a decimal string of attoFIL in members that end in _atto, times are seconds in members that end in _s.",
        },
        "methods": methods,
        "components": { "schemas": schemas.take_definitions(true), "errors": errors },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../testdata/rpc/openrpc.json");

    /// `POP_BLESS=1 cargo test -p pop-rpc` rewrites the golden file, so that changes are visible in review.
    #[test]
    fn the_document_matches_the_golden_file() {
        let document = serde_json::to_string_pretty(&openrpc()).unwrap() + "\n";
        if std::env::var_os("POP_BLESS").is_some() {
            std::fs::write(GOLDEN, &document).unwrap();
        }
        let golden = std::fs::read_to_string(GOLDEN).unwrap_or_default();
        assert!(
            document == golden,
            "the API document changed; review it, then update the golden file with POP_BLESS=1"
        );
    }

    #[test]
    fn every_reference_resolves() {
        fn walk(value: &Value, root: &Value) {
            match value {
                Value::Object(members) => {
                    if let Some(Value::String(target)) = members.get("$ref") {
                        let found = target.strip_prefix('#').and_then(|pointer| root.pointer(pointer));
                        assert!(found.is_some(), "{target}");
                    }
                    members.values().for_each(|value| walk(value, root));
                }
                Value::Array(values) => values.iter().for_each(|value| walk(value, root)),
                Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
            }
        }
        let document = openrpc();
        walk(&document, &document);
    }

    #[test]
    fn method_names_are_unique() {
        let document = openrpc();
        let mut names: Vec<_> =
            document["methods"].as_array().unwrap().iter().map(|m| m["name"].to_string()).collect();
        let all = names.len();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), all);
    }
}
