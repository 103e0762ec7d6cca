//! Shows a disk as a regular file of the right length, which programs need: a disk is padded, and `stat` gives it no size.
//!
//! The cover is an EROFS with the one file `data`, whose chunks are on a second device (Linux 5.16; fs/erofs/erofs_fs.h has the layout).
//! mkfs.erofs makes such a thing only by reading all the data.

const BLOCK_BITS: u8 = 12;
const BLOCK: usize = 1 << BLOCK_BITS;
const CHUNK_BITS: u8 = 30;
/// Blocks have numbers of 32 bits.
pub(super) const MAX_BYTES: u64 = 15 << 40;

/// Where each part is.
const SUPER: usize = 1024;
const DEVICE: usize = SUPER + 128;
const ROOT: usize = 2048;
const ENTRIES: usize = BLOCK;
const FILE: usize = 2 * BLOCK;
const CHUNKS: usize = FILE + 64;

/// The cover for a disk with this much data.
pub(super) fn cover(bytes: u64) -> Vec<u8> {
    const NAMES: &[u8] = b"...data";
    let chunks = bytes.div_ceil(1 << CHUNK_BITS) as usize;
    let blocks = (CHUNKS + 8 * chunks).div_ceil(BLOCK);
    let mut image = vec![0; blocks * BLOCK];
    let mut put = |at: usize, width: usize, value: u64| {
        image[at..at + width].copy_from_slice(&value.to_le_bytes()[..width]);
    };
    let nid = |inode: usize| inode as u64 / 32;
    put(SUPER, 4, 0xe0f5_e1e2); // magic
    put(SUPER + 12, 1, BLOCK_BITS.into());
    put(SUPER + 14, 2, nid(ROOT));
    put(SUPER + 16, 8, 2); // inos
    put(SUPER + 36, 4, blocks as u64);
    put(SUPER + 80, 4, 4 | 8); // CHUNKED_FILE, DEVICE_TABLE
    put(SUPER + 86, 2, 1); // extra_devices
    put(SUPER + 88, 2, DEVICE as u64 / 128);
    put(DEVICE + 64, 4, bytes.div_ceil(BLOCK as u64));
    // Extended inodes: FLAT_PLAIN with its block, and CHUNK_BASED with CHUNK_FORMAT_INDEXES.
    let root = (ROOT, 0, 0o40555, 36 + NAMES.len() as u64, (ENTRIES / BLOCK) as u64, 2);
    let file = (FILE, 4, 0o100_444, bytes, u64::from(CHUNK_BITS - BLOCK_BITS) | 0x20, 1);
    for (at, layout, mode, size, place, links) in [root, file] {
        put(at, 2, 1 | layout << 1);
        put(at + 4, 2, mode);
        put(at + 8, 8, size);
        put(at + 16, 4, place);
        put(at + 44, 4, links);
    }
    for (at, inode, name_at, kind) in [(0, ROOT, 36, 2), (12, ROOT, 37, 2), (24, FILE, 39, 1)] {
        put(ENTRIES + at, 8, nid(inode));
        put(ENTRIES + at + 8, 2, name_at);
        put(ENTRIES + at + 10, 1, kind);
    }
    for chunk in 0..chunks {
        put(CHUNKS + 8 * chunk + 2, 2, 1); // device_id
        put(CHUNKS + 8 * chunk + 4, 4, (chunk as u64) << (CHUNK_BITS - BLOCK_BITS));
    }
    image[ENTRIES + 36..][..NAMES.len()].copy_from_slice(NAMES);
    image
}
