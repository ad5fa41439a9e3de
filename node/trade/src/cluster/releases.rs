//! Which members of a seed run a release before 0.1.2. They have no profiles, so only their protocols show that.
//!
//! A record tells it to the members that have not met them, and outlasts any absence.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use pop_records::internal::ClusterRecords;
use pop_records::{RecordError, Records};
use pop_store::Batch;

use super::SharedCache;
use super::link::MemberLink;

/// The table with an empty row for each member of the seed that took signed records when it was last reached, by its peer ID.
const UPGRADED_TABLE: &str = "cluster-upgraded";
/// The folder of the records. A key goes on with the peer ID, and a value is the last contact in seconds since 1970.
const FOLDER: &str = "older-member/";
/// How exactly a record keeps that time.
const RENEWAL: Duration = Duration::from_secs(24 * 3600);

/// Notes the release of a member that was just reached. If the future is dropped, the next substream does that.
pub(super) async fn save(cache: &SharedCache, link: &MemberLink, is_outdated: bool) {
    link.is_outdated.store(is_outdated, Ordering::Relaxed);
    if !cache.seed.contains(&link.peer) {
        return;
    }
    let row = if is_outdated {
        Batch::new().delete(UPGRADED_TABLE, &link.id)
    } else {
        Batch::new().put(UPGRADED_TABLE, &link.id, [])
    };
    let shared = &cache.client.shared;
    let state = shared.store.state();
    // After a failure, the next substream writes it again.
    let _ = shared.pool.run(move || state.apply_unsynced(row)).await;
}

/// Makes the record of a connected member agree with its release. If the future is dropped, the next call continues.
pub(super) async fn correct_record(cache: &SharedCache, records: &Records, link: &MemberLink) {
    if !link.is_outdated.load(Ordering::Relaxed) {
        if is_recorded(records, link)
            && let Err(error) = records.delete(&key(link)).await
        {
            tracing::debug!(member = link.name, %error, "cannot record the upgrade of a member");
        }
    } else if cache.seed.contains(&link.peer) && !is_within(last_contact(records, link), RENEWAL) {
        share(records, link, SystemTime::now()).await;
    }
}

/// Takes a member from an earlier run for outdated, unless it has shown otherwise. Blocks the thread.
pub(super) fn load(cache: &SharedCache, records: &Records, link: &MemberLink) {
    if ClusterRecords(records).earlier_contact(&link.name).is_some() {
        let row = cache.client.shared.store.state().get(UPGRADED_TABLE, link.id.as_bytes());
        link.is_outdated.store(!matches!(row, Ok(Some(_))), Ordering::Relaxed);
    }
}

/// Writes the records for the outdated members from an earlier run, of which no member knows more. Cancel safe.
pub(super) async fn share_earlier(cache: &SharedCache, records: &Records, links: &[Arc<MemberLink>]) {
    records.caught_up().await;
    for link in links.iter().filter(|link| cache.seed.contains(&link.peer)) {
        if let Some(contact) = ClusterRecords(records).earlier_contact(&link.name)
            && may_be_outdated(records, link)
            && !is_recorded(records, link)
        {
            share(records, link, contact).await;
        }
    }
}

/// Returns whether a member ran such a release when any member last reached it, however long ago that is.
fn may_be_outdated(records: &Records, link: &MemberLink) -> bool {
    let is_reached = link.is_connected.borrow().is_some();
    let is_withdrawn = !is_reached && ClusterRecords(records).deletion(&key(link)).is_some();
    is_recorded(records, link) || (link.is_outdated.load(Ordering::Relaxed) && !is_withdrawn)
}

/// Like [`may_be_outdated`], unless the member is away for longer than `max_absence`, which is at least a week.
pub(super) fn is_outdated(records: &Records, link: &MemberLink, max_absence: Duration) -> bool {
    let cluster = ClusterRecords(records);
    let contact = last_contact(records, link).max(cluster.earlier_contact(&link.name));
    (cluster.has_met(&link.name) || is_within(contact, max_absence)) && may_be_outdated(records, link)
}

/// Tells all members that an absent one has left. If the future is dropped, that may still happen.
pub(super) async fn forget(records: &Records, link: &MemberLink) -> Result<(), RecordError> {
    records.delete(&key(link)).await?;
    records.forget_holder(&link.name).await;
    Ok(())
}

async fn share(records: &Records, link: &MemberLink, contact: SystemTime) {
    // After a restart, any record would count as a sign that the backing store was read.
    if records.is_blank() {
        return;
    }
    let seconds = contact.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    if let Err(error) = records.put(&key(link), seconds.to_string().into_bytes()).await {
        tracing::debug!(member = link.name, %error, "cannot record the release of a member");
    }
}

fn is_recorded(records: &Records, link: &MemberLink) -> bool {
    records.get(&key(link)).is_some()
}

fn last_contact(records: &Records, link: &MemberLink) -> Option<SystemTime> {
    let seconds = str::from_utf8(&records.get(&key(link))?.value).ok()?.parse().ok()?;
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}

/// Returns whether a time is at most `age` ago. Another member's clock can be ahead.
fn is_within(time: Option<SystemTime>, age: Duration) -> bool {
    time.is_some_and(|time| time.elapsed().unwrap_or_default() <= age)
}

fn key(link: &MemberLink) -> String {
    format!("{FOLDER}{}", link.id)
}
