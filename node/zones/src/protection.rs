//! The protection of an origin from crawlers: hits are free, and each miss spends a budget of the origin's time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use http::Method;
use http::request::Parts;
use parking_lot::Mutex;
use pop_gateway::internal::{AccessUser, HostCounters, Visitor};
use pop_task::unix_seconds;
use quick_cache::sync::Cache;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use crate::budget::{MAX_COST, TimeBudget, is_for_page};
use crate::challenge::{Solution, find_solution};
use crate::failure::Failure;

/// What the budget for pages without the cookie holds.
const PAGES_CAPACITY: Duration = Duration::from_secs(30);
/// What the others hold. They pay for all images of a page, for which no challenge can help.
const CAPACITY: Duration = Duration::from_secs(60);
/// The number of requests of one budget that are at the origin at once.
const MAX_RUNNING: usize = 4;
/// The number that wait for them. Further ones are refused.
const MAX_WAITING: usize = 256;
/// How long they wait, so that a page with many new images loads.
const MAX_WAIT: Duration = Duration::from_secs(15);
/// With less left, requests go one at a time, so that a flood leaves the origin's other workers to the visitors.
const LOW: Duration = Duration::from_secs(2);
/// What a page pays at least if its client leaves first. The origin goes on with it for an unknown time.
const ABANDONED_COST: Duration = Duration::from_secs(3);
/// The number of cookies with a budget. A further one replaces the least used, which then starts again.
const MAX_COOKIES: usize = 8192;

/// The budgets of a zone.
#[derive(Debug)]
pub(crate) struct Protection {
    percent: u32,
    pages: Arc<SharedBudget>,
    others: Arc<SharedBudget>,
    cookies: Cache<Solution, Arc<SharedBudget>>,
}

/// A budget with its requests.
#[derive(Debug)]
struct SharedBudget {
    time: Mutex<TimeBudget>,
    running: Arc<Semaphore>,
    waiting: Semaphore,
}

/// The budget that a request spends if it is a miss.
pub(crate) struct BudgetShare {
    budget: Arc<SharedBudget>,
    is_for_page: bool,
}

/// The permission to ask the origin. Its lifetime is paid when it is dropped.
pub(crate) struct BudgetPermit {
    budget: Arc<SharedBudget>,
    began: Instant,
    is_for_page: bool,
    least_cost: Duration,
    _running: OwnedSemaphorePermit,
}

impl Protection {
    pub(crate) fn new(percent: u32) -> Self {
        Self {
            percent,
            pages: SharedBudget::new(percent, PAGES_CAPACITY),
            others: SharedBudget::new(percent, CAPACITY),
            cookies: Cache::new(MAX_COOKIES),
        }
    }

    /// Returns the budget of a request, unless it is free. A challenge would lose the content of a form.
    pub(crate) fn share_of(
        &self,
        head: &Parts,
        visitor: &Visitor,
        counters: &HostCounters,
    ) -> Option<BudgetShare> {
        let is_known = visitor.is_trusted || head.extensions.get::<Arc<AccessUser>>().is_some();
        if is_known || !matches!(head.method, Method::GET | Method::HEAD) {
            return None;
        }
        let is_for_page = is_for_page(&head.uri, &head.headers);
        let budget = match find_solution(&head.headers, visitor.host_name(), unix_seconds()) {
            Some(solution) => self.budget_of(solution, counters),
            None => Arc::clone(if is_for_page { &self.pages } else { &self.others }),
        };
        Some(BudgetShare { budget, is_for_page })
    }

    pub(crate) fn describe(&self) -> String {
        let [pages, others] = [&self.pages, &self.others].map(|budget| budget.left().as_secs());
        format!(
            "{}% of the time; {pages} s are left for pages without the cookie, and {others} s for other reads",
            self.percent
        )
    }

    fn budget_of(&self, solution: Solution, counters: &HostCounters) -> Arc<SharedBudget> {
        let Ok(budget) = self.cookies.get_or_insert_with(&solution, || {
            counters.count_origin(|counts| counts.challenges_solved += 1);
            Ok::<_, std::convert::Infallible>(SharedBudget::new(self.percent, CAPACITY))
        });
        budget
    }
}

