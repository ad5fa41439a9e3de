//! The settings that accept a number without a unit, with a warning. All others refuse it.

use std::borrow::Cow;

use pop_units::{
    AssumedUnit, AttoFil, ByteCount, ByteRate, ConfiguredPrice, DefaultUnit, HumanDuration, PricePerByte,
};

/// Returns the value of a setting with its unit, and a warning if the unit was missing.
pub(super) fn add_missing_unit<'a>(key: &str, text: &'a str) -> (Cow<'a, str>, Option<String>) {
    let completed = match key {
        // A smaller number does not mean bytes. The parser refuses it, and suggests a unit.
        "capacity" => complete(text, |size: &ByteCount| *size >= ByteCount::MIB),
        "upload_limit" | "upload_quota" => complete::<ByteCount>(text, |_| true),
        "up_limit" | "down_limit" => complete::<ByteRate>(text, |_| true),
        "replicate_interval" | "gateway_timeout" => complete::<HumanDuration>(text, |_| true),
        "max_spend_per_day" | "gateway_fetch_spend" => complete::<AttoFil>(text, |_| true),
        "max_price" => complete::<PricePerByte>(text, |_| true),
        "price" => complete::<ConfiguredPrice>(text, |_| true),
        _ => None,
    };
    completed.map_or((text.into(), None), |(text, warning)| (text.into(), Some(warning)))
}

/// Returns a number with the default unit of `T` and the warning for it, if the result is plausible.
fn complete<T: DefaultUnit>(text: &str, is_plausible: fn(&T) -> bool) -> Option<(String, String)> {
    let assumed = AssumedUnit::<T>::parse(text).filter(|assumed| is_plausible(&assumed.value))?;
    Some((assumed.text, assumed.warning))
}
