//! Kills the node during uploads: with a plain body, with chunked encoding, and as a form.

use std::fs::File;
use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use pop_testkit::json::u64_field;
use pop_testkit::{Node, path_to_str};
use pop_units::ByteCount;

use super::compared_get::get_and_compare;
use super::{GatewayKill, random_delay, repeat_until_interrupted};
use crate::files;
use crate::raw_http::{RawResponse, ReadUntil, connect, exchange};
use crate::store_contents::{StoreContents, roots};

const TOKEN: &str = "0123456789abcdef-uploads";
/// Size of the parts in which the body is sent, in bytes.
const CHUNK: usize = 256 << 10;
/// Size of the file that is uploaded after each kill.
const NEW_FILE: ByteCount = ByteCount::new(4 << 20);
/// Size of the file that is stored before all uploads.
const EARLIER_FILE: ByteCount = ByteCount::new(32 << 20);
/// Timeout for an upload without progress.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The size of a segment file. `used` counts whole segment files, one of which may contain unused blocks.
const SEGMENT_SIZE: u64 = 8 << 20;

/// The encoding of an upload's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UploadEncoding {
    Plain,
    /// Chunked transfer encoding, without a length.
    Chunked,
    Form,
}

impl UploadEncoding {
    const ALL: [Self; 3] = [Self::Plain, Self::Form, Self::Chunked];

    /// Returns the name of this encoding in the results.
    fn description(self) -> &'static str {
        match self {
            Self::Plain => "gateway, during an upload",
            Self::Chunked => "gateway, during a chunked upload",
            Self::Form => "gateway, during the upload of a form",
        }
    }
}

/// The node to kill, with a file that it must not lose.
struct UploadTest {
    node: Node,
    address: SocketAddr,
    folder: PathBuf,
    earlier_file: PathBuf,
    /// The URL path of the earlier file.
    earlier_path: String,
    size: ByteCount,
    /// The duration of an uninterrupted upload.
    usual_duration: Duration,
}

/// Kills the node during an upload in each round, and cycles through the encodings of the request body.
pub(super) fn run(binary: &Path, folder: &Path, size: ByteCount, rounds: u32) -> Result<Vec<GatewayKill>> {
    let mut test = UploadTest::start(binary, folder, size)?;
    let mut results = Vec::new();
    for (number, encoding) in (1..=rounds).zip(UploadEncoding::ALL.into_iter().cycle()) {
        let round = repeat_until_interrupted(|| test.run_round(encoding)).with_context(|| {
            format!("round {number}, {}; log of the node:\n{}", encoding.description(), test.node.log_tail())
        })?;
        results.push(round);
    }
    test.node.stop()?;
    Ok(results)
}

impl UploadTest {
    /// Starts the node, stores the earlier file and measures an uninterrupted upload.
    fn start(binary: &Path, folder: &Path, size: ByteCount) -> Result<Self> {
        let tokens = folder.join("tokens");
        std::fs::write(&tokens, format!("{TOKEN}\n"))?;
        let listen = ["--chain", "local", "--gateway-listen", "127.0.0.1:0"];
        let flags = [&listen[..], &["--upload-token-file", path_to_str(&tokens)?]].concat();
        let node = Node::start_in(binary, &folder.join("uploads"), &flags)?;
        let earlier_file = folder.join("earlier.bin");
        files::write_random(&earlier_file, EARLIER_FILE)?;
        let earlier_path = format!("/ipfs/{}/earlier.bin", node.publish(&earlier_file)?);
        let (address, folder) = (node.gateway()?, folder.to_owned());
        let usual_duration = Duration::ZERO;
        let mut test = Self { node, address, folder, earlier_file, earlier_path, size, usual_duration };
        test.usual_duration = test.upload_new_file(size)?;
        eprintln!("an upload without a kill takes {:.2} s", test.usual_duration.as_secs_f64());
        Ok(test)
    }

    /// Uploads a new file, reads it again and removes it. Returns the duration of the upload.
    fn upload_new_file(&self, size: ByteCount) -> Result<Duration> {
        let file = self.folder.join("new.bin");
        files::write_random(&file, size)?;
        let stream = connect(self.address, Ipv4Addr::LOCALHOST)?;
        let request = upload_request(self.address, UploadEncoding::Plain, &file)?;
        let started = Instant::now();
        let response = exchange(stream, request, ReadUntil::Complete, TIMEOUT)?;
        let duration = started.elapsed();
        let root = uploaded_root(&response)?;
        self.check_file(&format!("/ipfs/{root}"), &file)?;
        std::fs::remove_file(file)?;
        self.remove(&root)?;
        Ok(duration)
    }

