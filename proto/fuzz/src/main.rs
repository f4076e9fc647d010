//! Runs the target that `STARLING_FUZZ_TARGET` names under libFuzzer.

#![no_main]

use std::{
    alloc::{GlobalAlloc, Layout, System},
    sync::LazyLock,
};

use starling_fuzz::{TARGETS, Target};
use starling_proto::wire::{Call, Message};

/// The decoder allows twice the size of the largest kind of message, so only an unchecked length asks for more.
const ALLOCATION_BYTES_MAX: usize = 2 * Call::BYTES_MAX;

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let wanted = std::env::var("STARLING_FUZZ_TARGET").unwrap_or_default();
    TARGETS.iter().find(|(name, _)| *name == wanted).expect("STARLING_FUZZ_TARGET names a target").1
});

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| TARGET(bytes));

/// Ends the process at an allocation that is too large, which libFuzzer reports as a crash.
struct Bounded;

#[global_allocator]
static ALLOCATOR: Bounded = Bounded;

#[allow(unsafe_code, reason = "an allocator is unsafe; this one passes its calls on to the system's")]
unsafe impl GlobalAlloc for Bounded {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.size() > ALLOCATION_BYTES_MAX {
            std::process::abort();
        }
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { System.dealloc(pointer, layout) }
    }
}
