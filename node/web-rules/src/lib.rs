//! The rules for serving content that do not depend on a server: which content a path names, whether it may leave the
//! node, and how a request waits for missing blocks.
//!
//! The HTTP gateway shares them with the parts of the node that retrieve content, or send it to peers.

mod access;
mod body_key;
mod cid;
mod derived_files;
pub mod geo;
mod header_fields;
mod host_name;
mod lists;
mod password_hash;
mod path_pattern;
mod redirects;
mod retrieval;
mod signed_url;
mod site_rules;
mod url_path;

pub use crate::access::{
    AUTH_AT_HOLDER, AccessRule, AccessRules, ClientOrigin, Condition, MAX_ENTRIES, Opening, Protection,
    RequestRate, Source, SourcedEntry, SpelledPath, upgrade_entries, without_auth_url,
};
pub use crate::body_key::BodyKey;
pub use crate::cid::{MAX_LABEL, is_ipns_label, is_ipns_name, parse_any_base};
pub use crate::derived_files::{derived_from, with_derived};
pub use crate::header_fields::{RequestCookie, coding_weight, cookies, if_range_holds, remove_cookie};
pub use crate::host_name::{ALL_PREVIEWS, is_host_name};
pub use crate::lists::{ContentLists, Denied, DenyList, ListError};
pub use crate::password_hash::{KnownPassword, PasswordHash};
pub use crate::path_pattern::{PathPattern, Placeholders, RulePath};
pub use crate::redirects::{RedirectRule, check_redirects};
pub use crate::retrieval::{
    ContentOffer, Retrieval, RetrievalError, RetrievalProgress, RetrievalRequest, SharedBlocks, as_text,
};
pub use crate::signed_url::{SignatureError, SigningKeys, without_signature};
pub use crate::site_rules::{
    DeployedSite, HeaderChanges, NEVER_SERVED, Remark, RemarkKind, RuleAction, RuleOutcome, RuleRequest,
    SiteHeaders, SiteRedirects, outlasts_deploy,
};
pub use crate::url_path::{DecodedPath, PathError, decode_path, encode_path, encode_segment};
