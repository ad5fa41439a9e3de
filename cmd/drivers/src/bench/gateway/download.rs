//! Downloads of one large file: without TLS, with TLS, and as a CAR.

use std::io::Read;

use anyhow::{Result, bail, ensure};

use super::GatewayBench;
use super::connection::{Connection, new_buffer, to_u64};
use super::sample::{Counted, Sample, compare, measure_in_turn};
use super::servers::ServerAddress;
use crate::table::{MeasurementRow, RowLimit, to_mib};

/// The header that makes the server close the connection after the response.
const CLOSE: &str = "Connection: close\r\n";

/// Measures a download from `server` that returns its size.
fn measure_speed(server: &ServerAddress, download: impl FnOnce() -> Result<u64>) -> Result<Sample> {
    Sample::measure(&server.pids, || download().map(to_mib))
}

/// Measures a download of the large file on an open connection to `server`.
fn download(bench: &GatewayBench, server: &ServerAddress, mut connection: Connection) -> Result<Sample> {
    let mut buffer = new_buffer();
    measure_speed(server, || connection.get(&bench.content.large_path, &mut buffer))
}

/// Compares the downloads from this node with those from nginx.
fn compare_with_nginx(
    bench: &GatewayBench,
    name: String,
    limit: RowLimit,
    download: impl Fn(&ServerAddress) -> Result<Sample>,
) -> Result<MeasurementRow> {
    let servers = [&bench.pop.address, &bench.nginx.address];
    let [pop, nginx] = measure_in_turn(bench.rounds, servers, |server| download(server))?;
    Ok(compare(name, limit, Counted::Mebibytes, &pop, &nginx))
}

/// Measures downloads of the large file without TLS.
pub(super) fn measure_plain(bench: &mut GatewayBench) -> Result<Vec<MeasurementRow>> {
    let name = format!("one file of {}, HTTP, cached ÷ nginx", bench.content.size);
    let plain = |server: &ServerAddress| download(bench, server, Connection::connect_plain(server)?);
    Ok(vec![compare_with_nginx(bench, name, RowLimit::AtLeast(1.0), plain)?])
}

/// Measures downloads of the large file with TLS.
pub(super) fn measure_tls(bench: &mut GatewayBench) -> Result<Vec<MeasurementRow>> {
    let content = &bench.content;
    let encrypted =
        |server: &ServerAddress| download_ciphertext(server, &content.large_path, content.size.get());
    let decrypted = |server: &ServerAddress| download(bench, server, Connection::connect_tls(server)?);
    let name = format!("one file of {}, TLS 1.3, cached ÷ nginx", content.size);
    Ok(vec![
        compare_with_nginx(bench, name, RowLimit::AtLeast(0.7), encrypted)?
            .with_note("AES-128-GCM for both; the client does not decrypt"),
        compare_with_nginx(
            bench,
            "the same with a client that decrypts".to_owned(),
            RowLimit::None,
            decrypted,
        )?,
    ])
}

/// Downloads over TLS without decrypting, which would take CPU time from the server.
fn download_ciphertext(server: &ServerAddress, path: &str, size: u64) -> Result<Sample> {
    let mut connection = Connection::connect_tls(server)?;
    measure_speed(server, || {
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
    let [car, file] = measure_in_turn(bench.rounds, [true, false], |&is_car| {
        let connection = Connection::connect_plain(pop)?;
        if is_car {
            measure_speed(pop, || download_unknown_length(connection, &car_path, content.size.get()))
        } else {
            download(bench, pop, connection)
        }
    })?;
    let name = format!("CAR of a file of {} ÷ the file itself, both from pop", content.size);
    Ok(vec![compare(name, RowLimit::None, Counted::Mebibytes, &car, &file)])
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
