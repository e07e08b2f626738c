//! Has the allocator give large blocks back to the system when they are freed. Any thread.

use std::sync::Arc;

/// Sets the parameters of the allocator. Without them each thread keeps freed blocks in an arena of
/// its own. Call it before other threads exist.
pub(super) fn configure_allocator() {
    #[cfg(target_env = "gnu")]
    // SAFETY: mallopt only sets parameters of the allocator, and no other thread allocates yet.
    unsafe {
        libc::mallopt(libc::M_ARENA_MAX, 2);
        // Larger blocks take a fault for each page, which a response of 1,000 rows should not.
        libc::mallopt(libc::M_MMAP_THRESHOLD, 512 * 1024);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 1024 * 1024);
    }
}

/// Gives freed memory back to the system. Takes about a millisecond, so call it only after
/// something large.
pub fn release() {
    #[cfg(target_env = "gnu")]
    // SAFETY: malloc_trim locks the arenas by itself.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// As `Arc::from`, but a large vector shrinks while it is copied, so its bytes are resident once.
pub fn into_shared(mut bytes: Vec<u8>) -> Arc<[u8]> {
    const PORTION_BYTES: usize = 4 << 20;
    if bytes.len() <= PORTION_BYTES {
        return bytes.into();
    }
    let mut shared = Arc::new_uninit_slice(bytes.len());
    for portion in Arc::get_mut(&mut shared).expect("it is new").rchunks_mut(PORTION_BYTES) {
        let start = bytes.len() - portion.len();
        portion.write_copy_of_slice(&bytes[start..]);
        bytes.truncate(start);
        bytes.shrink_to_fit();
    }
    // SAFETY: the portions cover the slice, and each of them is written.
    unsafe { shared.assume_init() }
}
