//! JavaScript passes ESLint and, outside tests, `tsc` with its JSDoc types. The dashboard's packages provide both tools.

use std::{collections::BTreeMap, fs, os::unix::fs::symlink, path::Path, process::Command};

use starling_tests::{require, workspace};

use super::{is_script, scripts};

const EXTENSIONS: &[&str] = &["js", "mjs", "cjs", "jsx"];
const TEST_FOLDERS: &[&str] = &["tests/", "node/dashboard/test/"];

const PACKAGES: &str = "node/dashboard/node_modules";
const RUNTIME_TYPES: &str = "node/js/src/web/scope.d.ts";
const WORKERS_TYPES: &str = "node/dashboard/node_modules/@cloudflare/workers-types/index.d.ts";
const TSC_OPTIONS: &str = "--allowJs --checkJs --noEmit --strict --skipLibCheck --pretty false \
                           --target esnext --module preserve --moduleDetection force";

/// The arguments that tell `tsc` where a file runs. `node/dashboard/eslint.config.js` tells ESLint the same.
fn environment_of(file: &str) -> String {
    if file.starts_with("node/dashboard/src/") || file.starts_with("node/rum/src/") {
        "--lib esnext,dom --jsx react-jsx --jsxImportSource preact --noUnusedLocals".to_owned()
    } else if file.starts_with("node/js/src/web/") {
        format!("--lib esnext {WORKERS_TYPES} {RUNTIME_TYPES}")
    } else if file.starts_with("cluster-configs/functions/") {
        format!("--lib esnext {WORKERS_TYPES}")
    } else {
        format!("--lib esnext --typeRoots {PACKAGES}/@types --types node")
    }
}

/// What ESLint and `tsc` find in these files, whose paths start at `root`. It is empty if they pass.
fn findings(root: &Path, files: &[&str]) -> String {
    require("dashboard_packages");
    let mut eslint = tool("eslint", root);
    eslint.arg("--config").arg(workspace().join("node/dashboard/eslint.config.js"));
    let mut found = report_of(eslint.args(["--max-warnings", "0"]).args(files));

    let mut by_environment: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for &file in files {
        if !TEST_FOLDERS.iter().any(|folder| file.starts_with(folder)) {
            by_environment.entry(environment_of(file)).or_default().push(file);
        }
    }
    for (environment, typed) in by_environment {
        let mut tsc = tool("tsc", root);
        tsc.args(TSC_OPTIONS.split(' ')).args(environment.split(' ')).args(&typed);
        found.push_str(&without_errors_of_imports(&report_of(&mut tsc), root, &typed));
    }
    found
}

fn tool(name: &str, root: &Path) -> Command {
    let mut command = Command::new(workspace().join(PACKAGES).join(".bin").join(name));
    command.current_dir(root);
    command
}

/// Runs a tool and returns what it has found. Panics if the tool fails without a finding, as when it crashes.
fn report_of(tool: &mut Command) -> String {
    let output = tool.output().expect("the tool starts");
    assert!(output.status.success() || !output.stdout.is_empty(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Drops the errors of JavaScript outside `files` from a report of `tsc`, which checks imports even if they are exempt.
fn without_errors_of_imports(report: &str, root: &Path, files: &[&str]) -> String {
    let is_import = |path: &str| !files.contains(&path) && is_script(&root.join(path), EXTENSIONS);
    let mut kept = String::new();
    let mut is_in_import = false;
    for line in report.split_inclusive('\n') {
        // An error starts with `PATH(LINE,COLUMN)`, and its further lines are indented.
        if !line.starts_with(' ') {
            is_in_import = line.split_once('(').is_some_and(|(path, _)| is_import(path));
        }
        if !is_in_import {
            kept.push_str(line);
        }
    }
    kept
}

/// The findings in a repository that has these files, as paths and texts, and an exempt `node/dashboard/src/old.js`.
fn findings_in_planted(files: &[(&str, &str)]) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    let place = |path: &str| {
        let path = dir.path().join(path);
        fs::create_dir_all(path.parent().expect("a folder")).expect("the folder is made");
        path
    };
    for path in [PACKAGES, RUNTIME_TYPES] {
        symlink(workspace().join(path), place(path)).expect("the link is made");
    }
    fs::write(place("node/dashboard/src/old.js"), "export const old = (untyped) => untyped;")
        .expect("the file is written");
    for &(path, text) in files {
        fs::write(place(path), text).expect("the file is written");
    }

    let paths: Vec<&str> = files.iter().map(|&(path, _)| path).collect();
    findings(dir.path(), &paths)
}

#[test]
fn javascript_passes_eslint_and_tsc() {
    let files = scripts(EXTENSIONS);
    let paths: Vec<&str> = files.iter().map(String::as_str).collect();
    assert!(!paths.is_empty(), "there is no JavaScript");

    let found = findings(workspace(), &paths);
    assert!(found.is_empty(), "{found}");
}

#[test]
fn files_may_use_the_globals_of_their_environment_and_import_exempt_ones() {
    let found = findings_in_planted(&[
        ("cluster-configs/functions/new.js", "export const rewriter = new HTMLRewriter();"),
        ("node/dashboard/new.mjs", "export const folder = process.cwd();"),
        ("node/dashboard/src/new.js", "export { old } from './old.js';"),
        ("node/dashboard/src/new.jsx", "const A = () => <p>{document.title}</p>; export default <A />;"),
        ("node/js/src/web/lazy/new.js", "// @ts-expect-error\nreturn api.toBytes(host.random(1));"),
        ("node/js/src/web/new.js", "const bytes = host.random(1);"),
        ("tests/new.cjs", "module.exports = (untyped) => untyped;"),
    ]);
    assert!(found.is_empty(), "{found}");
}

#[test]
fn undefined_names_and_wrong_or_missing_types_are_refused() {
    let found = findings_in_planted(&[
        ("cluster-configs/functions/new.js", "export default (untyped) => untyped;"),
        ("node/dashboard/new.mjs", "/** @type {number} */\nexport const count = 'one';"),
        ("node/dashboard/src/new.jsx", "import { old } from './old.js'; const Unused = old(1);"),
        ("node/js/src/web/new.js", "undeclared();"),
        ("tests/new.cjs", "misspelt();"),
    ]);
    for expected in [
        "Parameter 'untyped' implicitly has an 'any' type",
        "Type 'string' is not assignable to type 'number'",
        "'Unused' is declared but its value is never read",
        "Cannot find name 'undeclared'",
        "'misspelt' is not defined",
    ] {
        assert!(found.contains(expected), "{expected} is not in:\n{found}");
    }
}
