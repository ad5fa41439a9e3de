//! The names under which releases have described results in the `OpenRPC` document. Generated clients have types of these names.

use serde_json::{Map, Value, json};

/// The methods whose results have grown after their release, each with the released name of its schema.
const RESULT_NAMES: [(&str, &str); 2] = [("pop_doctor", "Diagnosis"), ("pop_siteHistory", "SiteEntry")];
/// The start of a reference to a schema.
const SCHEMAS: &str = "#/components/schemas/";

/// Describes each grown result under its released name, with all its members.
pub(crate) fn keep_result_names(methods: &mut [Value], schemas: &mut Map<String, Value>) {
    for (method, released) in RESULT_NAMES {
        let Some(method) = methods.iter_mut().find(|found| found["name"] == method) else { continue };
        let is_list = method.pointer("/result/schema/items").is_some();
        let place = if is_list { "/result/schema/items/$ref" } else { "/result/schema/$ref" };
        let Some(reference) = method.pointer_mut(place) else { continue };
        let name = reference.as_str().and_then(|reference| reference.strip_prefix(SCHEMAS));
        let Some(schema) = name.and_then(|name| schemas.get(name)).cloned() else { continue };
        *reference = json!(format!("{SCHEMAS}{released}"));
        schemas.insert(released.to_owned(), schema);
    }
}
