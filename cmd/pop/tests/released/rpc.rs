//! The methods, parameters, results and errors of the control API, from its OpenRPC document.

use serde_json::Value;

use crate::record::{REQUIRES, Surface};

/// A walk through the schemas of one side of a method.
struct SchemaWalk<'a> {
    document: &'a Value,
    subject: String,
    /// Whether the caller sends the values. It may then get more types to choose from, but no more required fields.
    is_input: bool,
    surface: &'a mut Surface,
}

/// Adds the facts of an OpenRPC document.
pub(crate) fn observe(document: &Value, surface: &mut Surface) {
    for method in document["methods"].as_array().unwrap() {
        let name = method["name"].as_str().unwrap();
        let mut walk = SchemaWalk { document, subject: format!("rpc {name}"), is_input: true, surface };
        walk.surface.add(&walk.subject, "calls", "plain");
        if method["x-watchable"] == true {
            walk.surface.add(&walk.subject, "calls", "watched");
        }
        for param in method["params"].as_array().unwrap() {
            let path = format!(".{}", param["name"].as_str().unwrap());
            walk.visit(&path, &param["schema"]);
            if param["required"] == true {
                walk.surface.add(&walk.subject, REQUIRES, path);
            }
        }
        (walk.subject, walk.is_input) = (format!("rpc {name} result"), false);
        walk.visit("", &method["result"]["schema"]);
    }
    for name in ["Error", "Progress"] {
        let mut walk = SchemaWalk { document, subject: format!("rpc {name}"), is_input: false, surface };
        walk.visit("", &document["components"]["schemas"][name]);
    }
    for (name, error) in document["components"]["errors"].as_object().unwrap() {
        surface.add("rpc Error", "codes", format!("{name}={}", error["code"]));
    }
}

impl SchemaWalk<'_> {
    fn visit(&mut self, path: &str, schema: &Value) {
        let list = |key: &str| schema[key].as_array().into_iter().flatten();
        let shown = if path.is_empty() { "." } else { path };
        if let Some(target) = schema["$ref"].as_str() {
            self.visit(path, self.document.pointer(&target[1..]).unwrap());
        }
        list("allOf").chain(list("anyOf")).chain(list("oneOf")).for_each(|part| self.visit(path, part));
        let types: Vec<_> = list("type").chain([&schema["type"]]).filter_map(Value::as_str).collect();
        if self.is_input {
            types.iter().for_each(|kind| self.surface.add(&self.subject, kind, shown));
        } else if !types.is_empty() {
            self.surface.add(&self.subject, &types.join(" or "), shown);
        }
        for word in list("enum").chain([&schema["const"]]).filter_map(Value::as_str) {
            self.surface.add(&self.subject, &format!("values of {shown}"), word);
        }
        if let Some(default) = schema.get("default").filter(|default| self.is_input && !default.is_null()) {
            self.surface.add(&self.subject, "defaults", format!("{path}={default}"));
        }
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            self.visit(&format!("{path}.{name}"), field);
        }
        for name in list("required").filter(|_| self.is_input).filter_map(Value::as_str).collect::<Vec<_>>() {
            self.surface.add(&self.subject, REQUIRES, format!("{path}.{name}"));
        }
        if let Some(items) = schema.get("items") {
            self.visit(&format!("{path}[]"), items);
        }
    }
}
