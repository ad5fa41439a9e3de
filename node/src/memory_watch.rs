//! The component that keeps the node within its budget of memory.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use pop_rpc::{CheckStatus, Finding};
use pop_server::admin::Sample;
use pop_units::ByteCount;

use crate::daemon_error::DaemonError;
use crate::memory::MemoryStatus;
use crate::memory::budget::Budget;
use crate::memory::pressure::{self, Pressure, Verdict};
use crate::node::{Component, DoctorReport, NodeState};
use crate::resources::resident_memory;
use crate::tasks::Tasks;

/// The pause between two checks while less than half of the budget is in use.
const INTERVAL: Duration = Duration::from_secs(1);
/// The pause while more is in use. A fast origin fills caches within a second.
const SHORT_INTERVAL: Duration = Duration::from_millis(200);
/// The time after which the limit of the control group is read again, because it can change while the node runs. Until
/// then, the caches may grow beyond a lower limit, at which the kernel kills the node.
const BUDGET_LIFETIME: Duration = Duration::from_secs(2);
/// The time after which unused pages are returned even if memory is ample. An idle node would keep those of its last burst.
const RELEASE_INTERVAL: Duration = Duration::from_secs(30);

/// The function that makes the allocator of this process return its unused pages.
static RELEASE_PAGES: OnceLock<fn(bool)> = OnceLock::new();

/// Sets the function that makes the global allocator return its unused pages to the system. Its argument says whether it must
/// keep none until the next call. Only the first call of this function counts.
pub fn set_page_release(release: fn(bool)) {
    let _ = RELEASE_PAGES.set(release);
}

/// The component for the budget of memory.
pub(crate) struct MemoryComponent;

impl Component for MemoryComponent {
    async fn start(&self, node: &NodeState, tasks: &mut Tasks) -> Result<(), DaemonError> {
        tasks.spawn_endless("memory", watch_memory(node.clone()));
        tasks.spawn_endless("limit on objects", limit_objects(node.clone()));
        Ok(())
    }

    async fn metrics(&self, node: &NodeState) -> Vec<Sample> {
        let status = *node.memory.status.borrow();
        let budget = status.budget;
        vec![
            Sample::gauge("pop_memory_budget_bytes", "Memory that this node plans with", budget.size.get())
                .with_label("source", budget.source.label()),
            Sample::gauge(
                "pop_memory_cache_limit_bytes",
                "Memory that the caches for responses may use at present",
                status.shares().for_responses().get(),
            ),
            Sample::gauge(
                "pop_memory_cache_halvings",
                "Times that the caches are halved for lack of memory",
                status.halvings.into(),
            ),
        ]
    }

    async fn diagnose(&self, node: &NodeState, diagnosis: &mut DoctorReport) {
        let verdict = node.memory.status.borrow().verdict;
        if verdict == Verdict::LimitTooLow {
            diagnosis.findings.push(Finding {
                check: "memory".to_owned(),
                status: CheckStatus::Warning,
                message: too_low_message(resident_memory().unwrap_or_default()),
                next_step: Some("raise max_memory with `pop config set max_memory SIZE`".to_owned()),
            });
        }
    }
}

/// Compares the memory in use with the budget, and sizes the caches. Never returns.
async fn watch_memory(node: NodeState) {
    let mut pressure = Pressure::default();
    let mut max_memory = node.config.max_memory;
    let mut budget = node.memory.status.borrow().budget;
    let mut found_at = Instant::now();
    let mut applied = None;
    let mut was_short = false;
    let mut released_at = found_at;
    loop {
        let now = Instant::now();
        let configured = node.settings.borrow().max_memory;
        if configured != max_memory || now.duration_since(found_at) >= BUDGET_LIFETIME {
            max_memory = configured;
            budget = Budget::find(max_memory);
            found_at = now;
        }
        let resident = resident_memory().unwrap_or_default();
        if node.zones.has_waiting_misses() {
            pressure.on_burst(now);
        }
        let verdict = pressure.update(resident, budget.size, max_memory, now);
        let status = MemoryStatus { budget, halvings: pressure.halvings(), verdict };
        let shares = status.shares();
        let is_tight = pressure::is_tight(resident, budget.size);
        // What was in use at the last attempt may be free at this one.
        if applied.replace(shares) != Some(shares) || is_tight {
            node.memory.gateway.send_replace(shares.gateway);
            node.sites.set_deploy_memory(shares.deploys);
            node.zones.set_entry_memory(shares.entries.as_usize());
            node.zones.set_fill_memory(shares.fills.as_usize());
            node.zones.compression_memory().set_size(shares.compression.as_usize());
            node.zones.set_relay_buffer(shares.relay_buffer.as_usize());
            node.zones.set_burst(shares.burst);
            node.zones.set_fitting_requests(shares.requests);
        }
        let is_short = is_tight || status.halvings > 0;
        if (is_tight || is_short != was_short || now.duration_since(released_at) >= RELEASE_INTERVAL)
            && let Some(release) = RELEASE_PAGES.get()
        {
            release(is_short);
            released_at = now;
        }
        was_short = is_short;
        node.traffic.overload().set(verdict == Verdict::Reject);
        let ends_burst = matches!(verdict, Verdict::EndBurst | Verdict::Reject);
        node.zones.allow_waiting_misses(!ends_burst);
        let before = node.memory.status.send_replace(status);
        if verdict == Verdict::LimitTooLow && before.verdict != verdict {
            tracing::warn!("{}; raise max_memory", too_low_message(resident));
        }
        let is_ample = resident.saturating_mul(2) < budget.size;
        tokio::time::sleep(if is_ample { INTERVAL } else { SHORT_INTERVAL }).await;
    }
}

/// Keeps the store's limit on the number of objects up to date. It is a task of its own because eviction waits for the
/// disk. Never returns.
async fn limit_objects(node: NodeState) {
    let objects = node.store.objects();
    let at_start = objects.count();
    let mut changes = node.memory.status.subscribe();
    let mut applied = None;
    loop {
        let budget = changes.borrow_and_update().budget;
        let limit = budget.max_objects(at_start);
        if limit != applied {
            applied = limit;
            let objects = objects.clone();
            // The pool closes only when the node stops.
            let _ = node.pool.run(move || objects.set_max_count(limit)).await;
        }
        // The node has the sender, so the channel is never closed.
        let _ = changes.changed().await;
    }
}

fn too_low_message(resident: ByteCount) -> String {
    format!(
        "this node needs {resident} with its smallest caches, which is more than max_memory; it keeps serving"
    )
}
