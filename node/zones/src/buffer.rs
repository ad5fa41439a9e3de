//! Takes slow uploads and downloads off the origin, in bounded memory and then on disk.

mod body;
mod disk;
pub(crate) mod held;
mod spool;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt, stream};
use http::StatusCode;
use hyper::body::Body as _;
use pop_server::hosts::Body;
use pop_task::Pool;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::body::{Piece, SpooledBody};
use self::disk::{Disk, DiskLimits};
use self::held::HeldSpace;
use self::spool::Spool;
use crate::failure::Failure;

/// How long full memory waits for the client before a file is opened. So a fast client causes no writes.
const GRACE: Duration = Duration::from_millis(5);

/// The buffers for the bodies of all zones.
pub(crate) struct Buffers {
    disk: Arc<Disk>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// The body of a request, of which as much as possible has arrived.
pub(crate) struct Upload {
    pub(crate) body: Body,
    /// The size, if the whole body is buffered and has no trailers.
    pub(crate) length: Option<u64>,
}

impl Buffers {
    /// Returns buffers whose tasks belong to `tasks`, and end with `stop`.
    pub(crate) fn new(pool: Pool, tasks: TaskTracker, stop: CancellationToken) -> Self {
        Self { disk: Arc::new(Disk::new(pool, DiskLimits::default())), tasks, stop }
    }

    /// Returns a space for the bytes that a screen holds back, with the same directory and limits for the disk.
    pub(crate) fn held_space(&self) -> HeldSpace {
        HeldSpace::new(Arc::clone(&self.disk))
    }

    /// Sets the directory of the files. Only the first call has an effect.
    pub(crate) fn set_directory(&self, directory: PathBuf) {
        self.disk.set_directory(directory);
    }

    /// Reads the whole body of a client. At a limit or after an error of the disk, the result has the buffered bytes, and
    /// then streams the rest. If the future is dropped, the body is lost.
    ///
    /// # Errors
    /// The client sends nothing for `silence`, or cuts the body off.
    pub(crate) async fn take_upload(
        &self,
        zone: u64,
        body: Body,
        silence: Duration,
    ) -> Result<Upload, Failure> {
        let declared = body.size_hint().exact();
        let mut spool = Spool::new(Arc::clone(&self.disk), zone, body);
        while spool.is_receiving() {
            if !spool.is_memory_full() {
                let received = timeout(silence, spool.receive()).await;
                received.map_err(|_| incomplete(StatusCode::REQUEST_TIMEOUT))?;
            } else if !spool.spill().await {
                break;
            }
        }
        if spool.has_failed() {
            return Err(incomplete(StatusCode::BAD_REQUEST));
        }
        let length = spool.whole_length();
        if length == Some(0) {
            return Ok(Upload { body: Body::empty(), length });
        }
        Ok(Upload { body: into_body(spool, length.or(declared)), length })
    }

    /// Returns the same body, which a task reads at the pace of the origin. Dropping the result ends the task.
    pub(crate) fn read_ahead(&self, zone: u64, body: Body) -> Body {
        if body.is_end_stream() {
            return body;
        }
        let declared = body.size_hint().exact();
        let mut spool = Spool::new(Arc::clone(&self.disk), zone, body);
        // A short page has arrived with its head. Without a task, it also leaves in the same write.
        while spool.is_receiving() && !spool.is_memory_full() && spool.receive().now_or_never().is_some() {}
        if spool.whole_length().is_some() {
            return into_body(spool, declared);
        }
        let (sender, mut receiver) = mpsc::channel(1);
        let stop = self.stop.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = sender.closed() => {}
                () = relay(spool, &sender) => {}
            }
        });
        let pieces = stream::poll_fn(move |context| receiver.poll_recv(context));
        Body::new(SpooledBody::new(pieces.boxed(), declared))
    }
}

/// Returns a body that empties the spool at the pace of its reader.
fn into_body(spool: Spool, length: Option<u64>) -> Body {
    let pieces = stream::unfold(spool, |mut spool| async move {
        let piece = spool.next_piece().await;
        Some((piece, spool))
    });
    Body::new(SpooledBody::new(pieces.boxed(), length))
}

/// Fills the spool from the origin and empties it to the client, until the client has the last piece or has left.
async fn relay(mut spool: Spool, client: &mpsc::Sender<Piece>) {
    // After a refusal of the disk, only the client can make room.
    let mut is_refused = false;
    loop {
        let may_receive = spool.is_receiving() && !spool.is_memory_full();
        let may_spill = spool.is_receiving() && spool.is_memory_full() && !is_refused;
        let has_piece = spool.has_piece();
        let has_file = spool.has_file();
        let grace = async move {
            if !has_file {
                sleep(GRACE).await;
            }
        };
        tokio::select! {
            biased;
            permit = client.reserve(), if has_piece => {
                let Ok(permit) = permit else { return };
                let piece = spool.next_piece().await;
                let is_last = piece.is_last;
                permit.send(piece);
                if is_last {
                    return;
                }
                is_refused = false;
            }
            () = spool.receive(), if may_receive => {}
            () = grace, if may_spill => is_refused = !spool.spill().await,
        }
    }
}

fn incomplete(status: StatusCode) -> Failure {
    Failure::Denied { status, why: "the body of the request is incomplete".to_owned() }
}
