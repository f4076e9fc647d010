//! Functions, their versions and their changes.

use starling_api::{
    functions::{FunctionChange, FunctionsReport, Options, Status, Usage},
    mesh::Missing,
};
use starling_portable::text::{printable, size};

use super::table::{Left, Right, table};

pub fn functions(FunctionsReport { functions, missing }: FunctionsReport) -> String {
    if functions.is_empty() {
        return "there is no function: `starling deploy` or `starling functions set NAME FILE` makes one"
            .to_owned();
    }
    let row = |function: &Status| {
        let current = function.versions.iter().find(|version| version.number == function.version);
        let when = current.and_then(|version| version.options.when.as_deref()).unwrap_or("all requests");
        let [calls, errors, cpu] = figures(&function.usage);
        [
            function.service.clone(),
            function.name.clone(),
            function.version.to_string(),
            calls,
            errors,
            cpu,
            printable(when),
        ]
    };
    let columns = [
        Left("SERVICE"),
        Left("FUNCTION"),
        Right("VERSION"),
        Right("CALLS"),
        Left("ERRORS"),
        Right("CPU/CALL"),
        Left("WHEN"),
    ];
    let problems = functions.iter().flat_map(|function| {
        let problems =
            function.nodes.iter().filter_map(|(node, status)| Some((node, status.problem.as_ref()?)));
        problems.map(|(node, why)| {
            format!("{}/{} at {node}: {}\n", function.service, function.name, printable(why))
        })
    });
    table(columns, functions.iter().map(row)) + &problems.collect::<String>() + &lacking(&missing)
}

pub fn function(function: Status) -> String {
    let mut versions = Vec::new();
    let mut text = String::new();
    for version in function.versions.iter().rev() {
        let options = &version.options;
        let is_current = version.number == function.version;
        let number = format!("{}{}", if is_current { "* " } else { "" }, version.number);
        let assets = format!("{:.12}", options.assets().unwrap_or_default());
        versions.push([
            number,
            version.created_at.clone(),
            options.file.clone(),
            size(options.bytes),
            assets,
        ]);
        if is_current {
            let memory = size(options.memory_bytes);
            let on_failure = serde_json::json!(options.on_failure);
            text = format!(
                "when: {}\non failure: {}\n",
                printable(options.when.as_deref().unwrap_or("true")),
                on_failure.as_str().unwrap_or_default()
            );
            text += &format!(
                "limits: {} ms of CPU, {memory}, {} subrequests, {} ms until the response\n",
                options.cpu_ms, options.subrequests, options.timeout_ms
            );
            text.extend(
                options
                    .variables
                    .iter()
                    .filter(|(name, _)| *name != Options::ASSETS)
                    .map(|(name, value)| format!("variable {name} = {value:?}\n")),
            );
            text.extend(function.secrets.iter().map(|name| format!("secret {name}\n")));
            text.extend(
                options.kv.iter().map(|(name, namespace)| format!("namespace {name} = {namespace}\n")),
            );
        }
    }
    let nodes = function.nodes.iter().map(|(node, status)| {
        let [calls, errors, cpu] = figures(&status.usage);
        let problem = printable(status.problem.as_deref().unwrap_or_default());
        [node.clone(), status.version.to_string(), calls, errors, cpu, size(status.worker_bytes), problem]
    });
    let columns = [
        Left("NODE"),
        Right("VERSION"),
        Right("CALLS"),
        Left("ERRORS"),
        Right("CPU/CALL"),
        Right("WORKER"),
        Left("PROBLEM"),
    ];
    let versions =
        table([Right("VERSION"), Left("CREATED"), Left("FILE"), Right("SIZE"), Left("ASSETS")], versions);
    [text, versions, table(columns, nodes)].join("\n")
}

pub fn function_change(FunctionChange { service, name, version, nodes, missing }: FunctionChange) -> String {
    let state = version.map_or("is deleted".to_owned(), |version| format!("runs version {version}"));
    format!(
        "{service}/{name} {state} on {} of {} nodes\n{}",
        nodes.len(),
        nodes.len() + missing.len(),
        lacking(&missing)
    )
}

fn figures(usage: &Usage) -> [String; 3] {
    let errors: Vec<_> = usage.errors.iter().map(|(cause, count)| format!("{count} {cause}")).collect();
    let errors = if errors.is_empty() { "0".to_owned() } else { errors.join(", ") };
    [
        usage.calls.to_string(),
        errors,
        format!("{:.2} ms", usage.cpu_us as f64 / 1e3 / usage.calls.max(1) as f64),
    ]
}

fn lacking(missing: &[Missing]) -> String {
    missing.iter().map(|Missing { node, reason }| format!("{node}: {}\n", printable(reason))).collect()
}
