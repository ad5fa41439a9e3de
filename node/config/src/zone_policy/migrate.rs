//! The options of mirrors that files and records of earlier releases have, and that now follow from the kind.

use serde_json::Value;

const FORMER_OPTIONS: [&str; 3] = ["revalidate_commits", "stale_if_refused", "unnamed"];

/// Returns a stored policy without those options. The next change of the zones removes them from the file too.
pub fn without_former_options(mut policy: Value) -> Value {
    if let Some(options) = policy.as_object_mut() {
        options.retain(|key, _| !FORMER_OPTIONS.contains(&key.as_str()));
    }
    policy
}
