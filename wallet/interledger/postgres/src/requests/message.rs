//! Messages as notifications. A notification is a string of less than 8000 bytes, so a message can have several parts.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;

/// The size of a part in bytes. As base64 with the header, it fits into a notification.
const PART_SIZE: usize = 5700;
/// The maximum number of parts that are accepted. Packets need at most 13.
const MAX_PARTS: usize = 16;

/// A request or a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) kind: MessageKind,
    /// The process that has sent the message.
    pub(super) sender: u64,
    /// The number of the request. The response has the same one.
    pub(super) number: u64,
    pub(super) body: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageKind {
    Request,
    Response,
}

impl MessageKind {
    const fn name(self) -> &'static str {
        match self {
            Self::Request => "request",
            Self::Response => "response",
        }
    }
}

impl Message {
    /// Returns the parts, like `request 12 345 0 1 AAECAw== 16384`: the kind, the sender, the number, the index of the part, the
    /// number of parts, the content, and the object ID of the ledger's table.
    pub(super) fn encode(&self, table: u32) -> Vec<String> {
        let Self { kind, sender, number, body } = self;
        let count = body.len().div_ceil(PART_SIZE).max(1);
        let part = |index: usize| {
            let start = index * PART_SIZE;
            let content = BASE64_STANDARD.encode(body.slice(start..body.len().min(start + PART_SIZE)));
            format!("{} {sender} {number} {index} {count} {content} {table}", kind.name())
        };
        (0..count).map(part).collect()
    }
}

/// Returns whether a part belongs to the ledger with this table. Parts of the release `a3b463bf` name no ledger.
pub(super) fn is_for_ledger(part: &str, table: u32) -> bool {
    part.split(' ').nth(6).is_none_or(|named| named.parse() == Ok(table))
}

/// A message whose first parts have arrived. The parts of a message follow each other.
#[derive(Debug, Default)]
pub(super) struct PartialMessage {
    /// The first four fields of the next part, and the content of the earlier ones.
    expected: Option<(MessageKind, u64, u64, usize)>,
    body: Vec<u8>,
}

impl PartialMessage {
    /// Adds a part. Returns the message if it is complete. Invalid parts, and those after a lost one, are ignored.
    pub(super) fn add(&mut self, part: &str) -> Option<Message> {
        let mut fields = part.split(' ');
        let kind = match fields.next()? {
            "request" => MessageKind::Request,
            "response" => MessageKind::Response,
            _ => return None,
        };
        let (sender, number) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        let (index, count): (usize, usize) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        let content = BASE64_STANDARD.decode(fields.next()?).ok()?;
        let expected = self.expected.take();
        if index == 0 {
            self.body.clear();
        } else if expected != Some((kind, sender, number, index)) {
            return None;
        }
        if index >= count || count > MAX_PARTS {
            return None;
        }
        self.body.extend(content);
        if index + 1 < count {
            self.expected = Some((kind, sender, number, index + 1));
            return None;
        }
        Some(Message { kind, sender, number, body: std::mem::take(&mut self.body).into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(kind: MessageKind, size: usize) -> Message {
        let body = (0..size).map(|index| u8::try_from(index % 251).unwrap()).collect();
        Message { kind, sender: u64::MAX, number: u64::MAX, body }
    }

    #[test]
    fn messages_of_all_sizes_fit_into_notifications() {
        let mut partial = PartialMessage::default();
        for size in [0, 1, PART_SIZE - 1, PART_SIZE, PART_SIZE + 1, 72 * 1024, MAX_PARTS * PART_SIZE] {
            for kind in [MessageKind::Request, MessageKind::Response] {
                let (sent, mut received) = (message(kind, size), Vec::new());
                for part in sent.encode(u32::MAX) {
                    assert!(part.len() < 8000);
                    received.extend(partial.add(&part));
                }
                assert_eq!(received, [sent], "{size}");
            }
        }
    }

    #[test]
    fn parts_for_other_ledgers_are_recognized() {
        for size in [0, 10] {
            let part = message(MessageKind::Request, size).encode(7).remove(0);
            assert!(is_for_ledger(&part, 7) && !is_for_ledger(&part, 8));
        }
        assert!(is_for_ledger("request 1 2 0 1 AAAA", 7));
    }

    #[test]
    fn incomplete_and_invalid_messages_are_ignored() {
        let sent = message(MessageKind::Request, 3 * PART_SIZE);
        let parts = sent.encode(u32::MAX);
        let mut partial = PartialMessage::default();
        // The second part is lost.
        assert_eq!([&parts[0], &parts[2], &parts[1]].map(|part| partial.add(part)), [None, None, None]);
        let large = message(MessageKind::Request, MAX_PARTS * PART_SIZE + 1).encode(u32::MAX);
        assert!(large.iter().all(|part| partial.add(part).is_none()));
        for invalid in ["", "request", "answer 1 2 0 1 AAAA", "request 1 2 0 0 AAAA", "request 1 2 0 1 A"] {
            assert_eq!(partial.add(invalid), None, "{invalid}");
        }
        assert_eq!(parts.iter().filter_map(|part| partial.add(part)).collect::<Vec<_>>(), [sent]);
    }
}
