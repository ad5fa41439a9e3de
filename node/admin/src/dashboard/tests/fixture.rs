//! A node that returns prepared results.

use std::sync::{Arc, Mutex};

use pop_rpc::*;
use pop_units::ByteCount;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// The time of the tests: the start of a day.
pub(super) const NOW: u64 = 20_800 * 86_400;
pub(super) const ROOT: &str = "bafybeigdyrzt5sfp7udm7hu76uh7y26nf3efuylqabf3oclgtqy55fbzdi";
const OTHER_ROOT: &str = "bafybeiczsscdsbs7ffqz55asqdf3smv6klcw3gofszvwlyarci47bgf354";
const PEER: &str = "12D3KooWDpJ7As7BWAwRMfu1VU2WCqNjvq387JEYKDBj4kx6nXTN";
const GIB: u64 = 1 << 30;

/// The result of each method by its name, and the calls so far. A missing result is an error, and `"never"` never comes.
#[derive(Clone)]
pub(super) struct Fixture {
    pub(super) results: Value,
    pub(super) calls: Arc<Mutex<Vec<&'static str>>>,
}

macro_rules! answers {
    ($( $name:ident($($params:ty),+) -> $result:ty; )*) => {
        impl Api for Fixture {
            $( async fn $name(&self, $(_: $params),+) -> Result<$result> { self.answer(stringify!($name)).await } )*
        }
    };
}

answers! {
    ping(PingParams) -> Pong;
    doctor(NoParams) -> Diagnosis;
    statistics(NoParams) -> Statistics;
    history(HistoryParams) -> History;
    events(NoParams) -> Vec<NodeEvent>;
    store(NoParams) -> StoreStatistics;
    list_page(ListPageParams) -> RootPage;
    websites(WebsitesParams) -> Websites;
    zone_explain(ZoneExplainParams) -> ZoneExplanation;
    site_history(SiteParams) -> Vec<ListedSite>;
    zone_list(NoParams) -> Vec<ZoneEntry>;
    certificate_list(NoParams) -> Vec<pop_rpc::CertificateEntry>;
    transfers(TransfersParams, Reporter) -> Vec<Transfer>;
    peers(NoParams) -> Vec<PeerEntry>;
    replicas(ReplicasParams) -> Vec<ReplicatedRoot>;
    cluster(NoParams) -> ClusterStatus;
    pay_income(IncomeParams) -> Income;
    pin(RootParams) -> PinState;
}

impl Fixture {
    /// Returns a node that uses all features, in which everything that others can name has this name.
    pub(super) fn busy(name: &str) -> Self {
        let mut results = json!({ "pin": { "root": ROOT, "pinned": true } });
        for part in [state(name), content(name), network(name)] {
            results.as_object_mut().unwrap().extend(part.as_object().unwrap().clone());
        }
        Self { results, calls: Arc::default() }
    }

    async fn answer<T: DeserializeOwned>(&self, method: &'static str) -> Result<T> {
        self.calls.lock().unwrap().push(method);
        match &self.results[method] {
            Value::Null => Err(Error::new(ErrorCode::Storage, "the disk has failed")),
            Value::String(_) => std::future::pending().await,
            result => Ok(serde_json::from_value(result.clone()).expect(method)),
        }
    }
}

/// Returns a history of `count` steps up to now, with rows for the steps that `is_recorded` accepts.
pub(super) fn history(step: HistoryStep, count: u64, is_recorded: impl Fn(u64) -> bool) -> Value {
    let from_s = NOW - count * step.seconds();
    let row = |start_s: u64, load: u64| {
        let cache = CacheCounts::new(load * 100, load * 90, ByteCount::new(load << 20));
        json!({ "start_s": start_s, "recorded_s": 60, "sent": load << 22, "received": load << 20, "gateway": cache,
            "zones": cache, "used": 6 * GIB, "earned_atto": (load * 123_456_789_012).to_string() })
    };
    let rows: Vec<_> = (0..count)
        .filter(|index| is_recorded(*index))
        .map(|index| row(from_s + index * step.seconds(), 1))
        .collect();
    json!({ "step": step, "from_s": from_s, "to_s": NOW, "total": row(from_s, rows.len().try_into().unwrap()), "rows": rows })
}

/// Returns the statistics of one site or zone, in two places.
pub(super) fn websites(name: &str, kind: &str) -> Value {
    let counts = RequestCounts::from_numbers([
        100, 60, 40, 9000, 6000, 90, 1, 7, 2, 0, 0, 0, 40, 2, 800_000, 3000, 5, 0, 0, 0, 0, 0,
    ]);
    let (paths, place) = ([PathCount::new(name.to_owned(), 3)], PlaceCounts::new(name.to_owned(), counts));
    json!({ "from_s": NOW - 3600, "to_s": NOW, "step_s": 60, "rows": [WebsiteRow::new(NOW - 60, counts)], "total": counts,
        "websites": [{ "name": name, "kind": kind, "counts": counts, "problem": name }], "places": [place, place], "missing": [name], "damaged": true,
        "top": { "from_s": NOW, "requests": paths, "misses": paths, "errors": paths,
            "causes": [{ "cause": name, "count": 3, "advice": name, "command": name }] } })
}

