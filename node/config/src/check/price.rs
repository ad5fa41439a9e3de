//! Checks the settings of the price against each other.

use pop_units::ConfiguredPrice;

use super::ConfigCheckError;
use crate::Config;

impl Config {
    /// Checks that a price in another currency has exactly one exchange rate.
    pub(super) fn check_price(&self) -> Result<(), ConfigCheckError> {
        let (has_rate, has_url) = (self.price_rate.is_some(), self.price_rate_url.is_some());
        let wrong = |key, why: &str| Err(ConfigCheckError::Wrong { key, why: why.to_owned() });
        match &self.price {
            _ if has_rate && has_url => {
                Err(ConfigCheckError::Excludes { key: "price_rate", other: "price_rate_url" })
            }
            ConfiguredPrice::Fil(_) if has_url => {
                wrong("price_rate_url", "the price is in FIL and needs no exchange rate")
            }
            ConfiguredPrice::Fil(_) => Ok(()),
            ConfiguredPrice::Currency(price) if !has_rate && !has_url => {
                match price.currency().likely_meaning() {
                    Some(meant) => wrong(
                        "price",
                        &format!("unknown currency {}: did you mean {meant}?", price.currency()),
                    ),
                    None => Err(ConfigCheckError::Needs {
                        key: "a price in another currency",
                        needs: "price_rate or price_rate_url",
                    }),
                }
            }
            ConfiguredPrice::Currency(price) => {
                let rate = self.price_rate.as_ref();
                if rate.is_some_and(|rate| rate.currency() != price.currency()) {
                    return wrong("price_rate", "the price has another currency");
                }
                let url = self.price_rate_url.as_deref();
                if url.is_some_and(|url| !url.starts_with("https://") && !url.starts_with("http://")) {
                    return wrong("price_rate_url", "a URL starts with https:// or http://");
                }
                if has_url && self.price_rate_path.is_empty() {
                    return Err(ConfigCheckError::Needs { key: "price_rate_url", needs: "price_rate_path" });
                }
                if has_url && !self.price_rate_path.starts_with('/') {
                    return wrong("price_rate_path", "write it like /filecoin/usd");
                }
                Ok(())
            }
        }
    }
}
