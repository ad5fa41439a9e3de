//! What stops a deploy: the table of private files, and the rules with which other hosts protect pages.

pub(crate) mod copies;
pub(crate) mod first_bytes;
pub(crate) mod git_ignored;
pub(crate) mod jupyter_lite;
pub(crate) mod matches;
pub(crate) mod patterns;
pub(crate) mod project;
pub(crate) mod protections;
pub(crate) mod publish_list;
pub(crate) mod refusal;
pub(crate) mod site_types;
pub(crate) mod source;
pub(crate) mod table;
