//! Measures the firewall's engine beside ModSecurity, and how its time grows with hostile bodies.

use std::{
    cell::Cell,
    hint::black_box,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::Result;
use clap::Parser;
use nix::time::ClockId;
use starling_benches::modsecurity::{
    Comparison, DEBIAN_RULES, Files,
    requests::{self, FORM, Sample},
};
use starling_waf::{Options, RuleSet};

/// Prints the CPU time of ordinary requests in the firewall and in ModSecurity, and that of hostile bodies of three
/// sizes in the firewall. It needs `tests/needs --install modsecurity`.
///
/// Prints Markdown.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    /// The directory of a Core Rule Set
    #[arg(long, default_value = DEBIAN_RULES)]
    rules: PathBuf,
    /// Paranoia level
    #[arg(long, default_value_t = 1)]
    paranoia: u8,
    /// Only compare the verdicts on so many requests
    #[arg(long, value_name = "REQUESTS")]
    verdicts: Option<usize>,
}

const SIZES: [usize; 3] = [8 << 10, 32 << 10, 128 << 10];
const JSON: &str = "application/json";
const XML: &str = "application/xml";
const MULTIPART: &str = "multipart/form-data; boundary=b";

/// A name, the content type, the start of the body, and what then repeats.
const SHAPES: [(&str, &str, &str, &str); 21] = [
    ("prose", FORM, "a=", "We+ordered+two+tables,+and+they're+fine.+"),
    ("one letter", FORM, "a=", "a"),
    ("spaces", FORM, "a=a%3D", "+"),
    ("quotes", FORM, "a=", "'\"`"),
    ("escaped quotes", FORM, "a='", "\\'"),
    ("backslashes", FORM, "a='", "\\\\\\\\\\\\\\'"),
    ("open comments", FORM, "a=", "1/*"),
    ("SQL tokens", FORM, "a=", "(-1,$a$[@"),
    ("dots in a word", FORM, "a=", "a."),
    ("keywords in a word", FORM, "a=", "not`"),
    ("open tags", FORM, "a=", "<a+b=<!--<%"),
    ("nested escapes", FORM, "a=", "%2525%26%2338;\\\\x5cÄ/*A*/%00"),
    ("path segments", FORM, "a=", "a/../"),
    ("many parameters", FORM, "", "a=b+c&"),
    ("many attacks", FORM, "", "a=<script>'+or+1=1;cat+/etc/passwd&"),
    ("JSON values", JSON, "[", "{\"a\":\"b c\"},"),
    ("nested JSON", JSON, "", "{\"a-key-of-some-length-that-each-name-repeats\":[1,2,3,4,5,6,7,8,"),
    ("XML references", XML, "<a>", "&amp;&#60;<b c='d'/>"),
    ("nested XML", XML, "", "<a>"),
    (
        "many parts",
        MULTIPART,
        "",
        "--b\r\nContent-Disposition: form-data; name=a\r\nContent-Type: a/b\r\n\r\nc\r\n",
    ),
    ("false boundaries", MULTIPART, "--b\r\nContent-Disposition: form-data; name=a\r\n\r\n", "\r\n--"),
];

fn main() -> Result<()> {
    let Arguments { rules, paranoia, verdicts } = Arguments::parse();
    let files = Files::find(&rules)?;
    let (set, time) = cpu(|| files.compile());
    let set = set?;
    set.self_test()?;
    println!("{}: {} rules compile in {time:.0?}.\n", set.version().unwrap_or("The set"), set.rules());
    if let Some(count) = verdicts {
        print!("{}", Comparison::new(&files, &set, &requests::generate(count, paranoia.into()), paranoia)?);
        return Ok(());
    }
    let options = Options { paranoia, ..Options::default() };
    ordinary(&files, &set, &options)?;
    // Without the limit on parameters, to show the growth.
    hostile(&set, &Options { arguments_max: 1 << 20, ..options });
    Ok(())
}

fn ordinary(files: &Files, set: &RuleSet, options: &Options) -> Result<()> {
    let samples: Vec<_> =
        requests::generate(4_000, 7).into_iter().filter(|sample| sample.is_ordinary).collect();
    let theirs = files.judge(&samples, options.paranoia)?;
    println!(
        "| ordinary requests | number | Starling | ModSecurity | ratio |\n| --- | ---: | ---: | ---: | ---: |"
    );
    let ours: Vec<_> =
        samples.iter().map(|sample| cpu(|| sample.inspect(set, options, &|| false)).1).collect();
    for (name, method) in [("with a query", "GET"), ("with a body", "POST"), ("all", "")] {
        let chosen: Vec<_> =
            (0..samples.len()).filter(|index| samples[*index].method.starts_with(method)).collect();
        let count = chosen.len() as u32;
        let ours = chosen.iter().map(|index| ours[*index]).sum::<Duration>() / count;
        let theirs = chosen.iter().map(|index| theirs[*index].cpu).sum::<Duration>() / count;
        println!("| {name} | {count} | {ours:.2?} | {theirs:.2?} | 1/{:.0} |", theirs.div_duration_f64(ours));
    }
    Ok(())
}

fn hostile(set: &RuleSet, options: &Options) {
    println!(
        "\n| body | 8 KiB | 32 KiB | 128 KiB | growth for 4 times the size | longest time between checks |"
    );
    println!("| --- | ---: | ---: | ---: | ---: | ---: |");
    for (name, content_type, start, unit) in SHAPES {
        row(set, options, name, content_type, |size| start.to_owned() + &unit.repeat(size / unit.len()));
    }
    // It keeps the automata from reusing their states.
    let text: String = requests::generate(2_000, 7).iter().map(Sample::to_string).collect();
    let text = text.replace(['&', '"'], "'");
    row(set, options, "mixed attacks", FORM, |size| format!("a={}", &text[..text.floor_char_boundary(size)]));
}

fn row(set: &RuleSet, options: &Options, name: &str, content_type: &str, body: impl Fn(usize) -> String) {
    let mut pause = Duration::ZERO;
    let [small, medium, large] = SIZES.map(|size| {
        let sample = Sample { is_truncated: true, ..Sample::get("/".into()).post(content_type, body(size)) };
        let runs = [(); 3].map(|()| {
            let (last, longest) = (Cell::new(Instant::now()), Cell::new(Duration::ZERO));
            let is_late = || {
                longest.set(longest.get().max(last.replace(Instant::now()).elapsed()));
                false
            };
            (cpu(|| sample.inspect(set, options, &is_late)).1, longest.get())
        });
        pause = runs.iter().map(|run| run.1).min().unwrap_or_default();
        runs.iter().map(|run| run.0).min().unwrap_or_default()
    });
    println!(
        "| {name} | {small:.1?} | {medium:.1?} | {large:.1?} | {:.1} | {pause:.1?} |",
        large.div_duration_f64(medium)
    );
}

fn cpu<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let now = || Duration::from(ClockId::CLOCK_THREAD_CPUTIME_ID.now().expect("Linux has this clock"));
    let start = now();
    (black_box(work()), now() - start)
}
