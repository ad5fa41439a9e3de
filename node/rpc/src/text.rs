//! Values that are strings in JSON: CIDs, paths below a CID, tickets, and quantities with a unit.

use std::fmt;
use std::str::FromStr;

use pop_units::{AssumedUnit, DefaultUnit};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{CidPath, CidText, Ticket};

/// Serializes with `Display` and `FromStr`, for quantities that are written with a unit (`0.02 FIL`, `30s`).
pub(crate) mod with_unit {
    use super::*;

    /// Serializes a value as a string, with its `Display` implementation.
    pub(crate) fn serialize<T: fmt::Display, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(value)
    }

    /// Parses a value from a string, with its `FromStr` implementation.
    pub(crate) fn deserialize<'de, T, D>(from: D) -> Result<T, D::Error>
    where
        T: FromStr<Err: fmt::Display>,
        D: Deserializer<'de>,
    {
        String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}

/// [`with_unit`] for optional values.
pub(crate) mod with_unit_opt {
    use super::*;

    /// Serializes an optional value as a string or null.
    pub(crate) fn serialize<T: fmt::Display, S: Serializer>(
        value: &Option<T>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        value.as_ref().map(ToString::to_string).serialize(to)
    }

    /// Parses an optional value from a string or null.
    pub(crate) fn deserialize<'de, T, D>(from: D) -> Result<Option<T>, D::Error>
    where
        T: FromStr<Err: fmt::Display>,
        D: Deserializer<'de>,
    {
        let text = Option::<String>::deserialize(from)?;
        text.map(|text| text.parse().map_err(serde::de::Error::custom)).transpose()
    }
}

/// Serde functions for a duration whose unit may be missing. It is then read as seconds, with a warning in the log.
pub(crate) mod default_unit {
    pub(crate) use super::with_unit::serialize;
    use super::*;

    pub(crate) fn deserialize<'de, T, D>(from: D) -> Result<T, D::Error>
    where
        T: DefaultUnit<Err: fmt::Display>,
        D: Deserializer<'de>,
    {
        parse(&String::deserialize(from)?)
    }

    pub(super) fn parse<T: DefaultUnit<Err: fmt::Display>, E: serde::de::Error>(text: &str) -> Result<T, E> {
        let Some(assumed) = AssumedUnit::<T>::parse(text) else { return text.parse().map_err(E::custom) };
        tracing::warn!("parameter of a call: {}", assumed.warning);
        Ok(assumed.value)
    }
}

/// The same as [`default_unit`], for an optional quantity.
pub(crate) mod default_unit_opt {
    pub(crate) use super::with_unit_opt::serialize;
    use super::*;

    pub(crate) fn deserialize<'de, T, D>(from: D) -> Result<Option<T>, D::Error>
    where
        T: DefaultUnit<Err: fmt::Display>,
        D: Deserializer<'de>,
    {
        Option::<String>::deserialize(from)?.as_deref().map(default_unit::parse).transpose()
    }
}

macro_rules! json_as_text {
    ($type:ident, $name:literal, $description:literal) => {
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                with_unit::deserialize(from)
            }
        }

        impl JsonSchema for $type {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                $name.into()
            }

            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                schemars::json_schema!({ "type": "string", "description": $description })
            }
        }
    };
}

json_as_text!(CidText, "Cid", "A CID as text.");
json_as_text!(CidPath, "CidPath", "A CID, or names below one: CID/a/b.");
json_as_text!(Ticket, "Ticket", "A ticket as `pop_share` makes it.");

#[cfg(test)]
mod tests {
    #[test]
    fn only_durations_are_read_without_a_unit() {
        fn is_same<T: serde::de::DeserializeOwned + PartialEq>(without: &str, with: &str) -> bool {
            let parse = |json: &str| serde_json::from_str::<T>(json).unwrap();
            parse(without) == parse(with)
        }
        assert!(is_same::<crate::OffParams>(r#"{"drain": "10"}"#, r#"{"drain": "10s"}"#));
        assert!(is_same::<crate::CommitParams>(r#"{"backoff": "5"}"#, r#"{"backoff": "5s"}"#));
        let amount =
            serde_json::from_str::<crate::WalletPayParams>(r#"{"from": "a", "to": "b", "amount": "0.5"}"#);
        assert!(amount.unwrap_err().to_string().contains("has no unit"));
    }
}
