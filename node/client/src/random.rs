//! Lets the program start under Wine before 8.15, as in Debian 12, which lacks `bcryptprimitives.dll`.
//!
//! Rust's library imports only `ProcessPrng` from there. This definition takes the place of that import, and asks
//! `RtlGenRandom`, which on Windows is the same generator.

#[link(name = "advapi32")]
unsafe extern "system" {
    #[link_name = "SystemFunction036"]
    fn RtlGenRandom(buffer: *mut u8, bytes: u32) -> u8;
}

#[used]
#[unsafe(export_name = "__imp_ProcessPrng")]
static PROCESS_PRNG: unsafe extern "system" fn(*mut u8, usize) -> i32 = process_prng;

/// Callers take it for granted that `ProcessPrng` succeeds, so a failure ends the process.
#[unsafe(export_name = "ProcessPrng")]
unsafe extern "system" fn process_prng(buffer: *mut u8, bytes: usize) -> i32 {
    const STEP: usize = 1 << 30;
    for start in (0..bytes).step_by(STEP) {
        // SAFETY: the caller lends `bytes` bytes at `buffer`, and this step lies within them.
        let is_filled = unsafe { RtlGenRandom(buffer.add(start), (bytes - start).min(STEP) as u32) } != 0;
        assert!(is_filled, "the system gives no random bytes");
    }
    1
}
