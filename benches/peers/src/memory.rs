//! A global allocator that tracks heap usage. Tracking is off by default, so that it does not
//! distort timings.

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

// SAFETY: every method forwards its arguments unchanged to the system allocator.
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

    // Not every allocator can grow a block in place, so the peak includes both blocks.
    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        count(new_size.cast_signed());
        count(-layout.size().cast_signed());
        unsafe { System.realloc(ptr, layout, new_size) }
    }
}

/// Heap usage in bytes, relative to the start of a measurement.
#[derive(Clone, Copy)]
pub(crate) struct HeapUsage {
    /// The net growth of the heap during the memory measurement: bytes allocated minus bytes freed.
    pub(crate) live: f64,
    /// The largest net growth of the heap, in bytes, at any time during the memory measurement.
    pub(crate) peak: f64,
}

/// Resets the heap usage counters and starts tracking allocations.
pub(crate) fn start() {
    LIVE_BYTES.store(0, Relaxed);
    PEAK_BYTES.store(0, Relaxed);
    ENABLED.store(true, Relaxed);
}

/// Returns the bytes allocated minus the bytes freed since [`start`].
pub(crate) fn live() -> f64 {
    LIVE_BYTES.load(Relaxed) as f64
}

/// Stops tracking allocations, and returns the heap usage since [`start`].
pub(crate) fn stop() -> HeapUsage {
    ENABLED.store(false, Relaxed);
    HeapUsage {
        live: live(),
        peak: PEAK_BYTES.load(Relaxed) as f64,
    }
}

/// Calls `make`, and returns its result and its heap usage.
pub(crate) fn measure<T>(make: impl FnOnce() -> T) -> (T, HeapUsage) {
    start();
    let value = make();
    (value, stop())
}
