# Shortcuts; everything here can be typed out. `just` alone lists them.

_list:
    @just --list

# Build the node.
build:
    testbed/build

# Run a node in front of an origin: `just node http://127.0.0.1:3000`.
node origin: build
    target/release/starling node --origin {{origin}}

# Format, then show what clippy says.
lint:
    cargo fmt --all
    cargo clippy --workspace --all-targets -- -D warnings

# All tests; `just test --long` for full sizes, `just test --quick` for the short ones.
test *options:
    tests/run {{options}}

# The tests whose names contain one of these words: `just only caching::purge`.
only +names:
    tests/run -- {{names}}

# One test of the public cache suite, with all it sent and received.
suite-test id:
    TEST_ID={{id}} tests/run -- --no-capture cache_suite::the_public

# Check a minute of seeded requests, purges and faults: `just chaos --seed 7 --topology three-regions`.
chaos *options:
    testbed/chaos {{options}}

# Licences, advisories and sources of dependencies.
deny:
    tests/needs --install cargo_deny
    PATH="$PATH:target/tools/bin" cargo-deny check
