//! An allocator that counts, but only while memory is measured: times are taken without it.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicBool, AtomicIsize, Ordering::Relaxed};

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

static ENABLED: AtomicBool = AtomicBool::new(false);
static LIVE_BYTES: AtomicIsize = AtomicIsize::new(0);
static PEAK_BYTES: AtomicIsize = AtomicIsize::new(0);

fn count(bytes: isize) {
    if ENABLED.load(Relaxed) {
        let live = LIVE_BYTES.fetch_add(bytes, Relaxed) + bytes;
        PEAK_BYTES.fetch_max(live, Relaxed);
    }
}

// Every call goes to the system's allocator as it came.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size().cast_signed());
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size().cast_signed());
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        count(-layout.size().cast_signed());
        unsafe { System.dealloc(ptr, layout) }
    }

    // Not every allocator can grow in place, so the peak has the old block beside the new one.
    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        count(new_size.cast_signed());
        count(-layout.size().cast_signed());
        unsafe { System.realloc(ptr, layout, new_size) }
    }
}

/// Bytes on the heap.
#[derive(Clone, Copy)]
pub(crate) struct HeapUsage {
    /// What the result holds.
    pub(crate) live: f64,
    /// The most that was held on the way.
    pub(crate) peak: f64,
}

/// Counts from now on.
pub(crate) fn start() {
    LIVE_BYTES.store(0, Relaxed);
    PEAK_BYTES.store(0, Relaxed);
    ENABLED.store(true, Relaxed);
}

/// Bytes that were allocated since the start and not freed.
pub(crate) fn live() -> f64 {
    LIVE_BYTES.load(Relaxed) as f64
}

/// Counts no more.
pub(crate) fn stop() -> HeapUsage {
    ENABLED.store(false, Relaxed);
    HeapUsage {
        live: live(),
        peak: PEAK_BYTES.load(Relaxed) as f64,
    }
}

/// Runs something and tells what it left on the heap.
pub(crate) fn measure<T>(make: impl FnOnce() -> T) -> (T, HeapUsage) {
    start();
    let value = make();
    (value, stop())
}
