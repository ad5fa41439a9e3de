//! The content codings that sites and zones make.

use std::io::Read;

use http::{HeaderMap, header};
use pop_units::ByteCount;

/// The content coding of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Encoding {
    /// None.
    Identity,
    /// RFC 7932.
    Brotli,
    /// RFC 1952.
    Gzip,
}

impl Encoding {
    /// Returns the coding of a response, unless it has another one or several.
    pub fn of(response: &HeaderMap) -> Option<Self> {
        let mut lines = response.get_all(header::CONTENT_ENCODING).iter();
        let Some(line) = lines.next() else { return Some(Self::Identity) };
        let names = [("br", Self::Brotli), ("gzip", Self::Gzip), ("x-gzip", Self::Gzip)];
        let (_, encoding) =
            names.into_iter().find(|(name, _)| line.as_bytes().eq_ignore_ascii_case(name.as_bytes()))?;
        lines.next().is_none().then_some(encoding)
    }

    /// Returns the value of `Content-Encoding`.
    pub const fn name(self) -> Option<&'static str> {
        match self {
            Self::Identity => None,
            Self::Brotli => Some("br"),
            Self::Gzip => Some("gzip"),
        }
    }

    /// Returns what is appended to the name of a file for its copy.
    pub const fn ending(self) -> &'static str {
        match self {
            Self::Identity => "",
            Self::Brotli => ".br",
            Self::Gzip => ".gz",
        }
    }

    /// Returns a reader of the plain form of a body.
    pub fn decoder<'a>(self, encoded: impl Read + 'a) -> Box<dyn Read + 'a> {
        match self {
            Self::Identity => Box::new(encoded),
            Self::Brotli => Box::new(brotli::Decompressor::new(encoded, 64 << 10)),
            Self::Gzip => Box::new(flate2::read::MultiGzDecoder::new(encoded)),
        }
    }

    /// Compresses a body. With `is_best`, brotli saves a tenth more and takes fifty times as long. Blocks the thread.
    pub fn compress(self, plain: &[u8], is_best: bool) -> Vec<u8> {
        let mut packed = Vec::new();
        let read = self.encoder(plain, ByteCount::of(plain), is_best).read_to_end(&mut packed);
        read.expect("memory can be read and written");
        packed
    }

    /// Like [`Self::compress`], but returns a reader that compresses a body of this size piece by piece.
    pub fn encoder<'a>(self, plain: impl Read + 'a, size: ByteCount, is_best: bool) -> Box<dyn Read + 'a> {
        // A window that is no larger than the body saves time here, and memory in the browser.
        let window = size.get().max(1).ilog2().saturating_add(1).clamp(17, 22);
        match self {
            Self::Identity => Box::new(plain),
            Self::Brotli => {
                let quality = if is_best { 11 } else { 5 };
                Box::new(brotli::CompressorReader::new(plain, 64 << 10, quality, window))
            }
            Self::Gzip => {
                let level =
                    if is_best { flate2::Compression::best() } else { flate2::Compression::default() };
                Box::new(flate2::read::GzEncoder::new(plain, level))
            }
        }
    }
}
