//! A browser's mix: hits of 1 to 500 KB over HTTP/2, by Zipf's law over 50,000 URLs. A third of the URLs are text.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::SeedableRng;
use rand::distr::Distribution;
use rand::distr::weighted::WeightedIndex;
use rand::rngs::StdRng;

use super::h2load::{self, H2Load};
use super::{HOST, ZoneBench, proxies};
use crate::bench::gateway::sample::{Counted, compare, compare_cpu, measure_in_turn};
use crate::bench::proxy::add_zone;
use crate::table::{MeasurementRow, RowLimit};

const URLS: u32 = 50_000;
const ZIPF_EXPONENT: f64 = 0.9;
const CONNECTIONS: usize = 8;
/// The number of requests that takes about a second on two cores.
const REQUESTS_PER_SECOND: u64 = 16_000;
/// The time for the work that a server puts off after misses.
const SETTLE_TIME: Duration = Duration::from_secs(2);

const NGINX_CACHE: &str = "proxy_cache_path cache levels=1:2 keys_zone=all:32m inactive=1d use_temp_path=off;
    proxy_cache all; proxy_cache_lock on;";
const NGINX_GZIP: &str = "gzip on; gzip_vary on; gzip_types text/javascript;";

/// The way in which the servers answer the mix.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MixKind {
    Plain,
    NotModified,
    Compressed,
}

impl MixKind {
    fn name(self) -> &'static str {
        match self {
            Self::Plain => "a browser's mix",
            Self::NotModified => "a browser's mix, all 304",
            Self::Compressed => "a browser's mix, compressed",
        }
    }

    /// Divides the requests for the URLs with these ranks among the connections.
    fn loads(self, ranks: &[usize]) -> Vec<H2Load> {
        ranks.chunks(ranks.len().div_ceil(CONNECTIONS)).map(|part| self.load(part)).collect()
    }

    fn load(self, ranks: &[usize]) -> H2Load {
        let total: u64 = ranks.iter().copied().map(size).sum();
        let load = H2Load::new(ranks.iter().copied().map(path).collect(), total);
        match self {
            Self::Plain => load,
            Self::NotModified => {
                let arguments = vec!["-Hif-none-match: \"1\"".to_owned()];
                H2Load { arguments, status: "3xx", bytes: 0..=0, ..load }
            }
            Self::Compressed => {
                let text: u64 = ranks.iter().copied().filter(|rank| is_text(*rank)).map(size).sum();
                let images = total - text;
                // Brotli leaves about a quarter of the text, and the fastest level of gzip two fifths.
                H2Load { bytes: (images + text / 10)..=(images + text / 2), ..load }
            }
        }
    }
}

/// Compares the mix with nginx. Both servers get the same requests, which differ in each round.
pub(super) fn measure(bench: &ZoneBench, kind: MixKind) -> Result<Vec<MeasurementRow>> {
    let is_compressed = kind == MixKind::Compressed;
    let pop = proxies::start_pop(bench)?;
    let flags: &[&str] = if is_compressed { &["--compress"] } else { &[] };
    add_zone(&pop.server.node, HOST, &[bench.origin.address], flags)?;
    let directives = format!("{NGINX_CACHE} {}", if is_compressed { NGINX_GZIP } else { "" });
    let nginx = proxies::start_nginx_proxy(bench, "http", bench.origin.address, &directives)?;
    let servers = [&pop.server.address, &nginx.server.address];

    let per_round = usize::try_from(bench.seconds.max(1) * REQUESTS_PER_SECOND)?;
    let ranks = draw_ranks(per_round * (usize::try_from(bench.rounds)? + 1))?;
    // The caches get only the URLs that a round requests, which saves up to half of the disk space.
    let distinct = Vec::from_iter(BTreeSet::from_iter(ranks.iter().copied()));
    let fill = if is_compressed { kind.loads(&distinct) } else { MixKind::Plain.loads(&distinct) };
    for server in servers {
        h2load::run(server, &fill).context("cannot fill the cache")?;
    }
    std::thread::sleep(SETTLE_TIME);
    crate::bench::flush_disks();
    let (warm_up, measured) = ranks.split_at(per_round);
    for server in servers {
        h2load::run(server, &kind.loads(warm_up))?;
    }

    let before = bench.origin.sent();
    let mut turns = measured.chunks(per_round).flat_map(|round| [round, round]);
    let [ours, baseline] = measure_in_turn(bench.rounds, servers, |server| {
        h2load::run(server, &kind.loads(turns.next().context("no requests for the round")?))
    })?;
    ensure!(bench.origin.sent() == before, "some requests were not hits");
    let name = kind.name();
    let limit = RowLimit::AtLeast(if is_compressed { 2.0 } else { 1.6 });
    Ok(vec![
        compare(format!("{name} ÷ nginx"), RowLimit::None, Counted::Requests, &ours, &baseline),
        compare_cpu(format!("{name}: CPU time of nginx ÷ pop"), limit, &ours, &baseline)
            .with_note(&format!("{} of {URLS} URLs requested", distinct.len())),
    ])
}

/// Returns the ranks of the URLs of `count` requests. They are the same in each run.
fn draw_ranks(count: usize) -> Result<Vec<usize>> {
    let zipf = WeightedIndex::<f64>::new((1..=URLS).map(|rank| f64::from(rank).powf(-ZIPF_EXPONENT)))?;
    Ok(zipf.sample_iter(StdRng::seed_from_u64(1)).take(count).collect())
}

/// Returns the size of a URL's body. Bodies above 64 KiB are a tenth of the requests, and half of the bytes.
fn size(rank: usize) -> u64 {
    // The factor spreads the most popular URLs over the sizes.
    match (rank * 37 + 20) % 100 {
        0..15 => 1_000,
        15..30 => 3_000,
        30..50 => 8_000,
        50..65 => 16_000,
        65..80 => 30_000,
        80..90 => 50_000,
        90..97 => 90_000,
        97..99 => 200_000,
        _ => 500_000,
    }
}

fn is_text(rank: usize) -> bool {
    rank % 3 == 1
}

fn path(rank: usize) -> String {
    format!("/{}/{}/mix-{rank}", if is_text(rank) { "text" } else { "image" }, size(rank))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_bodies_are_a_tenth_of_the_requests_and_half_of_the_bytes() {
        let all: Vec<u64> = draw_ranks(100_000).unwrap().into_iter().map(size).collect();
        let large: Vec<u64> = all.iter().copied().filter(|size| *size > 65_536).collect();
        assert!((9_000..12_000).contains(&large.len()));
        assert!((45..55).contains(&(100 * large.iter().sum::<u64>() / all.iter().sum::<u64>())));
    }
}
