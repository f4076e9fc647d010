//! Tests of several edges that call each other directly within one process.
//!
//! Each file covers one topic, using `fixture` and `origin`. `standalone` has the tests of one edge alone.

mod caching;
mod derived;
mod failing;
mod fast_path;
mod fixture;
mod gaps;
mod guesses;
mod lookups;
mod net;
mod notices;
mod origin;
mod pages;
mod personal;
mod prefetch;
mod purges;
mod reload;
mod results;
mod services;
mod shards;
mod shields;
mod standalone;
mod targets;
mod trust;
mod upstream;
mod variants;
mod waits;
mod writes;
