//! An HTTP client with little overhead, so that measurements show the speed of the server.

use std::fs::File;
use std::io::{BufReader, Read, Seek, SeekFrom, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use pop_testkit::http;
use pop_testkit::json::string_field;
use rustls::{ClientConnection, StreamOwned};

use super::servers::{BenchContent, HOST, SMALL_SIZE, ServerAddress, TLS_NAME, UPLOAD_TOKEN};

/// Buffer size in bytes: small enough for the CPU cache, and large enough that few system calls are needed.
const BUFFER: usize = 256 << 10;
/// Maximum length of a response head in bytes.
const MAX_HEAD: usize = 16 << 10;
/// Timeout for reads from a server.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection with or without TLS.
pub(crate) enum Connection {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

/// Opens a TCP connection with a read timeout.
pub(crate) fn connect_tcp(address: SocketAddr) -> Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    Ok(stream)
}

impl Connection {
    /// Connects without TLS.
    pub(crate) fn connect_plain(server: &ServerAddress) -> Result<Self> {
        Ok(Self::Plain(connect_tcp(server.plain)?))
    }

    /// Connects with TLS and completes the handshake.
    pub(crate) fn connect_tls(server: &ServerAddress) -> Result<Self> {
        let session = ClientConnection::new(Arc::clone(&server.tls_config), TLS_NAME.try_into()?)?;
        let mut stream = StreamOwned::new(session, connect_tcp(server.tls)?);
        while stream.conn.is_handshaking() {
            stream.conn.complete_io(&mut stream.sock)?;
        }
        Ok(Self::Tls(Box::new(stream)))
    }

    /// Sends a GET request with additional `headers`, each of which ends with CRLF.
    pub(super) fn send_request(&mut self, path: &str, headers: &str) -> Result<()> {
        let request = format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\n{headers}\r\n");
        self.write_all(request.as_bytes())?;
        Ok(self.flush()?)
    }

    /// Requests `path` of `host`, and returns the body. Fails unless the response is complete and has the status 200.
    pub(crate) fn fetch(&mut self, host: &str, path: &str) -> Result<Vec<u8>> {
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n");
        self.exchange(request.as_bytes(), 200).with_context(|| format!("{host}{path}"))
    }

    /// Uploads a file to a gateway, and returns its root.
    pub(super) fn upload(&mut self, bytes: &[u8]) -> Result<String> {
        let head = format!(
            "POST / HTTP/1.1\r\nHost: {HOST}\r\nAuthorization: Bearer {UPLOAD_TOKEN}\r\nContent-Length: {}\r\n\r\n",
            bytes.len()
        );
        let body = self.exchange(&[head.as_bytes(), bytes].concat(), 201).context("upload")?;
        string_field(&serde_json::from_slice(&body)?, "root")
    }

    /// Sends a request, and returns the body of a response with this status.
    pub(crate) fn exchange(&mut self, request: &[u8], status: u16) -> Result<Vec<u8>> {
        self.exchange_with_head(request, status).map(|(_, body)| body)
    }

    /// Sends a request, and returns the head and the body of a response with this status.
    pub(crate) fn exchange_with_head(
        &mut self,
        request: &[u8],
        status: u16,
    ) -> Result<(http::ResponseHead, Vec<u8>)> {
        self.write_all(request)?;
        self.flush()?;
        let (head, start) = self.read_head(Vec::new())?;
        ensure!(head.status == status, "{}\n{}", head.text, String::from_utf8_lossy(&start));
        let mut body = vec![0; usize::try_from(head.content_length().context("no length")?)?];
        let (received, rest) = body.split_at_mut_checked(start.len()).context("the body is too long")?;
        received.copy_from_slice(&start);
        self.read_exact(rest)?;
        Ok((head, body))
    }

    /// Reads the head of a response, and returns it with the start of the body. `received` contains bytes of the response
    /// that were already read.
    pub(super) fn read_head(&mut self, mut received: Vec<u8>) -> Result<(http::ResponseHead, Vec<u8>)> {
        let mut buffer = [0; MAX_HEAD];
        loop {
            if let Some((head, length)) = http::ResponseHead::parse(&received) {
                return Ok((head, received.split_off(length)));
            }
            ensure!(received.len() <= MAX_HEAD, "the head is longer than {MAX_HEAD} bytes");
            let read = self.read(&mut buffer)?;
            ensure!(read > 0, "the connection was closed during the head");
            received.extend(&buffer[..read]);
        }
    }

    /// Sends a GET request and reads the whole response, reusing `buffer`. Returns the size of the body.
    pub(super) fn get(&mut self, path: &str, buffer: &mut [u8]) -> Result<u64> {
        self.send_request(path, "")?;
        self.read_response(path, Vec::new(), buffer)
    }

    /// Reads a response to its end and returns the size of the body. `received` contains bytes that were already read.
    pub(super) fn read_response(&mut self, path: &str, received: Vec<u8>, buffer: &mut [u8]) -> Result<u64> {
        let (head, body) = self.read_head(received)?;
        ensure!(head.status == 200, "{path}: status {}", head.status);
        let length = head.content_length().with_context(|| format!("{path}: no length"))?;
        let mut left = length.checked_sub(to_u64(body.len())).context("the body is too long")?;
        while left > 0 {
            let read = self.read(buffer)?;
            ensure!(read > 0, "{path}: the connection was closed {left} bytes before the end");
            left = left.checked_sub(to_u64(read)).context("the body is too long")?;
        }
        Ok(length)
    }
}

/// Creates a buffer for reading response bodies.
pub(super) fn new_buffer() -> Vec<u8> {
    vec![0; BUFFER]
}

/// Converts a length to a 64-bit number.
pub(super) fn to_u64(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.read(buffer),
            Self::Tls(stream) => stream.read(buffer),
        }
    }
}

