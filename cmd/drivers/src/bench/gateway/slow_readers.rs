//! The memory usage of a node with many clients that read a large file very slowly.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pop_testkit::Node;

use super::GatewayBench;
use super::connection::{Connection, connect_tcp, new_buffer};
use super::servers::HOST;
use crate::table::{self, MeasurementRow, RowLimit, to_mib};

/// How long the clients read: enough for the server to fill all buffers.
const DURATION: Duration = Duration::from_secs(20);
/// The interval at which each client reads one part.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// Size of a part in bytes.
const PART: usize = 1024;
/// The pause after a download, during which the node releases memory.
const PAUSE: Duration = Duration::from_secs(3);

/// Measures how much memory the node needs, in addition to its idle usage, while many clients read slowly.
pub(super) fn measure_memory(bench: &mut GatewayBench) -> Result<Vec<MeasurementRow>> {
    let (mut memory, mut idle_memory) = (Vec::new(), Vec::new());
    for _ in 0..bench.rounds {
        // Without a restart, the allocator could reuse memory from earlier measurements.
        bench.pop.restart()?;
        Connection::connect_plain(&bench.pop.address)?.get(&bench.content.large_path, &mut new_buffer())?;
        std::thread::sleep(PAUSE);
        let idle = to_mib(bench.pop.node.resident_memory()?);
        idle_memory.push(idle);
        let request = format!("GET {} HTTP/1.1\r\nHost: {HOST}\r\n\r\n", bench.content.large_path);
        memory.push(measure_peak(&bench.pop.node, &request, bench.readers)? - idle);
    }
    let name =
        format!("memory above idle, {} clients that read 1 KiB/s of {}", bench.readers, bench.content.size);
    let note = format!("idle {:.0} MiB", table::median(&idle_memory));
    Ok(vec![MeasurementRow::new(name, RowLimit::AtMost(128.0), "MiB", memory).with_note(&note)])
}

/// Returns the peak memory of the node in MiB while all clients read.
pub(crate) fn measure_peak(node: &Node, request: &str, clients: u32) -> Result<f64> {
    let (gateway, mut readers) = (node.gateway()?, Vec::new());
    for _ in 0..clients {
        let mut stream = connect_tcp(gateway).context("`ulimit -n` may be too low")?;
        stream.write_all(request.as_bytes())?;
        stream.set_nonblocking(true)?;
        readers.push(SlowReader { stream, has_response: false });
    }
    let end = Instant::now() + DURATION;
    let mut peak: f64 = 0.0;
    while Instant::now() < end {
        let started = Instant::now();
        readers.iter_mut().try_for_each(SlowReader::read_part)?;
        peak = peak.max(to_mib(node.resident_memory()?));
        std::thread::sleep(READ_INTERVAL.saturating_sub(started.elapsed()));
    }
    let served = readers.iter().filter(|reader| reader.has_response).count();
    ensure!(served == readers.len(), "only {served} of {} clients received a response", readers.len());
    Ok(peak)
}

/// A client that reads a small part of a response each second.
struct SlowReader {
    stream: TcpStream,
    has_response: bool,
}

impl SlowReader {
    /// Reads one part of the response if data is available.
    fn read_part(&mut self) -> Result<()> {
        let mut part = [0; PART];
        match self.stream.read(&mut part) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            read => ensure!(read.context("slow reader")? > 0, "the connection of a slow reader was closed"),
        }
        let is_ok = self.has_response || part.starts_with(b"HTTP/1.1 200 ");
        ensure!(is_ok, "{}", String::from_utf8_lossy(&part));
        self.has_response = true;
        Ok(())
    }
}
