//! The deny list and compressed responses. A denial names the plain bytes of a file, so such a response notes its first plain
//! block. While the list has entries, one without that note is neither stored nor used.

use std::io::Read;

use http::{HeaderValue, StatusCode, header};
use pop_dag::Cid;
use pop_server::{Encoding, dictionary};
use pop_units::ByteCount;

use crate::cache::Cache;
use crate::cache::compress::read_start;
use crate::failure::Failure;
use crate::rules::compression::PLAIN_HEADER;
use crate::rules::fields;
use crate::rules::freshness::Refusal;
use crate::upstream::reply::Reply;
use crate::zone::ActiveZone;

/// The size of the first block of a large file.
const BLOCK: u64 = ByteCount::MIB.get();
/// The number of compressed bytes that are read for it. Random bytes grow a little.
const READ: u64 = BLOCK + BLOCK / 4;

impl Cache {
    /// Returns whether a stored head is that of a compressed response which is denied, or has not been checked.
    pub(crate) fn may_be_denied(&self, zone: &ActiveZone, head: &[u8]) -> bool {
        let value = |name: &[u8]| head.split(|byte| *byte == b'\n').find_map(|line| line.strip_prefix(name));
        self.checks_denials(zone)
            && value(b"content-encoding:").is_some()
            && self.check_block(value(b"pop-plain:")).is_err()
    }

    /// Returns whether a response must pass [`Self::check_not_denied`] before it is stored.
    pub(crate) fn needs_denial_check(&self, zone: &ActiveZone, reply: &Reply) -> bool {
        self.checks_denials(zone) && reply.headers.contains_key(header::CONTENT_ENCODING)
    }

    /// Notes the first plain block of a compressed response, and returns why it must not be stored. The body stays unread.
    pub(crate) async fn check_not_denied(&self, reply: &mut Reply) -> Result<Option<Refusal>, Failure> {
        if !reply.headers.contains_key(PLAIN_HEADER)
            && let Some(block) = self.find_first_block(reply).await?
        {
            reply.headers.insert(PLAIN_HEADER, fields::value(block.to_string()));
        }
        Ok(self.check_block(reply.headers.get(PLAIN_HEADER).map(HeaderValue::as_bytes)).err())
    }

    /// A mirror is exempt. It asks for plain files, and a pinned response can be the only copy.
    fn checks_denials(&self, zone: &ActiveZone) -> bool {
        self.store.has_denials() && zone.source.as_mirror().is_none()
    }

    fn check_block(&self, text: Option<&[u8]>) -> Result<(), Refusal> {
        let block =
            text.and_then(|text| str::from_utf8(text).ok()?.parse().ok()).ok_or(Refusal::Unchecked)?;
        self.store.check_not_denied(&block).map_err(|_| Refusal::Withheld)
    }

    async fn find_first_block(&self, reply: &mut Reply) -> Result<Option<Cid>, Failure> {
        let encoding = Encoding::of(&reply.headers).filter(|_| reply.status != StatusCode::PARTIAL_CONTENT);
        let Some(encoding) = encoding else { return Ok(None) };
        let Some(start) = read_start(self, &mut reply.body, READ).await? else { return Ok(None) };
        let decode = move || {
            let mut plain = Vec::new();
            let read = encoding.decoder(&start.data).take(BLOCK).read_to_end(&mut plain);
            let is_known = (start.is_whole && read.is_ok()) || ByteCount::of(&plain).get() == BLOCK;
            (is_known || (start.is_whole && start.data.is_empty()))
                .then(|| dictionary::first_leaf(&plain.into()))
        };
        Ok(self.pool.run(decode).await?)
    }
}
