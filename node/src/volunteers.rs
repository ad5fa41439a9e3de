//! The volunteers of sites: followers with a public HTTPS name, from which browsers fetch large files.
//!
//! A follower offers its gateway to the publisher (`address`). The publisher compares samples of its blocks, and names
//! it to browsers while it passes.

mod address;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use pop_dag::hash::sha256;
use pop_task::error_chain;
use tokio::time::{MissedTickBehavior, interval};

pub(crate) use self::address::own_gateway;
use crate::daemon_error::DaemonError;
use crate::node::{Component, NodeState};
use crate::tasks::Tasks;
use crate::volunteer_table::{Check, SiteOffers};

/// The time for one sample.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of checks at once.
const MAX_RUNNING: usize = 16;

/// The component that checks volunteers.
pub(crate) struct VolunteersComponent;

impl Component for VolunteersComponent {
    async fn start(&self, node: &NodeState, tasks: &mut Tasks) -> Result<(), DaemonError> {
        let node = node.clone();
        tasks.spawn_endless("volunteers", async move {
            let mut running = FuturesUnordered::new();
            let mut ticks = interval(Duration::from_secs(1));
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                update(&node);
                let due = node.volunteers.start_due(MAX_RUNNING - running.len(), Instant::now());
                running.extend(due.into_iter().map(|check| async { (check.run(&node).await, check) }));
                tokio::select! {
                    Some((result, check)) = running.next() => node.volunteers.finish(&check, result, Instant::now()),
                    _ = ticks.tick() => {}
                }
            }
        });
        Ok(())
    }
}

/// Takes the current versions of the sites, and the current offers of their followers.
pub(crate) fn update(node: &NodeState) {
    let feeds = node.trade.follows().list();
    let names = if feeds.is_empty() { Vec::new() } else { node.names.list() };
    let mut offers = BTreeMap::new();
    for name in names {
        let Some(site) = name.owner.and_then(|owner| owner.site) else { continue };
        let Some(root) = node.sites.roots().borrow().get(&site).copied() else { continue };
        if let Some((status, _)) = feeds
            .iter()
            .find(|(status, _)| status.feed.name == name.record.key() && status.feed.version().is_some())
        {
            let key = sha256(&[&b"begun files"[..], status.feed.secret.as_bytes()].concat());
            let own = offers.entry(site).or_insert(SiteOffers { root, key, offers: BTreeMap::new() });
            own.offers.extend(status.offers.clone());
        }
    }
    node.volunteers.replace(offers, Instant::now());
}

impl Check {
    /// Returns why browsers should not use the volunteer. The text is for the owner.
    async fn run(&self, node: &NodeState) -> Result<(), String> {
        let is_near = address::is_on_this_machine(node, &self.peer).await;
        let gateway = address::check(&self.site, &self.url, is_near).map_err(|error| error.to_string())?;
        let files = Arc::clone(&self.files);
        let store = node.store.clone();
        let samples = node.pool.run(move || files.choose_samples(&store)).await;
        let samples = samples.map_err(|error| error.to_string())?.map_err(|error| error_chain(&error))?;
        let client = node.upstream.http().await.map_err(|error| error.to_string())?;
        let client = if gateway.is_private() { client.clone() } else { client.for_strangers() };
        for sample in &samples {
            let checked = client.check_sample(&gateway, sample, SAMPLE_TIMEOUT).await;
            checked.map_err(|error| format!("its gateway {}", error_chain(&error)))?;
        }
        Ok(())
    }
}
