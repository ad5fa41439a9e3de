//! A reader for gzip that accepts zeros after the last member. `bsdtar` adds them when it writes to a pipe.

use std::io::{self, BufRead, BufReader, Read};

use flate2::bufread::GzDecoder;

use super::MAX_PADDING;

/// The decoder of the current member, until the last one has ended.
pub(super) struct GzipMembers<R>(Option<GzDecoder<BufReader<R>>>);

impl<R: Read> GzipMembers<R> {
    pub(super) fn new(input: R) -> Self {
        Self(Some(GzDecoder::new(BufReader::new(input))))
    }
}

impl<R: Read> Read for GzipMembers<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.0 {
            let length = member.read(into)?;
            if length > 0 || into.is_empty() {
                return Ok(length);
            }
            let rest = member.get_mut();
            let has_next = rest.fill_buf()?.first().is_some_and(|byte| *byte != 0);
            if !has_next {
                io::copy(&mut rest.take(MAX_PADDING), &mut io::sink())?;
            }
            self.0 = self.0.take().filter(|_| has_next).map(|ended| GzDecoder::new(ended.into_inner()));
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_and_padding_are_read_but_no_damage() {
        let mut member = Vec::new();
        flate2::read::GzEncoder::new(&b"ab"[..], flate2::Compression::fast())
            .read_to_end(&mut member)
            .unwrap();
        let read = |rest: &[u8]| io::read_to_string(GzipMembers::new(member.as_slice().chain(rest))).ok();
        assert_eq!(read(&[]).unwrap(), "ab");
        assert_eq!(read(&[0; 10_000]).unwrap(), "ab");
        assert_eq!(read(&member).unwrap(), "abab");
        assert_eq!(read(&member[..member.len() - 1]), None);
        assert_eq!(read(b"other bytes than gzip"), None);
    }
}
