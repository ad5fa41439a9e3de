//! The bytes of each version of an object, and which versions a response may have.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Result, bail, ensure};
use pop_testkit::http::HttpResponse;
use pop_testkit::random_bytes;

/// The size of the largest object in bytes.
pub(super) const MAX_SIZE: usize = 8 << 20;

/// An error that no kill can explain.
#[derive(Debug)]
pub(super) struct Violation(pub(super) String);

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Violation {}

/// Random bytes, of which each version of an object is another part.
pub(super) struct Filler(Vec<u8>);

impl Filler {
    pub(super) fn new(seed: u64) -> Self {
        Self(random_bytes(2 * MAX_SIZE, seed))
    }

    /// Returns the first `size` bytes of a version of the object `id`.
    pub(super) fn bytes(&self, id: u64, version: u64, size: usize) -> &[u8] {
        // An odd factor gives each version of an object another start.
        let start = id.wrapping_mul(0x9e37_79b9).wrapping_add(version.wrapping_mul(1_000_003));
        &self.0[usize::try_from(start % u64::from(u32::MAX)).unwrap_or_default() % MAX_SIZE..][..size]
    }
}

/// The versions of something that one thread changes while others read it.
#[derive(Debug, Default)]
pub(super) struct Versions {
    /// The last version that was begun.
    latest: AtomicU64,
    /// The last version that all running members have confirmed.
    confirmed: AtomicU64,
    /// The last version that all members have confirmed. Even a member that has just started must know it.
    confirmed_by_all: AtomicU64,
}

/// The oldest versions that a request may get.
#[derive(Debug, Clone, Copy)]
pub(super) struct OldestVersions {
    running: u64,
    restarted: u64,
}

impl Versions {
    pub(super) fn latest(&self) -> u64 {
        self.latest.load(Ordering::SeqCst)
    }

    /// Begins a new version and returns it.
    pub(super) fn advance(&self) -> u64 {
        self.latest.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Records that the latest version was confirmed.
    pub(super) fn confirm(&self, is_by_all: bool) {
        self.confirmed.store(self.latest(), Ordering::SeqCst);
        if is_by_all {
            self.confirmed_by_all.store(self.latest(), Ordering::SeqCst);
        }
    }

    /// Returns the oldest versions for a request that begins now.
    pub(super) fn oldest(&self) -> OldestVersions {
        let restarted = self.confirmed_by_all.load(Ordering::SeqCst);
        OldestVersions { running: self.confirmed.load(Ordering::SeqCst), restarted }
    }
}

/// What a response must contain.
pub(super) struct ExpectedBody<'a> {
    pub(super) filler: &'a Filler,
    pub(super) id: u64,
    pub(super) range: Range<usize>,
    pub(super) status: u16,
    pub(super) oldest: OldestVersions,
}

impl ExpectedBody<'_> {
    /// Compares every byte of a response. `latest` is the last version that was begun when it ended, and `was_down`
    /// tells whether the node that has sent it may have missed a change.
    pub(super) fn check(&self, response: &HttpResponse, latest: u64, was_down: bool) -> Result<()> {
        let HttpResponse { head, body, is_complete } = response;
        let describe = |what: &str| format!("{what}, {} bytes after {:?}", body.len(), head.text);
        ensure!(head.status < 400, "status {}: {}", head.status, response.text().trim());
        let is_equal = |version: &u64| {
            let expected = &self.filler.bytes(self.id, *version, self.range.end)[self.range.start..];
            if *is_complete { expected == body } else { expected.starts_with(body) }
        };
        let version = (0..=latest).rev().find(is_equal).filter(|_| head.status == self.status);
        let Some(version) = version else { bail!(Violation(describe("wrong content"))) };
        let oldest = if was_down { self.oldest.restarted } else { self.oldest.running };
        ensure!(
            version >= oldest,
            Violation(describe(&format!("version {version} after {oldest} was confirmed")))
        );
        ensure!(*is_complete, describe("an incomplete response"));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_confirmed_version_passes_and_no_kill_explains_wrong_bytes() {
        let (filler, versions) = (Filler::new(1), Versions::default());
        for is_by_all in [true, false] {
            versions.advance();
            versions.confirm(is_by_all);
        }
        let expected =
            ExpectedBody { filler: &filler, id: 7, range: 0..100, status: 200, oldest: versions.oldest() };
        let (passes, error, violation) = (None, Some(false), Some(true));
        for (status, version, declared, sent, was_down, outcome) in [
            (200, 2, 100, 100, false, passes),
            (200, 3, 100, 100, false, passes),
            (200, 4, 100, 100, true, violation),
            (200, 1, 100, 100, false, violation),
            (200, 1, 100, 100, true, passes),
            (200, 0, 100, 100, true, violation),
            (200, 2, 100, 60, true, error),
            (200, 4, 100, 60, true, violation),
            (200, 2, 60, 60, true, violation),
            (206, 2, 100, 100, true, violation),
            (502, 2, 0, 0, true, error),
        ] {
            let head = format!("HTTP/1.1 {status} x\r\ncontent-length: {declared}\r\n\r\n");
            let response =
                HttpResponse::parse(&[head.as_bytes(), filler.bytes(7, version, sent)].concat(), false);
            let found =
                expected.check(&response.unwrap(), 3, was_down).err().map(|error| error.is::<Violation>());
            assert_eq!(found, outcome, "status {status}, version {version}, {sent} of {declared} bytes");
        }
    }
}
