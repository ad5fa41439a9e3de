//! Retrieval of missing content.

mod request;
pub mod staged_fetch;
pub mod staging;
pub mod upstream;

pub use self::request::{
    DEFAULT_BUDGET, DEFAULT_PROVIDERS, FetchObserver, FetchRequest, Fetched, PrivateRetrieval, Purchase,
};