impl SharedBudget {
    fn new(percent: u32, capacity: Duration) -> Arc<Self> {
        Arc::new(Self {
            time: Mutex::new(TimeBudget::full(percent, capacity, Instant::now())),
            running: Arc::new(Semaphore::new(MAX_RUNNING)),
            waiting: Semaphore::new(MAX_WAITING),
        })
    }

    fn left(&self) -> Duration {
        self.time.lock().left(Instant::now())
    }
}

impl BudgetShare {
    /// Waits for the turn of a miss. Cancel safe.
    ///
    /// # Errors
    /// The budget is empty, or too many requests wait.
    pub(crate) async fn acquire(&self) -> Result<BudgetPermit, Failure> {
        let wait = async {
            let _waiting =
                self.budget.waiting.try_acquire().ok().filter(|_| !self.budget.left().is_zero())?;
            self.begin(
                tokio::time::timeout(MAX_WAIT, Arc::clone(&self.budget.running).acquire_owned())
                    .await
                    .ok()?
                    .ok()?,
            )
        };
        wait.await.ok_or(Failure::OverBudget { is_for_page: self.is_for_page })
    }

    /// The same without waiting.
    pub(crate) fn try_acquire(&self) -> Option<BudgetPermit> {
        self.begin(Arc::clone(&self.budget.running).try_acquire_owned().ok()?)
    }

    fn begin(&self, running: OwnedSemaphorePermit) -> Option<BudgetPermit> {
        let is_alone = self.budget.running.available_permits() == MAX_RUNNING - 1;
        let needed = if is_alone { Duration::ZERO } else { LOW };
        (self.budget.left() > needed).then(|| BudgetPermit {
            budget: Arc::clone(&self.budget),
            began: Instant::now(),
            is_for_page: self.is_for_page,
            least_cost: Duration::ZERO,
            _running: running,
        })
    }
}

impl BudgetPermit {
    /// Waits for the head of a response. If the future is dropped, a page pays for the work that it leaves behind.
    pub(crate) async fn wait_for<T>(&mut self, response: impl Future<Output = T>) -> T {
        self.least_cost = if self.is_for_page { ABANDONED_COST } else { Duration::ZERO };
        let response = response.await;
        self.least_cost = Duration::ZERO;
        response
    }

    /// Keeps the turn until the result is dropped, or the request has paid the most.
    pub(crate) fn prolong(self) -> oneshot::Sender<()> {
        let (guard, dropped) = oneshot::channel();
        tokio::spawn(async move {
            let _ = tokio::time::timeout(MAX_COST.saturating_sub(self.began.elapsed()), dropped).await;
            drop(self);
        });
        guard
    }
}

impl Drop for BudgetPermit {
    fn drop(&mut self) {
        self.budget.time.lock().pay(self.began.elapsed().max(self.least_cost), Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_page_keeps_its_turn_while_it_is_rendered_and_pays_if_it_is_abandoned() {
        let share = BudgetShare { budget: SharedBudget::new(0, PAGES_CAPACITY), is_for_page: true };
        let rendered = [(); MAX_RUNNING].map(|()| share.try_acquire().unwrap().prolong());
        assert!(share.try_acquire().is_none());
        drop(rendered);
        let mut permit = share.acquire().await.unwrap();
        assert_eq!(futures::FutureExt::now_or_never(permit.wait_for(std::future::pending::<()>())), None);
        drop(permit);
        assert!(share.budget.left() + ABANDONED_COST <= PAGES_CAPACITY);
    }

    #[test]
    fn a_million_cookies_leave_a_bounded_table() {
        let protection = Protection::new(25);
        let counters = HostCounters::default();
        for number in 0..1_000_000_u32 {
            let mut solution = [0; 32];
            solution[28..].copy_from_slice(&number.to_be_bytes());
            protection.budget_of(solution, &counters);
        }
        assert_eq!(counters.total().challenges_solved, 1_000_000);
        assert!(protection.cookies.len() <= MAX_COOKIES);
    }
}
