//! Checks what the compiler cannot: that `proto` stays pure, that files stay small, and what a change selects.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use starling_tests::workspace;

/// Imports that are banned in `proto`. Its `clippy.toml` bans the calls.
const NOT_IN_PROTO: &[&str] = &[
    "tokio",
    "std::net",
    "std::fs",
    "std::io",
    "std::thread",
    "std::process",
    "std::env",
    "SystemTime",
    "Instant",
    "rand::",
    "getrandom",
    "async fn",
];

/// The crates that `proto` may depend on: pure ones.
const PROTO_MAY_USE: &[&str] = &[
    "bincode",
    "blake3",
    "bytes",
    "chrono",
    "hashring",
    "hex",
    "http",
    "httpdate",
    "ipnet",
    "itoa",
    "libp2p-identity",
    "memchr",
    "percent-encoding",
    "schemars",
    "serde",
    "sfv",
    "thiserror",
];

/// Features that only other packages turn on, and that the node or the benchmarks are built without.
const UNUSED_FEATURES: &[(&str, &[&str])] = &[
    ("chrono", &["alloc", "clock", "default", "iana-time-zone", "now", "oldtime", "std"]),
    ("chrono", &["js-sys", "wasm-bindgen", "wasmbind", "winapi", "windows-link"]),
    ("futures-util", &["channel", "futures-channel", "futures-io", "io", "memchr"]),
    ("idna", &["default"]),
    ("nix", &["default", "ioctl", "mount", "net"]),
    ("quinn", &["futures-io"]),
    ("quinn-proto", &["bloom", "ring"]),
    ("regex-automata", &["dfa-build", "dfa-search"]),
    ("serde_json", &["raw_value"]),
    ("tokio", &["test-util"]),
    ("url", &["default"]),
];

