//! Goes back line by line in a file that cannot be parsed, for example because of a misspelt key or missing quotes.
//!
//! Only a line that clearly names a setting that may go back is replaced. Any other mistake still prevents the start,
//! because its line may be meant as a deny list or a spending limit.

use std::collections::BTreeMap;

use pop_config::SettingInfo;
use pop_config::internal::meant_setting;

use super::rules::{Rule, may_go_back, rule};

/// Returns the text of the file with the `earlier` values in place of the lines that may go back.
pub(super) fn with_earlier_values(text: &str, earlier: &BTreeMap<String, String>) -> String {
    let mut restored = BTreeMap::new();
    let mut kept = String::new();
    let mut is_in_table = false;
    for line in text.split_inclusive('\n') {
        is_in_table |= line.trim_start().starts_with('[');
        // A line that is appended to the file ends up in the table of the last zone.
        if let Some((setting, new)) = parse_line(line)
            && (!is_in_table || rule(setting.key) == Some(Rule::Always))
            && let Some(value) = earlier.get(setting.key).filter(|value| may_go_back(setting, value, &new))
        {
            if value != setting.default {
                // A JSON string is one in TOML too.
                restored.insert(setting.key, serde_json::Value::from(value.as_str()));
            }
        } else {
            kept.push_str(line);
        }
    }
    restored.iter().map(|(key, value)| format!("{key} = {value}\n")).chain([kept]).collect()
}

/// Returns the setting that a line is meant to set, and its value without quotes. A value must end on the same line.
fn parse_line(line: &str) -> Option<(&'static SettingInfo, String)> {
    let (key, value) = line.split('#').next()?.split_once(['=', ':'])?;
    let key = key.trim();
    let value = value.trim();
    let is_word = key.chars().all(|letter| letter.is_alphanumeric() || "_- ".contains(letter));
    if !is_word || (value.starts_with('[') && !value.contains(']')) {
        return None;
    }
    let elements = value.strip_prefix('[').and_then(|list| list.strip_suffix(']')).unwrap_or(value);
    Some((meant_setting(key)?, elements.replace(['"', '\'', '“', '”'], "")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn go_back(text: &str) -> String {
        let earlier =
            [("capacity", "1GiB"), ("gateway_listen", "[::]:80"), ("geo_file", ""), ("domains", "")];
        with_earlier_values(text, &earlier.map(|(key, value)| (key.to_owned(), value.to_owned())).into())
    }

    #[test]
    fn a_mistyped_line_gets_the_earlier_value() {
        let capacity = "capacity = \"1GiB\"\n";
        for (text, expected) in [
            ("capasity = '2GiB'", capacity),
            ("capacity = 2GiB\r\n", capacity),
            ("Capacity: “2GiB”", capacity),
            ("capacity = '1GiB'\ncapacity = '2GiB'\n", capacity),
            ("[zone_policy.a]\ncapacity = '2GiB'\n", "capacity = \"1GiB\"\n[zone_policy.a]\n"),
            ("gateway-listn = [::]:8080", "gateway_listen = \"[::]:80\"\n"),
            ("domain = [a.example]", ""),
        ] {
            assert_eq!(go_back(text), expected, "{text}");
        }
    }

    #[test]
    fn a_line_that_may_protect_content_or_money_stays() {
        for text in [
            "deny_file = 'list'",
            "gateway_deny_fiel = 'list'",
            "max_spend_per_day = 1 FIL",
            "gateway_listn = '127.0.0.1:80' # not [::]:80",
            "gateway_listn = ''",
            "# capacity = '2GiB'",
            "domains = [\n  'a.example',\n]",
            "[zone_policy.a]\ndomains = 'a.example'",
        ] {
            assert_eq!(go_back(text), text);
        }
    }
}
