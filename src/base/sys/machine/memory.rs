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

/// Gives back the pages of this thread's stack that deeper calls have touched.
pub fn release_stack() {
    /// Room for the calls that this function makes, and a multiple of every page size.
    const MARGIN_BYTES: usize = 64 * 1024;
    // The stack of the main thread is no mapping of a fixed size.
    if rustix::thread::gettid() == rustix::process::getpid() {
        return;
    }
    let (mut low, mut size) = (std::ptr::null_mut(), 0);
    let mut attributes = std::mem::MaybeUninit::uninit();
    // SAFETY: the first call initialises the attributes, which the others use and destroy.
    unsafe {
        if libc::pthread_getattr_np(libc::pthread_self(), attributes.as_mut_ptr()) != 0 {
            return;
        }
        libc::pthread_attr_getstack(attributes.as_ptr(), &mut low, &mut size);
        libc::pthread_attr_destroy(attributes.as_mut_ptr());
    }
    let unused = (&raw const size).addr().wrapping_sub(low.addr());
    // Under a sanitizer, variables may live outside the stack.
    if (2 * MARGIN_BYTES..size).contains(&unused) {
        // SAFETY: the range is a part of this thread's stack, well below all its frames.
        unsafe {
            libc::madvise(low, (unused / MARGIN_BYTES - 1) * MARGIN_BYTES, libc::MADV_DONTNEED)
        };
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::hint::black_box;

    /// Returns an address at the deep end of a megabyte of stack.
    #[inline(never)]
    fn touch_stack() -> usize {
        black_box(&mut [1_u8; 1 << 20]).as_ptr().addr()
    }

    fn is_resident(address: usize) -> bool {
        let page = std::ptr::without_provenance_mut(address.next_multiple_of(64 * 1024));
        let mut state = 0;
        // SAFETY: the call only writes one byte for the one page.
        assert_eq!(unsafe { libc::mincore(page, 1, &mut state) }, 0);
        state & 1 == 1
    }

    #[test]
    fn a_thread_gives_back_the_stack_of_a_deep_call() {
        let thread = std::thread::Builder::new().stack_size(8 << 20).spawn(|| {
            let (kept, deep) = (black_box([7; 100]), touch_stack());
            assert!(is_resident(deep));
            release_stack();
            assert!(!is_resident(deep) && black_box(kept) == [7; 100]);
        });
        thread.expect("a thread").join().expect("no panic");
    }
}
