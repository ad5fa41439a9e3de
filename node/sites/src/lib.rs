//! Sites: host names with a history of deployed roots.
//!
//! The history of a site is a folder of shared records, and its last record is the current version. A deploy first stores
//! the files on this node, on the other members and in the backing store. Then it appends one record, so a crash leaves
//! either version.
//!
//! What a version needs is in one directory, its bundle. Only bundles are pinned, so these pins never collide with those of the
//! owner. One task for each site derives the pins from the records.
//!
//! A version has only files. Who may read them is a matter of the host, which [`SiteHosts`] reports.

mod aliases;
mod archive;
mod bundle;
mod cluster;
mod deploy;
mod deploy_memory;
mod files;
mod findings;
mod folders;
mod hidden_files;
mod hosts;
pub mod migrate;
mod private_files;
mod records;
mod routes;
mod sites;
mod storage;
mod summary;
#[cfg(test)]
mod test_sites;
mod versions;
mod walk;

pub use self::archive::Archive;
pub use self::archive::archive_file::{is_archive, open_archive};
pub use self::cluster::adoption::ForeignSite;
pub use self::deploy::DeployOptions;
pub use self::deploy::import::DeploySource;
pub use self::deploy::names::{NameReview, review_names};
pub use self::deploy::previews::preview_host;
pub use self::deploy::updates::UpdateOptions;
pub use self::deploy::zone_paths::ZonePath;
pub use self::folders::{DEPLOY_CHECK, folder_finding};
pub use self::hosts::{Privacy, Secrecy, SiteHosts};
pub use self::records::continuation::is_site_continued;
pub use self::records::keys::{preview_names, site_of};
pub use self::routes::SiteRoute;
pub use self::sites::folder_state::FolderSource;
pub use self::sites::{Parts, Sites, parse_name};
pub use self::walk::fingerprint::{check_folder, folder_fingerprint};
