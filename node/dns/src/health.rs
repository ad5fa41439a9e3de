//! Which members are alive: each name server asks their gateways at the addresses that visitors use.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The number of equal results in a row that changes the state of an address.
const STREAK: u8 = 3;
/// The time for an answer, which is less than [`HealthChecks::INTERVAL`].
const TIMEOUT: Duration = Duration::from_millis(1800);

/// The states of the addresses of gateways.
#[derive(Default)]
pub struct HealthChecks(HashMap<SocketAddr, Health>);

struct Health {
    is_alive: bool,
    /// The number of the last results that say the opposite.
    against: u8,
}

impl HealthChecks {
    /// The time from the start of one check to the next.
    pub const INTERVAL: Duration = Duration::from_secs(2);

    /// Asks the gateways at these addresses, and forgets all others. Cancel safe.
    pub async fn check(&mut self, addresses: &[SocketAddr]) {
        let results =
            join_all(addresses.iter().map(|address| tokio::time::timeout(TIMEOUT, is_ready(*address)))).await;
        self.0.retain(|known, _| addresses.contains(known));
        for (address, result) in addresses.iter().zip(results) {
            self.record(*address, matches!(result, Ok(Ok(true))));
        }
    }

    /// Returns whether visitors can be sent to an address.
    pub fn is_alive(&self, address: &SocketAddr) -> bool {
        self.0.get(address).is_some_and(|health| health.is_alive)
    }

    /// Records a result. The first one decides by itself.
    pub(crate) fn record(&mut self, address: SocketAddr, is_ready: bool) {
        let health = self.0.entry(address).or_insert(Health { is_alive: is_ready, against: 0 });
        health.against = if is_ready == health.is_alive { 0 } else { health.against + 1 };
        if health.against == STREAK {
            tracing::info!(%address, is_ready, "the state of a gateway in the DNS answers has changed");
            *health = Health { is_alive: is_ready, against: 0 };
        }
    }
}

async fn is_ready(address: SocketAddr) -> std::io::Result<bool> {
    let (mut stream, mut response) = (TcpStream::connect(address).await?, Vec::new());
    stream
        .write_all(
            format!("GET /.pop/ready HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").as_bytes(),
        )
        .await?;
    stream.take(4096).read_to_end(&mut response).await?;
    Ok(response.starts_with(b"HTTP/1.1 200 "))
}
