//! Encryption of frames. Each segment of an encrypted folder has its own key, which follows its file header. Request
//! id and payload of a frame are encrypted when its group is written. The head of the frame stays readable, because
//! the search for torn writes needs it, and the checksum covers the encrypted bytes. So reading and recovery work as
//! without encryption.
//!
//! Each frame gets a new random nonce, because a group that failed on a full disk is followed by another one at the
//! same offset. A frame is bound to its head and offset, so frames cannot be exchanged or moved. End and Close frames
//! are not encrypted. They contain nothing, and somebody who can write to the log can always cut it.

use std::path::Path;
use std::sync::Arc;

use super::frame::{FIRST_FRAME_OFFSET, FRAME_HEADER_BYTES, WalFrameHeader, WalFrameKind};
use crate::disk::encryption::cipher::{DataKey, NONCE_BYTES, Nonce, TAG_BYTES, new_nonces};
use crate::disk::encryption::folder_keys::FolderKeys;
use crate::disk::encryption::preamble::{self, PREAMBLE_BYTES};
use crate::disk::header::{FileHeader, HEADER_BYTES};
use crate::disk::{Vfs, VfsFile};
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::Random;

/// Bytes after the payload of an encrypted frame: its tag and its nonce. The length of the payload includes them.
pub(super) const CIPHER_OVERHEAD_BYTES: usize = TAG_BYTES + NONCE_BYTES;

/// The part of a frame's header that the cipher authenticates: everything except the checksum.
const AUTHENTICATED_RANGE: std::ops::Range<usize> = 4..FRAME_HEADER_BYTES;

/// The key of a segment.
#[derive(Clone, Debug)]
pub(super) struct SegmentCipher {
    /// Encrypts the frames of this segment only.
    key: DataKey,
    /// The number of the folder key that encrypts `key`.
    pub folder_key_number: u32,
}

/// The bytes before the first frame of a segment, and the key of its frames if it is encrypted.
pub(super) struct SegmentPreamble {
    pub bytes: Vec<u8>,
    pub cipher: Option<SegmentCipher>,
}

impl SegmentPreamble {
    /// The beginning of a new segment. It is encrypted if its folder has keys.
    pub fn new(header: &FileHeader, keys: Option<(&FolderKeys, &dyn Random)>) -> Self {
        match keys {
            None => SegmentPreamble { bytes: header.encode().to_vec(), cipher: None },
            Some((keys, random)) => {
                let (key, bytes) = preamble::create_preamble(header, keys, random);
                SegmentPreamble {
                    bytes: bytes.to_vec(),
                    cipher: Some(SegmentCipher { key, folder_key_number: keys.newest_key().0 }),
                }
            }
        }
    }

    /// Reads the preamble of the segment at `path`, and checks that it has `header`.
    pub fn read(
        header: &FileHeader,
        file: &dyn VfsFile,
        vfs: &dyn Vfs,
        path: &Path,
    ) -> Result<Self> {
        let mut bytes = vec![0; PREAMBLE_BYTES];
        let read_bytes = file.read_at(&mut bytes, 0).during("read", path)?;
        let stored_header: &[u8; HEADER_BYTES] = bytes.first_chunk().expect("the buffer is longer");
        let (Some((cipher_id, key_number)), Some(encryption)) =
            (FileHeader::cipher_and_key_id(stored_header), vfs.encryption())
        else {
            header.read_and_check(file, path)?;
            let keys =
                vfs.encryption().map_or(Ok(None), |encryption| encryption.folder_keys(path))?;
            if keys.is_some_and(|keys| !keys.has_plain_files) {
                return Err(Error::corrupt(path, 0, "the segment is not encrypted"));
            }
            bytes.truncate(HEADER_BYTES);
            return Ok(SegmentPreamble { bytes, cipher: None });
        };
        if *stored_header != header.encode_encrypted(cipher_id, key_number) {
            // The header belongs to another segment.
            let detail = format!("the file belongs elsewhere: expected segment {}", header.number);
            return Err(Error::corrupt(path, 8, detail));
        }
        if read_bytes < PREAMBLE_BYTES {
            let detail = "the segment ends within the key of its frames";
            return Err(Error::corrupt(path, read_bytes as u64, detail));
        }
        let key = encryption.load_file_key(path, bytes[..].try_into().expect("its length"))?;
        Ok(SegmentPreamble {
            bytes,
            cipher: Some(SegmentCipher { key, folder_key_number: key_number }),
        })
    }

