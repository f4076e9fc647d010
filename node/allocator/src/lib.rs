#![doc = include_str!("../README.md")]

use std::alloc::System;

use mimalloc as _;

/// This calls `malloc`, which is mimalloc's. `MiMalloc` would take the slower way of aligned blocks for every allocation.
#[global_allocator]
static ALLOCATOR: System = System;
