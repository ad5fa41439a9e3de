//! The requests on a socket that have no response yet.

use std::collections::HashMap;
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The maximum number of requests on a socket without a response.
const MAX_REQUESTS: usize = 16_384;

/// The requests on a BTP connection that have no response yet, by their IDs.
#[derive(Debug)]
pub(super) struct Requests(Mutex<Option<HashMap<u32, Request>>>);

/// A request without a response: its deadline, and the channel for the response.
#[derive(Debug)]
struct Request {
    deadline: Instant,
    response: oneshot::Sender<Bytes>,
}

impl Requests {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Some(HashMap::new())))
    }

    /// Returns the number of requests without a response.
    pub(super) fn len(&self) -> usize {
        self.0.lock().as_ref().map_or(0, HashMap::len)
    }

    /// Adds a request that is about to be sent, and returns the receiver for its response. Returns `None` if there are
    /// too many, if its ID is in use, or if the socket is closed.
    pub(super) fn insert(&self, id: u32, deadline: Instant) -> Option<oneshot::Receiver<Bytes>> {
        let mut requests = self.0.lock();
        let requests = requests.as_mut().filter(|requests| requests.len() < MAX_REQUESTS)?;
        if requests.contains_key(&id) {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        requests.insert(id, Request { deadline, response: sender });
        Some(receiver)
    }

    /// Passes a response to the caller that waits for it. Responses without a request are ignored.
    pub(super) fn complete(&self, id: u32, response: Bytes) {
        if let Some(request) = self.take(id) {
            // The sender may have stopped waiting.
            let _ = request.response.send(response);
        }
    }

    /// Removes a request whose response is unreadable or that was not sent, so that its caller gets an error.
    pub(super) fn fail(&self, id: u32) {
        drop(self.take(id));
    }

    /// Fails all requests whose deadline has passed.
    pub(super) fn expire(&self, now: Instant) {
        if let Some(requests) = self.0.lock().as_mut() {
            requests.retain(|_, request| now < request.deadline && !request.response.is_closed());
        }
    }

    /// Fails all requests, and those that are added later.
    pub(super) fn close(&self) {
        drop(self.0.lock().take());
    }

    /// Removes and returns the request with this ID, for its response.
    fn take(&self, id: u32) -> Option<Request> {
        self.0.lock().as_mut()?.remove(&id)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn requests_end_with_a_response_or_fail() {
        let requests = Requests::new();
        let now = Instant::now();
        let later = now + Duration::from_secs(1);
        let mut receivers: Vec<_> = (0..5).map(|id| requests.insert(id, later).unwrap()).collect();
        assert!(requests.insert(0, later).is_none(), "the ID is in use");
        let soon = requests.insert(5, now).unwrap();
        requests.complete(1, Bytes::from_static(b"yes"));
        requests.complete(77, Bytes::new());
        requests.fail(2);
        drop(receivers.pop());
        requests.expire(now);
        assert_eq!(requests.len(), 2);
        requests.close();
        assert!(requests.insert(9, later).is_none());
        let results: Vec<_> = receivers.into_iter().map(|mut receiver| receiver.try_recv().ok()).collect();
        assert_eq!(results, [None, Some(Bytes::from_static(b"yes")), None, None]);
        assert!(soon.is_empty());
    }
}
