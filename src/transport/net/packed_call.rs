//! A forwarded write whose command is compressed.
//!
//! ```text
//! SnapshotChunkZstd (tag: number of the call) = length u32, so many bytes of the call, the rest in zstd
//! ```
//!
//! The credentials stay in the plain part. If they were compressed together with data that a client
//! chooses, the size of the frame would give them away in spite of encryption.

use super::chunks;
use super::frame::{self, FrameKind, HEADER_BYTES};
use super::limits::PACKED_CALL_BYTES_MAX;
use std::io;

/// Compresses the last `command_bytes` of the frame `call`. `None`: send it as it is.
pub(super) fn pack(call: &[u8], command_bytes: usize) -> Option<Vec<u8>> {
    let (header, payload) = call.split_first_chunk::<HEADER_BYTES>()?;
    let header = frame::parse_header(header).ok()?;
    if command_bytes > PACKED_CALL_BYTES_MAX {
        return None;
    }
    let (plain, command) = payload.split_at(payload.len() - command_bytes);
    let parts: [&[u8]; 3] = [&(plain.len() as u32).to_le_bytes(), plain, &chunks::pack(command)?];
    let header = frame::header_of(FrameKind::SnapshotChunkZstd, header.cluster, header.tag, &parts);
    Some([&header, parts[0], parts[1], parts[2]].concat())
}

/// The bytes of the call in such a frame.
pub(super) fn unpack(payload: &[u8]) -> io::Result<Vec<u8>> {
    let cut = io::ErrorKind::UnexpectedEof;
    let (length, rest) = payload.split_first_chunk().ok_or(cut)?;
    let (plain, packed) = rest.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or(cut)?;
    Ok([plain, &zstd::bulk::decompress(packed, PACKED_CALL_BYTES_MAX)?].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::call::{Call, WriteCall};
    use crate::net::codec::encode_call;
    use ferrolite_base::auth::Credentials;

    #[test]
    fn the_size_does_not_tell_whether_the_command_contains_the_password() {
        let sizes = ["correct horse battery", "q8Zk1-uT0pLw3xYv7RmNa"].map(|password| {
            let payload = b"correct horse battery".repeat(100);
            let user = Credentials::new("bob".to_owned(), password.to_owned()).unwrap();
            let (mut call, mut plain, length) = (Vec::new(), Vec::new(), payload.len());
            encode_call(&Call::Write(WriteCall { payload }).in_name_of(user), &mut call).unwrap();
            frame::put(&mut plain, FrameKind::Call, None, 7, &call);
            let packed = pack(&plain, length).unwrap();
            assert_eq!(unpack(&packed[HEADER_BYTES..]).unwrap(), call);
            assert!(unpack(&packed[HEADER_BYTES..packed.len() - 1]).is_err());
            packed.len()
        });
        assert!(sizes[0] == sizes[1] && sizes[0] < 200, "{sizes:?}");
    }
}
