//! Downloads of one large file: without TLS, with TLS, and as a CAR.

use std::io::Read;
use std::time::Instant;

use anyhow::{Result, bail, ensure};

use super::GatewayBench;
use super::connection::{Connection, new_buffer, to_u64};
use super::servers::ServerAddress;
use crate::table::{self, MeasurementRow, RowLimit, to_mib};

/// The header that makes the server close the connection after the response.
const CLOSE: &str = "Connection: close\r\n";

/// Measures a download that returns its size, and returns the speed in MiB/s.
fn measure_speed(download: impl FnOnce() -> Result<u64>) -> Result<f64> {
    let started = Instant::now();
    let size = download()?;
    Ok(to_mib(size) / started.elapsed().as_secs_f64())
}

/// Measures downloads of the large file without TLS.
pub(super) fn measure_plain(bench: &mut GatewayBench) -> Result<Vec<MeasurementRow>> {
    let path = &bench.content.large_path;
    let download = |server: &ServerAddress| {
        let (mut connection, mut buffer) = (Connection::connect_plain(server)?, new_buffer());
        measure_speed(|| connection.get(path, &mut buffer))
    };
    let (nginx, pop) = (&bench.nginx.address, &bench.pop.address);
    let pairs = table::measure_pairs(bench.rounds, || download(nginx), || download(pop))?;
    let name = format!("one file of {}, HTTP, cached ÷ nginx", bench.content.size);
    Ok(vec![MeasurementRow::from_ratios(name, RowLimit::AtLeast(1.0), &pairs, "MiB/s")])
}

/// Measures downloads of the large file with TLS.
pub(super) fn measure_tls(bench: &mut GatewayBench) -> Result<Vec<MeasurementRow>> {
    let content = &bench.content;
    let (nginx, pop) = (&bench.nginx.address, &bench.pop.address);
    let download_encrypted = |server: &ServerAddress| {
        download_ciphertext(Connection::connect_tls(server)?, &content.large_path, content.size.get())
    };
    let download = |server: &ServerAddress| {
        let (mut connection, mut buffer) = (Connection::connect_tls(server)?, new_buffer());
        measure_speed(|| connection.get(&content.large_path, &mut buffer))
    };
    let encrypted =
        table::measure_pairs(bench.rounds, || download_encrypted(nginx), || download_encrypted(pop))?;
    let decrypted = table::measure_pairs(bench.rounds, || download(nginx), || download(pop))?;
    let name = format!("one file of {}, TLS 1.3, cached ÷ nginx", content.size);
    Ok(vec![
        MeasurementRow::from_ratios(name, RowLimit::AtLeast(0.7), &encrypted, "MiB/s")
            .with_note("AES-128-GCM for both; the client does not decrypt"),
        MeasurementRow::from_ratios(
            "the same with a client that decrypts",
            RowLimit::None,
            &decrypted,
            "MiB/s",
        ),
    ])
}

/// Downloads over TLS without decrypting, which would take CPU time from the server. Returns the speed in MiB/s.
fn download_ciphertext(mut connection: Connection, path: &str, size: u64) -> Result<f64> {
    measure_speed(|| {
        connection.send_request(path, CLOSE)?;
        let Connection::Tls(stream) = &mut connection else { bail!("the connection does not use TLS") };
        let (mut received, mut buffer) = (0, new_buffer());
        loop {
            match stream.sock.read(&mut buffer)? {
                0 => break,
                read => received += to_u64(read),
            }
        }
        ensure!(received > size, "{path}: received {received} bytes over TLS for a file of {size}");
        Ok(size)
    })
}

/// Measures downloads of the large file as a CAR.
pub(super) fn measure_car(bench: &mut GatewayBench) -> Result<Vec<MeasurementRow>> {
    let (content, pop) = (&bench.content, &bench.pop.address);
    let car_path = format!("/ipfs/{}?format=car", content.large_cid);
    let file = || {
        let (mut connection, mut buffer) = (Connection::connect_plain(pop)?, new_buffer());
        measure_speed(|| connection.get(&content.large_path, &mut buffer))
    };
    let car = || {
        measure_speed(|| {
            download_unknown_length(Connection::connect_plain(pop)?, &car_path, content.size.get())
        })
    };
    let pairs = table::measure_pairs(bench.rounds, file, car)?;
    let name = format!("CAR of a file of {} ÷ the file itself, both from pop", content.size);
    Ok(vec![MeasurementRow::from_ratios(name, RowLimit::AtLeast(0.9), &pairs, "MiB/s")])
}

/// Downloads a response that may have no declared length, checks that it is complete, and returns its size.
fn download_unknown_length(mut connection: Connection, path: &str, min_size: u64) -> Result<u64> {
    /// The end of a chunked body.
    const LAST_CHUNK: &[u8] = b"\r\n0\r\n\r\n";
    connection.send_request(path, CLOSE)?;
    let (head, body) = connection.read_head(Vec::new())?;
    ensure!(head.status == 200, "{path}: status {}", head.status);
    let mut buffer = new_buffer();
    let (mut received, mut end) = (to_u64(body.len()), body);
    loop {
        let read = connection.read(&mut buffer)?;
        if read == 0 {
            break;
        }
        received += to_u64(read);
        end.extend(&buffer[read.saturating_sub(LAST_CHUNK.len())..read]);
        end.drain(..end.len().saturating_sub(LAST_CHUNK.len()));
    }
    ensure!(received > min_size, "{path}: received only {received} bytes");
    ensure!(
        head.content_length() == Some(received) || end == LAST_CHUNK,
        "{path}: the response is incomplete"
    );
    Ok(received)
}
