//! The 24-hour quota of an uploader.
//!
//! The bytes of a running upload are reserved. If it is stored, they count toward the quota for 24 hours; otherwise
//! they are released. To limit memory, stored bytes are grouped into intervals of ten minutes, and expire 24 hours
//! after the end of their interval.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use pop_units::ByteCount;

/// The time for which stored bytes count toward the quota.
pub(crate) const WINDOW: Duration = Duration::from_secs(24 * 3600);
/// The length of the intervals into which stored bytes are grouped, so that there are at most 145 entries.
pub(crate) const GRANULARITY: Duration = Duration::from_secs(600);

/// The number of bytes that one uploader has stored or reserved.
#[derive(Clone, Debug, Default)]
pub(crate) struct UploadQuota {
    stored: VecDeque<StoredBytes>,
    /// Bytes of running uploads.
    reserved: ByteCount,
}

/// The number of bytes that an uploader has stored within an interval of length [`GRANULARITY`].
#[derive(Clone, Copy, Debug)]
struct StoredBytes {
    /// The end of the interval.
    until: Instant,
    bytes: ByteCount,
}

impl StoredBytes {
    /// Returns the time from which these bytes no longer count for the uploader's quota.
    fn expires_at(&self) -> Instant {
        self.until + WINDOW
    }
}

/// The error for an upload that exceeds the uploader's quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuotaExceeded {
    /// The upload is larger than the whole quota.
    Never,
    /// The upload will fit in the quota after this time, unless something else is stored before.
    Until(Duration),
}

impl UploadQuota {
    /// Reserves `more` bytes of the quota for an upload that has already reserved `reserved_before`.
    ///
    /// # Errors
    /// The quota is exceeded.
    pub(crate) fn reserve_bytes(
        &mut self,
        reserved_before: ByteCount,
        more: ByteCount,
        limit: ByteCount,
        now: Instant,
    ) -> Result<(), QuotaExceeded> {
        if reserved_before.saturating_add(more) > limit {
            return Err(QuotaExceeded::Never);
        }
        self.remove_expired(now);
        let used = self.used_bytes().saturating_add(more);
        if used <= limit {
            self.reserved = self.reserved.saturating_add(more);
            return Ok(());
        }
        Err(QuotaExceeded::Until(self.time_until_available(used.saturating_sub(limit), now)))
    }

    /// Ends an upload that has reserved `reserved` bytes. If `is_stored` is true, these bytes continue to use the quota
    /// until they expire.
    pub(crate) fn end_upload(&mut self, reserved: ByteCount, is_stored: bool, now: Instant) {
        self.reserved = self.reserved.saturating_sub(reserved);
        if !is_stored || reserved.is_zero() {
            return;
        }
        match self.stored.back_mut() {
            Some(last) if now < last.until => last.bytes = last.bytes.saturating_add(reserved),
            _ => self.stored.push_back(StoredBytes { until: now + GRANULARITY, bytes: reserved }),
        }
    }

    /// Returns whether the uploader has neither stored nor reserved any bytes.
    pub(crate) fn is_unused(&mut self, now: Instant) -> bool {
        self.remove_expired(now);
        self.stored.is_empty() && self.reserved.is_zero()
    }

    /// Returns the number of stored and reserved bytes, which count for the quota.
    fn used_bytes(&self) -> ByteCount {
        self.stored.iter().fold(self.reserved, |sum, stored| sum.saturating_add(stored.bytes))
    }

    /// Removes the stored bytes that no longer count for the quota.
    fn remove_expired(&mut self, now: Instant) {
        while self.stored.front().is_some_and(|first| first.expires_at() <= now) {
            self.stored.pop_front();
        }
    }

