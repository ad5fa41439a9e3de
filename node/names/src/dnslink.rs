//! DNSLink: a path in a TXT record of a domain (<https://dnslink.dev/>).

use std::time::Duration;

use hickory_resolver::config::ResolveHosts;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::rr::RData;
use hickory_resolver::{Resolver, proto};

use crate::error::LookupFailure;
use crate::name::ContentPath;

/// The TXT records of a host.
#[derive(Clone, Debug, Default)]
pub struct TxtAnswer {
    /// The records, each with its strings joined. Empty if the host has none or does not exist.
    pub records: Vec<Vec<u8>>,
    /// How long they may be cached.
    pub ttl: Duration,
}

/// Returns the path in the TXT records at `_dnslink.DOMAIN`. Other records are ignored, and so are invalid links beside
/// a valid one.
///
/// # Errors
/// There is no valid link, or there are different ones.
pub fn parse(records: &[Vec<u8>]) -> Result<ContentPath, LookupFailure> {
    let mut found = Err(LookupFailure::NoDnsLink);
    for link in records.iter().filter_map(|record| str::from_utf8(record).ok()?.strip_prefix("dnslink=")) {
        match (link.trim().parse::<ContentPath>(), &found) {
            (Ok(path), Ok(other)) if path != *other => return Err(LookupFailure::SeveralDnsLinks),
            (_, Ok(_)) => {}
            (parsed, Err(_)) => found = parsed.map_err(LookupFailure::InvalidDnsLink),
        }
    }
    found
}

/// Asks the DNS servers of the system. Their addresses are read each time, because they change with the network.
pub(crate) async fn query_system(host: &str) -> Result<TxtAnswer, NetError> {
    let mut builder = Resolver::builder_tokio()?;
    builder.options_mut().use_hosts_file = ResolveHosts::Never;
    builder.options_mut().cache_size = 0;
    // With the final dot, the search domains of the local network are not tried.
    let name = proto::rr::Name::from_ascii(format!("{host}."))?;
    let lookup = match builder.build()?.txt_lookup(name).await {
        Err(NetError::Dns(DnsError::NoRecordsFound(_))) => return Ok(TxtAnswer::default()),
        lookup => lookup?,
    };
    let ttl = lookup.answers().iter().map(|record| record.ttl).min().unwrap_or_default();
    let records = lookup.answers().iter().filter_map(|record| match &record.data {
        RData::TXT(text) => Some(text.txt_data.concat()),
        _ => None,
    });
    Ok(TxtAnswer { records: records.collect(), ttl: Duration::from_secs(ttl.into()) })
}
