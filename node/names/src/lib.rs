//! IPNS and DNSLink: from a name to a path, with a lifetime.

mod router;

pub use router::{MAX_RECORD_BYTES, RecordRouter, RouterError};
