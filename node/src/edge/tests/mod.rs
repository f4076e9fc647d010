//! Edges of one process that ask each other directly: the ways upward without a wire.
//!
//! Each file tells one kind of story in the language of `fixture` and `origin`.

mod caching;
mod failing;
mod fast_path;
mod fixture;
mod origin;
mod personal;
mod purges;
mod reload;
mod services;
mod shards;
mod shields;
mod targets;
mod trust;
mod upstream;
mod variants;
