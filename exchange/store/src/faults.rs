//! Errors that tests inject into the file operations of their own thread.

use std::cell::RefCell;
use std::io;
use std::ops::Range;

/// An operation that can fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FileCall {
    /// A read of a range of the segment with this ID.
    Read(u32, Range<u64>),
    Create,
    Write,
    /// A sync of the segment with this ID.
    Sync(u32),
    ReadObject,
    WriteObject,
    SyncObjects,
    DeleteObjects,
}

type Filter = Box<dyn FnMut(&FileCall) -> bool>;

thread_local! {
    static FAILS: RefCell<Option<Filter>> = const { RefCell::new(None) };
}

/// Makes the calls fail that `fails` accepts, until [`end`].
pub(crate) fn begin(fails: impl FnMut(&FileCall) -> bool + 'static) {
    FAILS.set(Some(Box::new(fails)));
}

pub(crate) fn end() {
    FAILS.set(None);
}

/// Returns the error for a call that is to fail.
pub(crate) fn check(call: &FileCall) -> io::Result<()> {
    let fails = FAILS.with_borrow_mut(|fails| fails.as_mut().is_some_and(|fails| fails(call)));
    if fails { Err(rustix::io::Errno::IO.into()) } else { Ok(()) }
}
