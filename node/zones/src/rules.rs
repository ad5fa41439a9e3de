//! The rules of a shared HTTP cache, without I/O. Sections are those of RFC 9111 unless another RFC is named.

pub(crate) mod bucket;
pub(crate) mod compression;
pub(crate) mod credentials;
pub(crate) mod directives;
pub(crate) mod entity_tags;
pub(crate) mod fields;
pub(crate) mod freshness;
pub(crate) mod location;
pub(crate) mod range;
pub(crate) mod segments;
pub(crate) mod signature;
pub(crate) mod terms;
#[cfg(test)]
mod tests;
pub(crate) mod validation;
pub(crate) mod vary;
