//! A value that a reload replaces.

use tokio::sync::watch;

/// A value that is absent at first, and that a reload can replace or remove.
pub(crate) struct Current<T>(watch::Sender<Option<T>>);

impl<T: Clone> Current<T> {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(None))
    }

    pub(crate) fn get(&self) -> Option<T> {
        self.0.borrow().clone()
    }

    pub(crate) fn set(&self, value: Option<T>) {
        self.0.send_replace(value);
    }
}