impl Write for Connection {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        match self {
            Self::Plain(stream) => stream.write(bytes),
            Self::Tls(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> std::io::Result<()> {
        match self {
            Self::Plain(stream) => stream.flush(),
            Self::Tls(stream) => stream.flush(),
        }
    }
}

/// Checks that a server returns the correct bytes for all files and for a range.
pub(crate) fn check_content(server: &ServerAddress, content: &BenchContent) -> Result<()> {
    let size = content.size.get();
    let (start, length) = (size / 3 + 1, 64 << 10);
    let range = format!("Range: bytes={start}-{}\r\n", start + length - 1);
    let mut connections = vec![Connection::connect_plain(server)?];
    if content.uses_tls {
        connections.push(Connection::connect_tls(server)?);
    }
    for connection in &mut connections {
        let large = content.large_file();
        check_body(connection, &content.large_path, "", &large, 0..size)?;
        check_body(connection, &content.large_path, &range, &large, start..start + length)?;
        for number in 0..content.files {
            let file = content.small_file(number);
            check_body(connection, &content.small_path(number), "", &file, 0..SMALL_SIZE.get())?;
        }
    }
    Ok(())
}

/// Requests `path` with additional `headers`, and compares the body with a range of a file.
fn check_body(
    connection: &mut Connection,
    path: &str,
    headers: &str,
    file: &Path,
    range: std::ops::Range<u64>,
) -> Result<()> {
    connection.send_request(path, headers)?;
    let (head, mut body) = connection.read_head(Vec::new())?;
    let expected_status = if headers.is_empty() { 200 } else { 206 };
    ensure!(head.status == expected_status, "{path}: status {} instead of {expected_status}", head.status);
    let length = range.end - range.start;
    ensure!(
        head.content_length() == Some(length),
        "{path}: length {:?}, not {length}",
        head.content_length()
    );
    let mut file = File::open(file)?;
    file.seek(SeekFrom::Start(range.start))?;
    let mut file = BufReader::with_capacity(BUFFER, file);
    let (mut expected, mut buffer) = (new_buffer(), new_buffer());
    let mut left = length;
    loop {
        let expected = expected.get_mut(..body.len()).context("more body bytes than a buffer")?;
        file.read_exact(expected)?;
        ensure!(body == expected, "{path}: the bytes differ near {}", range.end - left);
        left = left.checked_sub(to_u64(body.len())).context("the body is too long")?;
        if left == 0 {
            return Ok(());
        }
        let read = connection.read(&mut buffer)?;
        ensure!(read > 0, "{path}: the connection was closed {left} bytes before the end");
        body = buffer[..read].to_vec();
    }
}
