//! The comparison with ModSecurity and the Core Rule Set is in `benches/src/modsecurity`.

mod bodies;
mod patterns;
mod rules;

use proptest::test_runner::{Config, RngSeed};

fn seeded() -> Config {
    let config = Config::default();
    let rng_seed = if config.rng_seed == RngSeed::Random { RngSeed::Fixed(7578) } else { config.rng_seed };
    Config { rng_seed, failure_persistence: None, ..config }
}
