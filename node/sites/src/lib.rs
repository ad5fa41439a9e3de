//! Sites: host names with a history of deployed roots.
//!
//! The history of a site is a folder of shared records, and its last record is the current version. A deploy first stores
//! the files on this node, on the other members and in the backing store. Then it appends one record, so a crash leaves
//! either version.
//!
//! What a version needs is in one directory, its bundle. Only bundles are pinned, and each belongs to one site, so these
//! pins never collide with those of the owner or of another site. One task for each site derives the pins from the records.

mod absent_code;
mod access;
mod access_records;
mod adoption;
mod aliases;
mod announced;
mod announcement;
mod archive;
mod archive_file;
mod browser_code;
mod bundle;
mod catch_up;
mod comparison;
mod confirmation;
mod conflicts;
mod denied_variants;
mod deploy;
mod deployed_blocks;
mod deployed_roots;
mod encrypted_copy;
mod ended_roots;
mod expiry;
mod fallback;
mod file_removal;
mod file_tree;
mod findings;
mod folder_scan;
mod folder_state;
mod folders;
mod git_ignored;
mod hidden_files;
mod history;
mod host_files;
mod host_settings;
mod html_tags;
mod imported_modules;
mod late_folders;
mod leaked_directory;
mod leftovers;
mod links;
mod migrate;
mod netlify;
mod older_members;
mod overflow;
mod pins;
mod prepare;
mod previews;
mod protections;
mod publish_list;
mod remaining_copies;
mod removal;
mod removed_files;
mod repair;
mod restriction;
mod rollback;
mod room;
mod routes;
mod rule_files;
mod script_tokens;
mod script_urls;
mod sealing;
mod search_budget;
mod seen;
mod server_code;
mod server_folders;
mod server_signs;
mod site_removal;
mod sites;
mod substitute;
mod summary;
mod switch;
mod symlinks;
mod terms;
#[cfg(test)]
mod test_sites;
mod undone;
mod unprotected;
mod variants;
mod version_files;
mod withdrawn_blocks;
mod working_folder;
mod zone_paths;

/// Items for the other crates of this workspace. They can change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::access::{
        change_access, has_older_credentials, is_private, is_restricted, is_site, private_sites,
        set_earlier_private_sites, set_outdated_members, site_guards,
    };
    pub use crate::access_records::delete_entries_of_replaced_sites;
    pub use crate::access_records::removed_site::{is_site_continued, site_removal_after};
    pub use crate::archive_file::{is_archive, open_archive};
    pub use crate::catch_up::missed_removals;
    pub use crate::comparison::{UploadComparison, compare_upload};
    pub use crate::denied_variants::variant_search;
    pub use crate::deploy::deploy_beside_zones;
    pub use crate::encrypted_copy::encrypted_copy;
    pub use crate::file_removal::remove_file;
    pub use crate::findings::{failing_sites, halted_findings, site_findings};
    pub use crate::folder_scan::{check_folder, folder_fingerprint};
    pub use crate::folder_state::FolderSource;
    pub use crate::folders::{
        DEPLOY_CHECK, declare_folders, deploy_folders, failed_folders, folder_finding, is_deploying_at_start,
        left_behind_findings, stalled_folders,
    };
    pub use crate::late_folders::deploy_late_folders;
    pub use crate::older_members::set_older_holders;
    pub use crate::restriction::has_public_versions;
    pub use crate::routes::{SiteRoute, is_from_member, served_names, site_route, subscribe_served};
    pub use crate::site_removal::check_token_deploy;
    pub use crate::sites::{current_bundles, site_access, site_counters, site_history, site_roots};
    pub use crate::zone_paths::{ZonePath, hidden_folders};
}

pub use self::adoption::ForeignSite;
pub use self::archive::Archive;
pub use self::deploy::DeploySource;
pub use self::previews::preview_host;
pub use self::sites::{Parts, Sites, parse_name};