    /// The offset of the first frame.
    pub fn first_frame_offset(&self) -> u64 {
        first_frame_offset(self.cipher.is_some())
    }
}

/// The offset of the first frame of a segment.
pub(super) fn first_frame_offset(is_encrypted: bool) -> u64 {
    if is_encrypted { PREAMBLE_BYTES as u64 } else { FIRST_FRAME_OFFSET }
}

/// The associated data (AAD) of a frame: its offset and its header.
fn associated_data(frame: &[u8], offset: u64) -> [u8; 8 + FRAME_HEADER_BYTES - 4] {
    let mut bytes = [0; 8 + FRAME_HEADER_BYTES - 4];
    bytes[..8].copy_from_slice(&offset.to_le_bytes());
    bytes[8..].copy_from_slice(&frame[AUTHENTICATED_RANGE]);
    bytes
}

/// The ends of the text and of the payload in a frame.
fn ciphertext_and_payload_ends(header: &WalFrameHeader) -> (usize, usize) {
    let end = FRAME_HEADER_BYTES + header.request_id_bytes as usize + header.payload_bytes as usize;
    (end - CIPHER_OVERHEAD_BYTES, end)
}

impl SegmentCipher {
    /// New nonces for the frames of a group.
    pub fn nonces(random: &Arc<dyn Random>, frame_count: usize) -> Vec<Nonce> {
        new_nonces(&**random, frame_count)
    }

    /// Encrypts a frame whose head is complete except for its checksum.
    pub fn encrypt(&self, nonce: Nonce, offset: u64, frame: &mut [u8]) {
        let header =
            WalFrameHeader::decode(frame.first_chunk().expect("a frame begins with its head"));
        let aad = associated_data(frame, offset);
        let (ciphertext_end, end) = ciphertext_and_payload_ends(&header);
        let tag = self.key.encrypt(nonce, &aad, &mut frame[FRAME_HEADER_BYTES..ciphertext_end]);
        frame[ciphertext_end..ciphertext_end + TAG_BYTES].copy_from_slice(&tag);
        frame[ciphertext_end + TAG_BYTES..end].copy_from_slice(&nonce);
    }

    /// Returns request id and payload of a frame. Fails if it was changed or moved.
    pub fn decrypt(
        &self,
        header: &WalFrameHeader,
        offset: u64,
        frame: &[u8],
    ) -> Result<Vec<u8>, String> {
        let tampered_error = || "the encrypted frame was changed".to_owned();
        if (header.payload_bytes as usize) < CIPHER_OVERHEAD_BYTES {
            return Err(tampered_error());
        }
        let (ciphertext_end, end) = ciphertext_and_payload_ends(header);
        let mut plaintext = frame[FRAME_HEADER_BYTES..ciphertext_end].to_vec();
        let (tag, nonce) = frame[ciphertext_end..end].split_at(TAG_BYTES);
        let nonce = nonce.try_into().expect("the length of a nonce");
        match self.key.decrypt(nonce, &associated_data(frame, offset), &mut plaintext, tag) {
            true => Ok(plaintext),
            false => Err(tampered_error()),
        }
    }
}

/// Checks that exactly the frames of encrypted segments are encrypted.
pub(super) fn check_encryption_flag(
    kind: WalFrameKind,
    is_encrypted: bool,
    cipher: Option<&SegmentCipher>,
) -> Result<(), (Code, String)> {
    match is_encrypted == (cipher.is_some() && !kind.ends_segment()) {
        true => Ok(()),
        false if is_encrypted => Err((Code::Corrupt, "an encrypted frame without a key".into())),
        false => Err((Code::Corrupt, "the frame is not encrypted".into())),
    }
}