fn state(name: &str) -> Value {
    let day = json!({ "day": "2026-12-12", "sold": GIB, "channel_sales_atto": "900", "interledger_sales_atto": "0",
        "fees_atto": "0", "payments_atto": "0", "total_atto": "900" });
    json!({
        "ping": { "peer_id": PEER, "addresses": [name], "peers": [], "version": "0.1.0", "chain_id": "local:1",
            "price": "0.01 FIL/GiB", "gateway": "http://localhost:8080" },
        "doctor": { "reach": "Nodes on the internet can connect to this node directly.", "findings": [] },
        "statistics": { "uptime_s": 800_000, "sent": GIB, "received": GIB, "send_rate": 3_400_000, "receive_rate": 410_000,
            "month": 312 * GIB, "monthly_cap": 1024 * GIB, "gateway": CacheCounts::default(),
            "zones": CacheCounts::default(), "used": 6 * GIB, "capacity": 10 * GIB,
            "money": { "earned_atto": "900", "vouched_atto": "800", "redeemed_atto": "700", "collected_atto": "600",
                "at_risk_atto": "50", "lost_atto": "40", "spent_atto": "30" } },
        "history": history(HistoryStep::Minute, 60, |_| true),
        "events": [NodeEvent::new(NOW - 300, NodeEventKind::FailedFetch, format!("cannot fetch {name}"))],
        "pay_income": { "omits_undated": false, "rows": [day], "totals": [day] },
    })
}

fn content(name: &str) -> Value {
    let policy = |name: &str, ratio: f64| json!({ "policy": name, "requests": 1000, "hits": 1, "hit_ratio": ratio, "byte_hit_ratio": ratio - 0.1 });
    let root = |root: &str, private: bool| {
        json!({ "root": root, "size": GIB, "keys": [name], "entries": [], "complete": true, "pinned": !private,
            "private": private, "frequency": 1, "last_used_s": NOW - 90, "served": 3 * GIB, "revenue_atto": "200" })
    };
    let version = |version: u64, root: &str| {
        json!({ "site": name, "version": version, "root": root, "size": 4_000_000, "time_s": NOW - 9000, "stored": true,
            "url": name })
    };
    json!({
        "store": { "used": 6 * GIB, "live": 6 * GIB, "reclaimable": 0, "reserved": 0, "capacity": 10 * GIB, "low": 9 * GIB,
            "pinned": GIB, "refs": 2, "pinned_refs": 1, "blocks": 9, "private": 0, "policy": "aged", "sampled_one_in": 1,
            "sampled": policy("aged", 0.8), "shadows": [policy("lru", 0.7), policy("sieve", 0.85)] },
        "list_page": { "roots": [root(ROOT, false), root(OTHER_ROOT, true)], "total": 100_000, "next": name,
            "stored_revenue_atto": "650", "removed_revenue_atto": "250" },
        "certificate_list": [{ "name": name, "state": "expired", "expires_s": NOW - 3 * 86_400, "automatic": true, "error": name }],
        "websites": websites(name, "site"),
        "zone_explain": { "zone": name, "origin_url": "http://origin.example", "stored": [], "reason": name, "rule": name },
        "site_history": [version(2, ROOT), version(1, OTHER_ROOT)],
        "zone_list": [{ "zone": name, "label": name, "rules": [name], "origin": name, "path": "/", "share": false, "requests": 12_345, "hits": 12_000,
            "saved": GIB, "origin_requests": 345, "origin_errors": 2, "origin_time_s": 1.0 }],
    })
}

fn network(name: &str) -> Value {
    let member = |ordinal: u64, statistics: Option<MemberStatistics>| json!({ "ordinal": ordinal, "peer_id": format!("{PEER}{ordinal}"), "own": ordinal == 0, "share": 0.3, "statistics": statistics });
    let stats = MemberStatistics::default;
    json!({
        "transfers": [{ "root": ROOT, "peer_id": name, "direction": "send", "done": GIB / 3, "total": GIB, "rate": 3_400_000,
            "remaining_s": 210, "paid_atto": "3000000000000000" }],
        "peers": [{ "peer_id": name, "addresses": [name], "regions": [name], "latency_s": 0.02, "score": 1.0, "why": name }],
        "replicas": [{ "root": ROOT, "size": GIB, "requested": 2, "missing": 1,
            "copies": [{ "peer_id": name, "region": name, "last_proof_s": NOW - 600, "state": "proven" }] }],
        "cluster": { "members": [member(0, Some(stats())), member(1, None), member(2, Some(stats()))], "total": stats() },
    })
}
