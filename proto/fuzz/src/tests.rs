//! Feeds every target with seeded mutations of its examples.

use std::{fs, path::Path};

use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
    test_runner::{Config, RngSeed, TestRunner},
};

use super::TARGETS;

/// Bytes that end, separate or extend something in one of the protocols.
const DELIMITERS: &[u8] = b"\r\n\t :;,=/?%09af\0\x01\x02\x03\x04\x05\x08\x09\x3f\x40\x7f\x80\xc0\xff";

#[derive(Clone, Debug)]
enum Mutation {
    Set(u8),
    Insert(u8),
    Remove(usize),
    Repeat(usize),
    Cut,
}

#[test]
fn every_target_holds_for_mutations_of_its_seeds() {
    for (name, target) in TARGETS {
        let seeds = seeds(name);
        seeds.iter().for_each(|seed| target(seed));
        let config = Config::default();
        let rng_seed =
            if config.rng_seed == RngSeed::Random { RngSeed::Fixed(9112) } else { config.rng_seed };
        let config = Config { cases: 8 * config.cases, rng_seed, failure_persistence: None, ..config };
        let inputs = (select(seeds), vec((any::<Index>(), mutation()), 1..5)).prop_map(mutate);
        let outcome = TestRunner::new(config).run(&inputs, |input| {
            target(&input);
            Ok(())
        });
        outcome.unwrap_or_else(|error| panic!("{name} with {rng_seed:?}: {error}"));
    }
}

fn seeds(target: &str) -> Vec<Vec<u8>> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("seeds").join(target);
    let files = fs::read_dir(directory).expect("the target has seeds");
    let mut seeds: Vec<_> =
        files.map(|file| fs::read(file.expect("a file").path()).expect("a seed")).collect();
    seeds.sort();
    seeds
}

fn mutation() -> impl Strategy<Value = Mutation> {
    let byte = || prop_oneof![select(DELIMITERS), any::<u8>()];
    prop_oneof![
        6 => byte().prop_map(Mutation::Set),
        3 => byte().prop_map(Mutation::Insert),
        2 => (1..8_usize).prop_map(Mutation::Remove),
        3 => (1..40_usize).prop_map(Mutation::Repeat),
        1 => Just(Mutation::Cut),
    ]
}

fn mutate((mut bytes, mutations): (Vec<u8>, Vec<(Index, Mutation)>)) -> Vec<u8> {
    for (place, mutation) in mutations {
        let at = place.index(bytes.len() + 1);
        let span = |length: usize| at..bytes.len().min(at + length);
        let (replaced, with) = match mutation {
            Mutation::Set(byte) => (span(1), vec![byte]),
            Mutation::Insert(byte) => (span(0), vec![byte]),
            Mutation::Remove(length) => (span(length), Vec::new()),
            Mutation::Repeat(length) => (span(0), bytes[span(length)].to_vec()),
            Mutation::Cut => (at..bytes.len(), Vec::new()),
        };
        bytes.splice(replaced, with);
    }
    bytes
}
