//! Makes all chance in this process follow from one seed.
//!
//! Hash maps, `rand` and tokio's `select!` all seed themselves through the C library's `getrandom`, which this program replaces.
//! Tokio also mixes in a counter of the process, so each run needs a process of its own.

use std::{
    ffi::{c_uint, c_void},
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

static SEED: AtomicU64 = AtomicU64::new(0);
static REQUESTS: AtomicU64 = AtomicU64::new(0);

/// Each has its own generator, so that a schedule without one incident still has the same commands.
pub enum Purpose {
    Plan,
    Reads,
    Purges,
    Records,
    Libraries,
    Revocations,
    Rushes,
    Lifetimes,
    Writes,
    Geography,
}

pub fn generator(seed: u64, purpose: Purpose, number: u64) -> ChaCha8Rng {
    let mut generator = ChaCha8Rng::seed_from_u64(seed);
    generator.set_stream((number << 8) | purpose as u64);
    generator
}

/// This holds for the threads that start from now on.
pub fn seed_libraries(seed: u64) {
    SEED.store(seed, Relaxed);
    REQUESTS.store(0, Relaxed);
}

/// # Safety
///
/// `buffer` must have room for `length` bytes.
#[expect(unsafe_code, reason = "it replaces a function of the C library")]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, _flags: c_uint) -> isize {
    let mut generator = generator(SEED.load(Relaxed), Purpose::Libraries, REQUESTS.fetch_add(1, Relaxed));
    for at in 0..length {
        // SAFETY: The caller vouches for the buffer.
        unsafe { buffer.cast::<u8>().add(at).write(generator.next_u32() as u8) };
    }
    length.cast_signed()
}
