//! A client for trustless HTTP gateways (<https://specs.ipfs.tech/http-gateways/trustless-gateway/>), and for HTTP
//! indexes of providers.
//!
//! [`Upstreams::fetch`] retrieves a part of a DAG from one or more gateways. It first requests a CAR, and then each block
//! that is still missing. Every block is verified against its CID, and only blocks that a verified block links to are
//! stored. So a gateway can withhold content, but not change it. When a gateway fails, the next one continues with the
//! missing blocks.
//!
//! The caller provides the store. It is accessed only by blocking threads, which end soon after their fetch has been
//! dropped.
//!
//! # Example
//!
//! Fetches the DAG of `root` from the gateway at `url` into memory.
//!
//! ```
//! # use std::time::Duration;
//! # use pop_dag::{Block, Buf, Codec, MemoryBlocks, Scope};
//! # use pop_task::limiter::Shaper;
//! # use pop_units::ByteCount;
//! # use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
//! use pop_upstream::{DagRequest, Upstreams};
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let root = *Block::of(Codec::Raw, Buf::from_static(b"some content")).cid();
//! # let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
//! # let url = format!("http://{}", listener.local_addr()?);
//! # tokio::spawn(async move {
//! #     let mut socket = BufReader::new(listener.accept().await?.0);
//! #     while socket.read_line(&mut String::new()).await? > "\r\n".len() {}
//! #     socket.write_all(b"HTTP/1.1 200 OK\r\ncontent-type: application/vnd.ipld.raw\r\n\r\n").await?;
//! #     socket.write_all(b"some content").await
//! # });
//! let request = DagRequest {
//!     root,
//!     scope: Scope::all(),
//!     gateways: vec![url.parse()?],
//!     answer_timeout: Duration::from_secs(30),
//!     stall_timeout: Duration::from_secs(30),
//!     max_size: ByteCount::MIB,
//!     cdn_loop: String::new(),
//! };
//! let upstreams = Upstreams::new(Shaper::default())?;
//! let fetched = upstreams.fetch(request, Box::new(MemoryBlocks::default()), |_received| ()).await?;
//! assert_eq!(fetched.target, Some(root));
//! assert_eq!(fetched.received, ByteCount::new(12));
//! # Ok(())
//! # }
//! ```

mod base_url;
mod body;
mod candidates;
mod client;
mod error;
mod fetch;
mod receive;
mod resolvers;
mod routing;
mod sample;
#[cfg(test)]
mod testing;
mod traversal;
mod visitor;

pub use self::base_url::{BaseUrl, ParseBaseUrlError};
pub use self::error::{GatewayError, UpstreamError};
pub use self::fetch::{DagRequest, FetchResult, Upstreams};
pub use self::routing::http_address::parse_gateway_address;
pub use self::routing::{
    Announcement, AnnouncementError, HTTP_GATEWAY, POP_TRANSFER, Providers, SignedAnnouncement,
};
pub use self::sample::BlockSample;
pub use self::traversal::{DagStore, OnProgress, Traversal};
pub use self::visitor::{Visit, Visitor};
