//! The store's mimalloc settings.
//!
//! A thread that frees a block in one of its full pages takes the page back, and only that thread can then allocate from it.
//! A long scan replaces the whole block cache, so by default its thread ends up owning all the cache's pages. Once that thread
//! is idle, other threads evict its blocks but cannot reuse their memory, and the process grows.

use std::ffi::c_long;

/// Pages of one size class that a thread takes back by freeing. A page of the block cache is 512 KiB.
const RECLAIMED_PAGES_MAX: c_long = 4;

/// Sets the process up for a store's many threads.
pub(crate) fn configure() {
    limit_page_reclaim();
    // With them each thread's first byte of a size makes 2 MiB resident (`docs/design/process.md`).
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::warn!(error = &error as &dyn std::error::Error, "cannot turn transparent huge pages off");
    }
}

/// Keeps freed memory available to all threads.
fn limit_page_reclaim() {
    mimalloc::option_set(mimalloc::sys::mi_option_page_max_reclaim, RECLAIMED_PAGES_MAX);
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::mpsc::channel;

    const BLOCK_BYTES: usize = 16_000;
    const BLOCKS: usize = 2_048;

    fn allocate(count: usize) -> Vec<Vec<u8>> {
        (0..count).map(|_| Vec::with_capacity(BLOCK_BYTES)).collect()
    }

    #[test]
    fn memory_freed_by_an_idle_thread_is_reused_by_another() {
        super::limit_page_reclaim();
        let ((report, freed), (finish, finished)) = (channel(), channel::<()>());
        let idle = std::thread::spawn(move || {
            let mut blocks = allocate(2 * BLOCKS);
            let every_second: HashSet<_> = blocks.iter().step_by(2).map(|block| block.as_ptr().addr()).collect();
            blocks.retain(|block| !every_second.contains(&block.as_ptr().addr()));
            report.send(every_second).unwrap();
            finished.recv().unwrap();
        });
        let freed = freed.recv().unwrap();
        let reused = allocate(BLOCKS).iter().filter(|block| freed.contains(&block.as_ptr().addr())).count();
        finish.send(()).unwrap();
        idle.join().unwrap();
        assert!(reused > BLOCKS / 2, "{reused} of {BLOCKS} freed blocks were reused");
    }
}
