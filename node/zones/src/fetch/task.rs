//! The task of a fetch for all clients, which outlasts the request that has caused it.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::{Fetch, FetchPurpose, Fetched};
use crate::cache::Cache;
use crate::failure::Failure;
use crate::flights::Flight;

/// A fetch that its request runs. If that drops it unfinished, it goes on in a task of its own, unless others need its place.
pub(crate) struct FetchTask {
    cache: Arc<Cache>,
    work: Option<BoxFuture<'static, ()>>,
    result: oneshot::Receiver<Result<Fetched, Failure>>,
}

impl Fetch {
    /// Returns the task, which ends `flight` when the entry is there.
    pub(crate) fn into_task(self, flight: Option<Flight>) -> FetchTask {
        let (mut sender, result) = oneshot::channel();
        let mut task = FetchTask { cache: Arc::clone(&self.cache), work: None, result };
        let Ok(permit) = self.cache.upstream.admit(&self.request) else { return task };
        // A mirror stops polling its request while it looks for a stored answer.
        let is_for_mirror = self.request.zone.source.as_mirror().is_some();
        task.work = Some(Box::pin(async move {
            let result = tokio::select! {
                biased;
                result = self.run() => Some(result),
                () = self.give_way(&mut sender) => None,
            };
            drop(permit);
            if let Some(flight) = flight {
                flight.end(result.as_ref().and_then(|result| result.as_ref().err().cloned()));
            }
            drop(result.map(|result| sender.send(result)));
        }));
        if is_for_mirror {
            task.detach();
        }
        task
    }

    /// Returns when the client has left, the origin is slow, and permits are short. An origin that has recovered may never answer
    /// the requests of its outage, which would keep the zone's share from new visitors until they time out.
    ///
    /// A long poll ends with its client, because the origin would give it an event that is meant for the next one.
    async fn give_way<T>(&self, client: &mut oneshot::Sender<T>) {
        client.closed().await;
        let is_first = self.purpose == FetchPurpose::Shared && self.stale.is_none();
        if is_first && self.request.may_be_long_poll() && !self.request.zone.state.is_origin_silent() {
            return;
        }
        loop {
            sleep(self.cache.limits.hang).await;
            if self.cache.upstream.requests.is_crowded() {
                return;
            }
        }
    }
}

impl FetchTask {
    /// Runs the fetch. If the future is dropped, that goes on.
    pub(crate) async fn finish(mut self) -> Result<Fetched, Failure> {
        if let Some(work) = &mut self.work {
            self.cache.stop.run_until_cancelled(work).await;
            self.work = None;
        }
        (&mut self.result).await.unwrap_or(Err(Failure::Busy))
    }

    fn detach(&mut self) {
        if let Some(work) = self.work.take()
            && !std::thread::panicking()
            && tokio::runtime::Handle::try_current().is_ok()
        {
            self.cache.spawn(work);
        }
    }
}

impl Drop for FetchTask {
    fn drop(&mut self) {
        self.detach();
    }
}
