//! The header of a yamux frame.

use std::io;

use super::protocol_error;

/// The ID of a stream on one connection. Those of the dialler are odd, and those of the listener even.
pub(super) type StreamId = u32;

/// The flag that opens a stream, or marks a ping as a request.
pub(super) const SYN: u16 = 1;
/// The flag that accepts a stream, or marks a ping as a response.
pub(super) const ACK: u16 = 2;
/// The flag that ends the sender's half of a stream.
pub(super) const FIN: u16 = 4;
/// The flag that ends both halves of a stream at once.
pub(super) const RST: u16 = 8;

/// The type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameKind {
    Data,
    WindowUpdate,
    Ping,
    GoAway,
}

/// The header of a frame. Only data frames have a payload after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameHeader {
    pub(super) kind: FrameKind,
    pub(super) flags: u16,
    pub(super) stream: StreamId,
    /// The size of the payload, the bytes that are added to the window, the value of a ping, or an error code.
    pub(super) length: u32,
}

impl FrameHeader {
    /// The size of a header in bytes.
    pub(super) const LEN: usize = 12;

    /// Returns the header of a frame for a stream, whose length is at most that of a window.
    pub(super) fn new(kind: FrameKind, flags: u16, stream: StreamId, length: usize) -> Self {
        Self { kind, flags, stream, length: u32::try_from(length).expect("windows are smaller than 4 GiB") }
    }

    /// Returns whether a flag is set.
    pub(super) const fn has(self, flag: u16) -> bool {
        self.flags & flag != 0
    }

    /// Returns the length as a number of bytes.
    pub(super) fn size(self) -> usize {
        usize::try_from(self.length).unwrap_or(usize::MAX)
    }

    /// Encodes the header for sending.
    pub(super) fn encode(self) -> [u8; Self::LEN] {
        let kind = match self.kind {
            FrameKind::Data => 0,
            FrameKind::WindowUpdate => 1,
            FrameKind::Ping => 2,
            FrameKind::GoAway => 3,
        };
        let ([f0, f1], [s0, s1, s2, s3]) = (self.flags.to_be_bytes(), self.stream.to_be_bytes());
        let [l0, l1, l2, l3] = self.length.to_be_bytes();
        [0, kind, f0, f1, s0, s1, s2, s3, l0, l1, l2, l3]
    }

    /// Decodes a received header.
    ///
    /// # Errors
    /// The version or the type is unknown.
    pub(super) fn decode(bytes: [u8; Self::LEN]) -> io::Result<Self> {
        let [version, kind, f0, f1, s0, s1, s2, s3, length @ ..] = bytes;
        let kind = match (version, kind) {
            (0, 0) => FrameKind::Data,
            (0, 1) => FrameKind::WindowUpdate,
            (0, 2) => FrameKind::Ping,
            (0, 3) => FrameKind::GoAway,
            _ => return Err(protocol_error("unknown version or type of a yamux frame")),
        };
        let (flags, stream) = (u16::from_be_bytes([f0, f1]), u32::from_be_bytes([s0, s1, s2, s3]));
        Ok(Self { kind, flags, stream, length: u32::from_be_bytes(length) })
    }
}
