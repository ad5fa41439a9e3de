//! Small named records that all members of a cluster share, such as the versions of sites and the purges of zones.
//!
//! Each member has all records in memory and on disk, and may write at any time. Members that have seen the same
//! writes have the same records, in whatever order the writes arrived:
//!
//! - Of two records with the same key, the one with the greater [`Stamp`] stays. A write gets a greater stamp than all
//!   records that its node has, so a slow clock cannot make it lose against them.
//! - A key that ends with `/` is a folder. Its record replaces all older records below it. So one record deletes a
//!   site with its history, or folds all purges of a zone into one.
//! - A deletion is a record too, and never expires, so a member that returns cannot bring anything back.
//! - The records in [`CACHE_FOLDER`] are purges, of which none may lose. One replaces only those of its own writer, so
//!   each reaches all members whatever its stamp. [`Records::fold`] replaces those of all writers.
//! - In a cluster with tickets, a record has the signature of its writer, and counts only while that member may write it.
//!
//! For a history, [`Records::append`] gives each write a key of its own, so that simultaneous ones are all kept, and
//! [`Records::trim`] bounds it.
//!
//! ```no_run
//! # async fn deploy(records: pop_cluster::records::Records) -> Result<(), pop_cluster::records::RecordError> {
//! records.append("site/www.example/", b"a root".to_vec()).await?;
//! records.trim("site/www.example/", 100).await?;
//! let missing = records.replicated().await.missing;
//! let current = records.last("site/www.example/");
//! # Ok(()) }
//! ```

mod cluster_records;
mod decision;
pub(crate) mod entry_keys;
mod feed;
mod long_value;
mod members;
mod membership;
pub mod migrate;
mod record;
mod record_change;
mod replica;
mod resolution;
mod shared;
mod signature;
mod storage;
mod table;
#[cfg(test)]
mod tests;
mod view_marks;
mod writers;

pub use self::cluster_records::ClusterRecords;
pub use self::feed::{Feed, MAX_UPDATE};
pub use self::long_value::LongValue;
pub use self::members::{BACKING_STORE, Confirmations};
pub use self::membership::MemberRole;
pub use self::record::{CACHE_FOLDER, MAX_KEY, MAX_VALUE, MEMBER_FOLDER, Record, RecordError, Stamp, Update};
pub use self::record_change::RecordChange;
pub use self::replica::{MissedChange, RecordSender};
pub use self::shared::{MAX_RECORDS, RecordOptions, Records};
pub use self::signature::{MemberIdentity, MemberKeys};
