//! The locations of IP addresses, from a file in the format MMDB.

use std::net::IpAddr;
use std::path::Path;

use maxminddb::Reader;
use pop_text::internal::{error_chain, read_file};
use serde::Deserialize;

use crate::location::Point;

/// The maximum size of a file, which is kept in memory. Those with cities have about 130 MB.
const MAX_FILE: u64 = 1 << 30;

/// A source of the locations of addresses.
pub(crate) trait Geo {
    /// Returns the length of the prefix of the entry for an address, with its location if that is known. Returns `None` if
    /// nothing is known about such addresses.
    fn find(&self, address: IpAddr) -> Option<(u8, Option<Point>)>;
}

/// A loaded file.
pub(crate) struct GeoFile(Reader<Vec<u8>>);

/// The fields of an entry: nested as MaxMind and DB-IP write them, or flat.
#[derive(Deserialize)]
struct GeoEntry<'a> {
    location: Option<Coordinates>,
    latitude: Option<f64>,
    longitude: Option<f64>,
    #[serde(borrow)]
    country: Option<Country<'a>>,
    country_code: Option<&'a str>,
}

#[derive(Deserialize)]
struct Coordinates {
    latitude: Option<f64>,
    longitude: Option<f64>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Country<'a> {
    Code(&'a str),
    Nested { iso_code: Option<&'a str> },
}

impl GeoFile {
    /// Reads a file. Blocks the thread.
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let bytes = read_file(path, MAX_FILE).map_err(|error| error_chain(&error))?;
        let hint = if bytes.starts_with(&[0x1f, 0x8b]) { "; unpack it with gunzip" } else { "" };
        Reader::from_source(bytes)
            .map(Self)
            .map_err(|_| format!("{} is not a complete MMDB file{hint}", path.display()))
    }
}

impl Geo for GeoFile {
    fn find(&self, address: IpAddr) -> Option<(u8, Option<Point>)> {
        let found = self.0.lookup(address).ok()?;
        Some((found.network().ok()?.prefix(), found.decode().ok().flatten().and_then(GeoEntry::into_point)))
    }
}

impl GeoEntry<'_> {
    fn into_point(self) -> Option<Point> {
        let nested = self.location.and_then(|nested| nested.latitude.zip(nested.longitude));
        let country = self.country_code.or(self.country.and_then(|country| match country {
            Country::Code(code) => Some(code),
            Country::Nested { iso_code } => iso_code,
        }));
        let exact =
            nested.or(self.latitude.zip(self.longitude)).and_then(|(north, east)| Point::new(north, east));
        exact.or_else(|| Point::of_country(country?))
    }
}

/// Checks that a file can be used. Blocks the thread.
///
/// # Errors
/// The reason why it cannot.
pub fn check_geo_file(path: &Path) -> Result<(), String> {
    GeoFile::read(path).map(drop)
}