    /// Kills the node during an upload. Returns `None` if the upload ended before the kill.
    fn run_round(&mut self, encoding: UploadEncoding) -> Result<Option<GatewayKill>> {
        let (before, roots_before) = (StoreContents::collect_garbage(&self.node)?, roots(&self.node)?);
        let file = self.folder.join("upload.bin");
        files::write_random(&file, self.size)?;
        let stream = connect(self.address, Ipv4Addr::LOCALHOST)?;
        let request = upload_request(self.address, encoding, &file)?;
        let started = Instant::now();
        let upload = std::thread::spawn(move || exchange(stream, request, ReadUntil::Complete, TIMEOUT));
        std::thread::sleep(random_delay(self.usual_duration));
        let delay = started.elapsed();
        self.node.kill();
        let response = upload.join().map_err(|_| anyhow::anyhow!("the client panicked"))??;
        self.node.start_daemon()?;
        if response.status() == 201 {
            self.check_kept(encoding, &uploaded_root(&response)?, &file)?;
            return Ok(None);
        }
        ensure!(response.status() == 0, "the client received {}", response.first_head());
        let used_at_start = ByteCount::new(u64_field(&self.node.call(&["store"])?, "used")?);
        let after = StoreContents::collect_garbage(&self.node)?;
        // The kill can come between the commit and the response. Then the content must be complete.
        if let Some((root, _)) = roots(&self.node)?.iter().find(|root| !roots_before.contains(root)) {
            self.check_kept(encoding, root, &file)?;
            return Ok(None);
        }
        ensure!(after == before, "the store contains {after:?}, before the upload {before:?}");
        let store = self.node.call(&["store"])?;
        let (used, live) = (u64_field(&store, "used")?, u64_field(&store, "live")?);
        ensure!(used <= live + SEGMENT_SIZE, "{used} bytes are used for {live} bytes of content after gc");
        self.check_earlier_content()?;
        self.upload_new_file(NEW_FILE)?;
        let details = format!(
            "{} of {} were sent; the store used {used_at_start} after the restart, and {} after gc",
            ByteCount::new(response.sent),
            self.size,
            ByteCount::new(used),
        );
        Ok(Some(GatewayKill { name: encoding.description(), delay, details }))
    }

    /// Checks that an upload that was acknowledged before the kill is stored, and removes it.
    fn check_kept(&self, encoding: UploadEncoding, root: &str, file: &Path) -> Result<()> {
        if encoding == UploadEncoding::Form {
            let is_stored = roots(&self.node)?.iter().any(|(stored, _)| stored == root);
            ensure!(is_stored, "the acknowledged upload {root} is not stored");
        } else {
            self.check_file(&format!("/ipfs/{root}"), file)?;
        }
        self.remove(root)
    }

    /// Verifies every block in the store, and reads the earlier file through the gateway.
    fn check_earlier_content(&self) -> Result<()> {
        let report = self.node.call(&["gc", "--verify"])?;
        let verified = report.get("verified").context("`gc --verify` has no result")?;
        ensure!(u64_field(verified, "damaged_unused")? == 0, "damaged blocks: {verified}");
        self.check_file(&self.earlier_path, &self.earlier_file)
    }

    /// Checks that the gateway serves `path` with the content of `file`.
    fn check_file(&self, path: &str, file: &Path) -> Result<()> {
        let response = get_and_compare(self.address, path, "1.1", Some(file))?;
        ensure!(response.is_whole_file(file)?, "{path} is not the uploaded file: {response:?}");
        Ok(())
    }

    /// Removes a root and its blocks.
    fn remove(&self, root: &str) -> Result<()> {
        self.node.call(&["rm", root])?;
        self.node.call(&["gc"])?;
        Ok(())
    }
}

/// Returns the root of a successful upload.
fn uploaded_root(response: &RawResponse) -> Result<String> {
    ensure!(response.status() == 201, "the upload failed: {:?} {}", response.end, response.first_head());
    response.header("ipfs-hash").context("no Ipfs-Hash header")
}

/// Returns the parts of a request that uploads a file.
fn upload_request(
    gateway: SocketAddr,
    encoding: UploadEncoding,
    file: &Path,
) -> Result<impl Iterator<Item = Vec<u8>> + Send + use<>> {
    let size = file.metadata()?.len();
    let (prefix, suffix) = match encoding {
        UploadEncoding::Plain => ("", ""),
        UploadEncoding::Chunked => ("", "0\r\n\r\n"),
        UploadEncoding::Form => {
            ("--b\r\nContent-Disposition: form-data; name=\"f\"; filename=\"a.bin\"\r\n\r\n", "\r\n--b--\r\n")
        }
    };
    let length = size + u64::try_from(prefix.len() + suffix.len())?;
    let headers = match encoding {
        UploadEncoding::Plain => format!("Content-Length: {length}\r\n"),
        UploadEncoding::Chunked => "Transfer-Encoding: chunked\r\n".to_owned(),
        UploadEncoding::Form => {
            format!("Content-Type: multipart/form-data; boundary=b\r\nContent-Length: {length}\r\n")
        }
    };
    let head = format!(
        "POST / HTTP/1.1\r\nHost: {gateway}\r\nAuthorization: Bearer {TOKEN}\r\n{headers}\r\n{prefix}"
    );
    let mut file = File::open(file)?;
    let chunks = std::iter::from_fn(move || {
        let mut chunk = vec![0; CHUNK];
        let read = file.read(&mut chunk).unwrap_or(0);
        chunk.truncate(read);
        (read > 0).then_some(chunk)
    });
    let parts = chunks.map(move |chunk| match encoding {
        UploadEncoding::Chunked => [format!("{:x}\r\n", chunk.len()).as_bytes(), &chunk, b"\r\n"].concat(),
        UploadEncoding::Plain | UploadEncoding::Form => chunk,
    });
    Ok(std::iter::once(head.into_bytes()).chain(parts).chain(std::iter::once(suffix.as_bytes().to_vec())))
}