    /// Returns the time until `missing` more bytes of the quota are free. Assumes that running uploads are stored.
    fn time_until_available(&self, missing: ByteCount, now: Instant) -> Duration {
        let mut freed = ByteCount::ZERO;
        for stored in &self.stored {
            freed = freed.saturating_add(stored.bytes);
            if freed >= missing {
                return stored.expires_at().saturating_duration_since(now);
            }
        }
        WINDOW
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LIMIT: ByteCount = ByteCount::new(1000);

    fn bytes(count: u64) -> ByteCount {
        ByteCount::new(count)
    }

    #[test]
    fn only_stored_bytes_count_and_they_expire_after_a_day() {
        let (mut quota, start) = (UploadQuota::default(), Instant::now());
        quota.reserve_bytes(ByteCount::ZERO, bytes(900), LIMIT, start).unwrap();
        quota.end_upload(bytes(900), false, start);
        quota.reserve_bytes(ByteCount::ZERO, bytes(900), LIMIT, start).unwrap();
        quota.end_upload(bytes(900), true, start);
        let later = QuotaExceeded::Until(WINDOW + GRANULARITY);
        assert_eq!(quota.reserve_bytes(ByteCount::ZERO, bytes(200), LIMIT, start), Err(later));
        assert_eq!(quota.reserve_bytes(ByteCount::ZERO, bytes(100), LIMIT, start), Ok(()));
        quota.end_upload(bytes(100), false, start);
        assert_eq!(
            quota.reserve_bytes(ByteCount::ZERO, bytes(200), LIMIT, start + WINDOW + GRANULARITY),
            Ok(())
        );
    }

    #[test]
    fn running_uploads_share_the_quota() {
        let (mut quota, now) = (UploadQuota::default(), Instant::now());
        quota.reserve_bytes(ByteCount::ZERO, bytes(600), LIMIT, now).unwrap();
        assert_eq!(
            quota.reserve_bytes(ByteCount::ZERO, bytes(600), LIMIT, now),
            Err(QuotaExceeded::Until(WINDOW))
        );
        quota.end_upload(bytes(600), false, now);
        assert_eq!(quota.reserve_bytes(ByteCount::ZERO, bytes(600), LIMIT, now), Ok(()));
    }

    #[test]
    fn an_upload_over_the_whole_quota_never_fits() {
        let (mut quota, now) = (UploadQuota::default(), Instant::now());
        assert_eq!(quota.reserve_bytes(ByteCount::ZERO, bytes(1001), LIMIT, now), Err(QuotaExceeded::Never));
        quota.reserve_bytes(ByteCount::ZERO, bytes(1000), LIMIT, now).unwrap();
        assert_eq!(quota.reserve_bytes(bytes(1000), bytes(1), LIMIT, now), Err(QuotaExceeded::Never));
        assert_eq!(
            quota.reserve_bytes(ByteCount::ZERO, ByteCount::new(u64::MAX), LIMIT, now),
            Err(QuotaExceeded::Never)
        );
        assert!(!quota.is_unused(now));
    }

    proptest! {
        /// Compares the quota with a complete list of stored uploads.
        #[test]
        fn no_window_stores_more_than_the_limit(
            uploads in prop::collection::vec((0_u64..20_000, 0_u64..700, any::<bool>()), 1..120),
        ) {
            let start = Instant::now();
            let (mut quota, mut log, mut now) = (UploadQuota::default(), Vec::<(Instant, u64)>::new(), start);
            for (wait, size, is_stored) in uploads {
                now += Duration::from_secs(wait);
                let in_window = |within: Duration| -> u64 {
                    log.iter().filter(|(at, _)| now - *at < within).map(|(_, size)| size).sum()
                };
                match quota.reserve_bytes(ByteCount::ZERO, bytes(size), LIMIT, now) {
                    Ok(()) => {
                        quota.end_upload(bytes(size), is_stored, now);
                        if is_stored {
                            log.push((now, size));
                            prop_assert!(log.iter().filter(|(at, _)| now - *at < WINDOW).map(|(_, s)| s).sum::<u64>() <= 1000);
                        }
                    }
                    Err(QuotaExceeded::Until(wait)) => {
                        // Rejected only if a slightly longer window is full, and accepted after the returned time.
                        prop_assert!(in_window(WINDOW + GRANULARITY) + size > 1000);
                        prop_assert!(wait <= WINDOW + GRANULARITY);
                        let mut then = quota.clone();
                        prop_assert_eq!(then.reserve_bytes(ByteCount::ZERO, bytes(size), LIMIT, now + wait), Ok(()));
                    }
                    Err(QuotaExceeded::Never) => prop_assert!(false, "700 fit"),
                }
                prop_assert!(quota.stored.len() <= 146);
            }
            prop_assert!(quota.is_unused(now + WINDOW + GRANULARITY));
        }
    }
}
