//! The allocator of the binary. Its functions are compiled where it is declared, and the crate of the commands is not optimised.
//!
//! Only `main.rs` names this crate, so a program that uses the library keeps its own allocator.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
