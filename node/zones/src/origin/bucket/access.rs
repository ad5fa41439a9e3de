//! What the answers of a bucket have shown about the node's access to it: a state machine without I/O.

use std::time::{Duration, Instant};

use http::Uri;

use super::answer::{BucketRefusal, BucketVerdict};

/// How long a denial causes no further check, so that a scanner for missing pages adds few requests.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The state of one bucket for one identity.
#[derive(Default)]
pub(super) struct BucketAccess {
    /// The object that was read last.
    pub(super) readable: Option<Uri>,
    checked: Option<Instant>,
    pub(super) problem: Option<AccessProblem>,
}

/// The reason why a bucket seems to serve nothing, with the next step.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum AccessProblem {
    #[error(transparent)]
    Refused(BucketRefusal),
    #[error("no credentials for S3: {0}")]
    Credentials(String),
    /// The URL is that of the last key.
    #[error(
        "the bucket answers AccessDenied for every key that was tried; allow s3:GetObject, and s3:ListBucket so that \
         it reports a missing key as missing"
    )]
    Denied(Uri),
    #[error("the origin answers without an ETag, unlike a bucket; give --origin the address of the S3 API")]
    NoBucket,
    #[error(
        "a test request has not ended in time; check that this machine reaches the bucket, and that the node has \
         AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or the zone has --s3-profile"
    )]
    Stalled,
}

impl BucketAccess {
    /// Records the answer for an object. A denial alone is no problem, because the key may be missing.
    pub(super) fn record(&mut self, url: &Uri, verdict: &BucketVerdict) {
        match verdict {
            BucketVerdict::Readable => {
                self.readable = Some(url.clone());
                self.problem = None;
            }
            BucketVerdict::Refused(refusal) => self.problem = Some(AccessProblem::Refused(refusal.clone())),
            // With only the right to list, missing keys are reported, and all others are denied.
            BucketVerdict::Missing => {
                self.problem
                    .take_if(|problem| !matches!(&*problem, AccessProblem::Denied(key) if key != url));
            }
            BucketVerdict::Denied => {
                self.problem.take_if(|problem| !matches!(problem, AccessProblem::Denied(_)));
            }
            BucketVerdict::Untagged | BucketVerdict::Other => {}
        }
    }

    /// Returns whether a denial is to be checked with another key. Without a key that was readable, it always is, so
    /// that the problem shows at once.
    pub(super) fn begin_check(&mut self, now: Instant) -> bool {
        let is_recent = self.checked.is_some_and(|at| now < at + CHECK_INTERVAL);
        let is_due = !is_recent || (self.readable.is_none() && self.problem.is_none());
        if is_due {
            self.checked = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_ends_with_an_object_or_when_its_key_is_reported_as_missing() {
        for (path, verdict, remains) in [
            ("/other", BucketVerdict::Missing, true),
            ("/other", BucketVerdict::Denied, true),
            ("/other", BucketVerdict::Other, true),
            ("/other", BucketVerdict::Readable, false),
            ("/denied", BucketVerdict::Missing, false),
        ] {
            let problem = Some(AccessProblem::Denied(Uri::from_static("/denied")));
            let mut access = BucketAccess { problem, ..BucketAccess::default() };
            access.record(&Uri::from_static(path), &verdict);
            assert_eq!(access.problem.is_some(), remains, "{path} {verdict:?}");
        }
    }

    #[test]
    fn denials_are_checked_once_in_an_interval() {
        let mut access = BucketAccess::default();
        access.record(&Uri::from_static("/a"), &BucketVerdict::Readable);
        let start = Instant::now();
        let checks = [0, 9, 10].map(|second| access.begin_check(start + Duration::from_secs(second)));
        assert_eq!(checks, [true, false, true]);
    }
}
