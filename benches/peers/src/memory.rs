//! An allocator that counts, but only while memory is measured: times are taken without it.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicBool, AtomicIsize, Ordering::Relaxed};

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

static ON: AtomicBool = AtomicBool::new(false);
static HELD: AtomicIsize = AtomicIsize::new(0);
static PEAK: AtomicIsize = AtomicIsize::new(0);

fn count(bytes: isize) {
    if ON.load(Relaxed) {
        let held = HELD.fetch_add(bytes, Relaxed) + bytes;
        PEAK.fetch_max(held, Relaxed);
    }
}

// Every call goes to the system's allocator as it came.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size().cast_signed());
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size().cast_signed());
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        count(-layout.size().cast_signed());
        unsafe { System.dealloc(at, layout) }
    }

    // Not every allocator can grow in place, so the peak has the old block beside the new one.
    unsafe fn realloc(&self, at: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        count(new_size.cast_signed());
        count(-layout.size().cast_signed());
        unsafe { System.realloc(at, layout, new_size) }
    }
}

/// Bytes on the heap.
#[derive(Clone, Copy)]
pub(crate) struct Memory {
    /// What the result holds.
    pub(crate) held: f64,
    /// The most that was held on the way.
    pub(crate) peak: f64,
}

/// Counts from now on.
pub(crate) fn start() {
    HELD.store(0, Relaxed);
    PEAK.store(0, Relaxed);
    ON.store(true, Relaxed);
}

/// Bytes that were allocated since the start and not freed.
pub(crate) fn held() -> f64 {
    HELD.load(Relaxed) as f64
}

/// Counts no more.
pub(crate) fn stop() -> Memory {
    ON.store(false, Relaxed);
    Memory {
        held: held(),
        peak: PEAK.load(Relaxed) as f64,
    }
}

/// Runs something and tells what it left on the heap.
pub(crate) fn measure<T>(make: impl FnOnce() -> T) -> (T, Memory) {
    start();
    let made = make();
    (made, stop())
}