#[test]
fn proto_touches_no_clock_socket_file_or_chance() {
    let mut wrong = Vec::new();
    for file in rust_files(&workspace().join("proto/src")) {
        let code = code_of(&file);
        let named = NOT_IN_PROTO.iter().filter(|banned| code.contains(**banned));
        wrong.extend(named.map(|banned| format!("{} names `{banned}`", file.display())));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn proto_depends_on_pure_crates_only() {
    let manifest = manifest("proto/Cargo.toml");
    let used = manifest.get("dependencies").and_then(|table| table.as_table()).expect("it has dependencies");
    let impure: Vec<&String> = used.keys().filter(|name| !PROTO_MAY_USE.contains(&name.as_str())).collect();
    assert!(impure.is_empty(), "proto may not depend on {impure:?}");
}

/// A dependency that is missing there may get other features, and be compiled again, under `cargo test -p`.
#[test]
fn the_features_crate_lists_every_dependency_but_rocksdb_windows_and_the_fuzzer() {
    let (all, listed) = (manifest("Cargo.toml"), manifest("node/features/Cargo.toml"));
    let all = all["workspace"]["dependencies"].as_table().expect("it has dependencies").keys();
    let is_listed = |name: &str| {
        ["dependencies", "build-dependencies"].iter().any(|kind| listed[*kind].get(name).is_some())
    };
    let missing: Vec<_> = all.filter(|name| !name.starts_with("starling") && !is_listed(name)).collect();
    assert_eq!(missing, ["libfuzzer-sys", "librocksdb-sys", "lz4-sys", "rocksdb", "windows-sys"]);
}

/// Cargo unifies features among the packages of one command. So tests compile code that needs a feature which its crate
/// has not declared, and a build of fewer packages fails.
#[test]
fn the_node_and_the_benchmarks_build_with_the_features_that_their_tests_have() {
    let in_tests = Resolved::of(&["--workspace", "--edges", "normal,dev"]);
    for package in ["starling", "starling-benches"] {
        let alone = Resolved::of(&["--package", package, "--edges", "normal"]);
        let lost = in_tests.features.difference(&alone.features).filter(|(dependency, feature)| {
            let name = dependency.split(' ').next().unwrap_or_default();
            let is_unused =
                |(of, unused): &(&str, &[&str])| *of == name && unused.contains(&feature.as_str());
            alone.direct_dependencies.contains(dependency) && !UNUSED_FEATURES.iter().any(is_unused)
        });
        let lost = Vec::from_iter(lost);
        assert!(
            lost.is_empty(),
            "`cargo build -p {package}` lacks {lost:?}. Declare each in the crate that uses it, or list it in UNUSED_FEATURES"
        );
    }
}

#[test]
fn no_file_grows_past_six_hundred_lines() {
    let long: Vec<String> = ["proto", "node", "testbed", "tests", "benches"]
        .iter()
        .flat_map(|member| rust_files(&workspace().join(member)))
        .filter(|file| !file.components().any(|part| part.as_os_str() == "target"))
        .map(|file| (fs::read_to_string(&file).unwrap_or_default().lines().count(), file))
        .filter(|(lines, _)| *lines > 600)
        .map(|(lines, file)| format!("{}: {lines} lines", file.display()))
        .collect();
    assert!(long.is_empty(), "one noun per file: {long:#?}");
}

#[test]
fn the_changes_since_a_commit_select_dependent_crates_and_modules_of_process_tests() {
    let dir = tempfile::tempdir().expect("a directory");
    for file in ["tests/changed", "node/Cargo.toml", "node/edge/Cargo.toml", "node/wasm/Cargo.toml"] {
        let copy = dir.path().join(file);
        fs::create_dir_all(copy.with_file_name("src")).expect("it is made");
        fs::copy(workspace().join(file), copy).expect("it is copied");
    }
    let filter_after = |change: &str, since: &str| {
        let script = format!("{change} && bash tests/changed {since}");
        let path = std::env::var_os("PATH").expect("a path");
        let mut bash = Command::new("bash");
        bash.args(["-c", &script]).env_clear().env("PATH", path).current_dir(&dir);
        let output = bash.output().expect("bash runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    };
    let commit = "git add . && git -c user.name=test -c user.email=test@example.org commit -qm test";
    let has_all_units = |filter: &str| filter.split('|').any(|term| term == "kind(lib)");
    assert!(has_all_units(&filter_after(&format!("git init -q && {commit}"), "")));
    let edge = filter_after("touch node/edge/src/{a,b}.rs", "");
    assert!(
        edge.contains("rdeps(=starling-edge)") && edge.contains("(binary(=protocols) & test(/^pipeline/))")
    );
    assert!(!has_all_units(&edge) && !edge.contains("operations"), "{edge}");
    assert_eq!(filter_after(commit, "HEAD~"), edge);
    let page = filter_after("touch README.md", "");
    assert!(page.contains("^manual") && !page.contains("kind(lib)"), "{page}");
    let moved = filter_after("git mv node/edge/src/a.rs node/src/", "");
    assert!(moved.contains("rdeps(=starling-edge)") && moved.contains("rdeps(=starling)"), "{moved}");
    assert!(
        has_all_units(&filter_after("touch node/wasm/src/main.rs", "")),
        "nextest does not know this crate"
    );
}

/// What cargo resolves for a selection of packages. A dependency is its name and version.
#[derive(Default)]
struct Resolved {
    /// What the selected crates of the workspace, and those that they import, name in their manifests.
    direct_dependencies: BTreeSet<String>,
    /// Each dependency with each of its features.
    features: BTreeSet<(String, String)>,
}

impl Resolved {
    fn of(selection: &[&str]) -> Self {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args([
            "tree",
            "--frozen",
            "--edges",
            "no-proc-macro",
            "--prefix",
            "depth",
            "--format",
            "|{p}|{f}|",
        ]);
        let output = cargo.args(selection).current_dir(workspace()).output().expect("cargo runs");
        assert!(output.status.success(), "{output:?}");

        let mut resolved = Self::default();
        let tree = String::from_utf8_lossy(&output.stdout);
        let mut ancestors: Vec<&str> = Vec::new();
        for line in tree.lines() {
            let [depth, package, features, _] = Vec::from_iter(line.split('|'))[..] else { continue };
            ancestors.truncate(depth.parse().expect("a line begins with its depth"));
            if ancestors.last().is_some_and(|parent| parent.starts_with("starling")) {
                resolved.direct_dependencies.insert(package.to_owned());
            }
            ancestors.push(package);
            let features = features.split_terminator(',');
            resolved.features.extend(features.map(|feature| (package.to_owned(), feature.to_owned())));
        }
        assert!(!resolved.direct_dependencies.is_empty(), "{tree}");
        resolved
    }
}

fn manifest(path: &str) -> toml::Table {
    fs::read_to_string(workspace().join(path)).expect("the manifest exists").parse().expect("it is TOML")
}

/// The code of a file: without comments, strings and the tests at its end.
pub fn code_of(file: &Path) -> String {
    let text = fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    without_tests(&strip_comments(&text)).to_owned()
}

fn without_tests(text: &str) -> &str {
    text.split_once("#[cfg(test)]\nmod tests {").map_or(text, |(code, _)| code)
}

fn strip_comments(text: &str) -> String {
    let mut code = String::new();
    let mut rest = text;
    while let Some(at) = rest.find(['/', '"']) {
        code.push_str(&rest[..at]);
        rest = &rest[at..];
        let skip = match rest {
            _ if rest.starts_with("//") => rest.find('\n').unwrap_or(rest.len()),
            _ if rest.starts_with("/*") => rest.find("*/").map_or(rest.len(), |end| end + 2),
            _ if rest.starts_with('"') && code.ends_with('\'') => {
                code.push('"');
                1
            }
            _ if rest.starts_with('"') => string_end(rest),
            _ => {
                code.push('/');
                1
            }
        };
        rest = &rest[skip..];
    }
    code.push_str(rest);
    code
}

/// Where the string literal that opens `text` ends, its closing quote included.
fn string_end(text: &str) -> usize {
    let mut escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '"' => return at + 1,
            _ => {}
        }
    }
    text.len()
}

pub fn rust_files(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut files = Vec::new();
    for path in entries.filter_map(|entry| Some(entry.ok()?.path())) {
        if path.is_dir() {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files.sort();
    files
}
