//! Parameters that a release has offered, and that other parameters have replaced.

use serde_json::Value;

use crate::{Error, ErrorCode, Result};

/// The method whose parameter `partial` is the opposite of `complete`.
const IMPORT: &str = "pop_import";

/// Returns the parameters of a call with the deprecated ones replaced, or `None` if there are none.
///
/// # Errors
/// A deprecated parameter is invalid, or contradicts its replacement.
pub(super) fn replace_params(method: &str, params: &str) -> Result<Option<String>> {
    let invalid = |why| Error::new(ErrorCode::Usage, format!("invalid parameters: {why}"));
    if method != IMPORT {
        return Ok(None);
    }
    // The method itself reports anything that is not an object.
    let Ok(Value::Object(mut params)) = serde_json::from_str(params) else { return Ok(None) };
    let Some(partial) = params.remove("partial") else { return Ok(None) };
    let complete = !partial.as_bool().ok_or_else(|| invalid("`partial` must be true or false"))?;
    if params.insert("complete".to_owned(), complete.into()).is_some_and(|given| given != complete) {
        return Err(invalid("`partial` contradicts `complete`").with_hint("leave out `partial`"));
    }
    Ok(Some(Value::Object(params).to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_is_the_opposite_of_complete() {
        for (method, params, expected) in [
            (IMPORT, r#"{"partial":true}"#, Ok(Some(r#"{"complete":false}"#))),
            (IMPORT, r#"{"partial":false}"#, Ok(Some(r#"{"complete":true}"#))),
            (IMPORT, r#"{"partial":false,"complete":true}"#, Ok(Some(r#"{"complete":true}"#))),
            (IMPORT, r#"{"partial":true,"complete":true}"#, Err(ErrorCode::Usage)),
            (IMPORT, r#"{"partial":"yes"}"#, Err(ErrorCode::Usage)),
            (IMPORT, r#"{"complete":true}"#, Ok(None)),
            ("pop_export", r#"{"partial":true}"#, Ok(None)),
        ] {
            let replaced = replace_params(method, params).map_err(|error| error.code);
            assert_eq!(replaced, expected.map(|text| text.map(str::to_owned)), "{params}");
        }
    }
}
