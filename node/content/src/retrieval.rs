//! Retrieval of missing content from any source.
//!
//! A [`Retriever`] asks each [`ContentSource`] in turn, and those that a [`ProviderFinder`] names. All of them write to one
//! staging area, which it commits. Its decisions are the state machine in `plan`.

mod commit_group;
mod error;
mod health;
mod plan;
pub mod repair;
mod request;
mod retriever;
pub mod shared;
mod source;
pub mod staging;
mod undenied;
pub mod upstream;

pub use self::error::{FailureKind, SourceFailure};
pub use self::request::{
    DEFAULT_BUDGET, DEFAULT_PROVIDERS, FetchObserver, FetchRequest, Fetched, PrivateRetrieval, Purchase,
};
pub use self::retriever::{RetrievalJob, Retriever, SourceChoice};
pub use self::source::attempt::Attempt;
pub use self::source::{ContentSource, Provider, ProviderFinder, Retrieved, SourceKind};
pub use self::undenied::RefusedEntry;
