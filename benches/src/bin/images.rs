//! Measures what a variant of a photograph costs beside libvips, and what making variants does to a node's hits.

use std::{
    ffi::OsStr,
    fs,
    io::{BufRead, BufReader, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use clap::{Parser, Subcommand};
use starling_benches::{
    client, machine,
    process::ended_children_cpu_us,
    rounds::median,
    servers::{Kind, Server, Setup},
};
use starling_images::{Limits, Options, Transformed, transform};

const WIDTH: u32 = 800;
/// The score of a single quality strays by up to a point from that of its neighbours.
const QUALITIES: [u8; 7] = [74, 76, 78, 80, 82, 84, 86];
/// The kernel counts CPU time in ticks of 10 ms, so a round converts the photograph so many times.
const BATCH: usize = 4;
const PHASE: Duration = Duration::from_secs(3);
/// So many clients ask for new variants, so that the pool is never idle.
const MAKERS: usize = 3;
const TURNS: usize = 10;
const VARIANTS_PER_ORIGINAL: u32 = 8;
const ACCEPT: &str = "Accept: image/avif,image/webp,image/apng,image/svg+xml,image/*,*/*;q=0.8";

/// Measures variants of an upright JPEG as WebP of 800 pixels' width, and prints Markdown.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    photograph: PathBuf,
    #[command(subcommand)]
    mode: Mode,
    #[arg(long, default_value_t = 9, global = true)]
    rounds: usize,
}

#[derive(Subcommand)]
enum Mode {
    /// CPU time and bytes beside libvips, at the same score
    Convert {
        /// Prints the SSIMULACRA 2 score for a reference and a distorted PNG
        #[arg(long, default_value = "ssimulacra2")]
        scorer: PathBuf,
    },
    /// The cost of hits in a node, which is STARLING_BIN or `starling` beside this program
    Hits,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let scratch = tempfile::Builder::new().prefix("images-").tempdir()?;
    let photograph = fs::read(&arguments.photograph).context("cannot read the photograph")?;
    match arguments.mode {
        Mode::Convert { scorer } => beside_libvips(&photograph, &scorer, scratch.path(), arguments.rounds)?,
        Mode::Hits => in_a_node(photograph, scratch.path(), arguments.rounds)?,
    }
    println!("\n{}", machine::facts().join("; "));
    Ok(())
}

fn beside_libvips(photograph: &[u8], scorer: &Path, dir: &Path, rounds: usize) -> Result<()> {
    let file = |name: &str| dir.join(name).display().to_string();
    let [original, reference, result, decoded] =
        ["original.jpg", "reference.png", "result.webp", "decoded.png"].map(file);
    fs::write(&original, photograph)?;
    let side = |name| anyhow::Ok(run("vipsheader", &["-f", name, &original])?.parse::<f64>()?);
    let (width, height) = (side("width")?, side("height")?);
    // All three pictures get the same rounded height, so that none is shifted against another.
    let rows = (height * f64::from(WIDTH) / width).round();
    let [scale, vscale] = [f64::from(WIDTH) / width, rows / height].map(|scale| scale.to_string());
    // The reference is scaled from all pixels in floating point. In 8 bits, it would share the rounding errors of libvips.
    let [exact, scaled] = ["exact.v", "scaled.v"].map(file);
    run("vips", &["cast", &original, &exact, "float"])?;
    run("vips", &["resize", &exact, &scaled, &scale, "--vscale", &vscale, "--gap", "0"])?;
    run("vips", &["round", &scaled, &exact, "rint"])?;
    run("vips", &["cast", &exact, &reference, "uchar"])?;
    let libvips = |quality: u8, count: usize| {
        let (size, output) = (format!("{WIDTH}x{rows}!"), format!("{result}[Q={quality},strip]"));
        let flags = ["--vips-concurrency=1", "--vips-cache-max=0", "--size", &size, "-o", &output];
        let before_us = ended_children_cpu_us();
        run("vipsthumbnail", &[&flags[..], &vec![original.as_str(); count]].concat())?;
        anyhow::Ok((ended_children_cpu_us() - before_us) / 1e3)
    };
    let judge = || {
        run("vips", &["copy", &result, &decoded])?;
        let score = run(scorer, &[&reference, &decoded])?.parse::<f64>()?;
        anyhow::Ok(Judged { score, log_bytes: (fs::metadata(&result)?.len() as f64).ln() })
    };
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for quality in QUALITIES {
        fs::write(&result, variant(photograph, quality)?)?;
        ours.push(judge()?);
        libvips(quality, 1)?;
        theirs.push(judge()?);
    }
    let (mut our_ms, mut their_ms, quality) = (Vec::new(), Vec::new(), QUALITIES[QUALITIES.len() / 2]);
    for _ in 0..rounds {
        let before_ms = own_cpu_ms()?;
        (0..BATCH).try_for_each(|_| variant(photograph, quality).map(drop))?;
        our_ms.push((own_cpu_ms()? - before_ms) / BATCH as f64);
        // The start of its process does not count.
        their_ms.push((libvips(quality, 1 + BATCH)? - libvips(quality, 1)?) / BATCH as f64);
    }
    let (lowest, highest) = (ours[0], ours[ours.len() - 1]);
    let slope = (highest.log_bytes - lowest.log_bytes) / (highest.score - lowest.score);
    let ([ours, theirs], [our_ms, their_ms]) =
        ([ours, theirs].map(Judged::mean), [our_ms, their_ms].map(middle));
    println!("| | SSIMULACRA 2 | bytes | CPU, ms |\n|---|---:|---:|---:|");
    for (name, judged, cpu_ms) in
        [("Starling", ours, our_ms), (&run("vips", &["--version"])?, theirs, their_ms)]
    {
        println!("| {name} | {:.1} | {:.0} | {cpu_ms:.0} |", judged.score, judged.log_bytes.exp());
    }
    let bytes = (ours.log_bytes + slope * (theirs.score - ours.score) - theirs.log_bytes).exp();
    println!(
        "\nStarling takes {:.2} times the CPU, and {bytes:.3} times the bytes at the same score.",
        our_ms / their_ms
    );
    Ok(())
}

/// A file's score rises about in step with the logarithm of its length.
#[derive(Clone, Copy)]
struct Judged {
    score: f64,
    log_bytes: f64,
}

impl Judged {
    fn mean(all: Vec<Self>) -> Self {
        let mean = |figure: fn(&Self) -> f64| all.iter().map(figure).sum::<f64>() / all.len() as f64;
        Self { score: mean(|one| one.score), log_bytes: mean(|one| one.log_bytes) }
    }
}

fn variant(photograph: &[u8], quality: u8) -> Result<Vec<u8>> {
    let options =
        Options::from_list(&format!("width={WIDTH},format=webp,quality={quality}"), Default::default())
            .options;
    match transform(photograph, &options, Limits::new(u64::MAX, u64::MAX))? {
        Transformed::Made { bytes, .. } => Ok(bytes),
        Transformed::Unchanged => bail!("the photograph is no large JPEG"),
    }
}

fn run(program: impl AsRef<OsStr>, arguments: &[&str]) -> Result<String> {
    let name = program.as_ref().display();
    let output =
        Command::new(&program).args(arguments).output().with_context(|| format!("needs `{name}`"))?;
    ensure!(output.status.success(), "{name} fails: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

fn own_cpu_ms() -> Result<f64> {
    let figures = fs::read_to_string("/proc/thread-self/schedstat")?;
    Ok(figures.split(' ').next().unwrap_or_default().parse::<f64>()? / 1e6)
}

fn middle(values: Vec<f64>) -> f64 {
    median(values).unwrap_or(f64::NAN)
}

/// The node has one core, which its hits share with the pool.
fn in_a_node(photograph: Vec<u8>, dir: &Path, rounds: usize) -> Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let more = "images = {}".to_owned();
    let setup = Setup { memory_bytes: 256 << 20, more, ..Setup::new(listener.local_addr()?, dir)? };
    let node = Server::start(Kind::Starling, &setup)?;
    run("taskset", &["-apc", &setup.cores.generator.to_string(), &std::process::id().to_string()])?;
    let photograph = Arc::new(photograph);
    thread::spawn(move || {
        for connection in listener.incoming().flatten() {
            let photograph = Arc::clone(&photograph);
            thread::spawn(move || origin(connection, &photograph));
        }
    });
    let of_variant = format!("/cdn-cgi/image/width={WIDTH},format=auto/photograph.jpg");
    let plain = format!("/plain/{}", get_variant(&mut connect(node.http)?, &of_variant)?);
    let (asked, mut figures) = (AtomicU32::new(0), [const { Vec::new() }; 7]);
    let cores = [setup.cores.server, setup.cores.generator];
    cores.into_iter().for_each(machine::keep_awake);
    for _ in 0..rounds {
        // Short turns spread the machine's noise over both.
        let mut totals = [(0.0, 0); 2];
        for turn in 0..2 * TURNS {
            let (before_us, path) = (node.process.cpu_us()?, [&plain, &of_variant][turn % 2]);
            totals[turn % 2].1 += hits(node.http, path, Duration::ZERO, PHASE / TURNS as u32)?.len();
            totals[turn % 2].0 += node.process.cpu_us()? - before_us;
        }
        let mut round = totals.map(|(cpu_us, count)| cpu_us / count as f64).to_vec();
        let p99_us = || {
            let times = hits(node.http, &plain, Duration::from_millis(1), PHASE)?;
            anyhow::Ok(times[times.len() * 99 / 100].as_secs_f64() * 1e6)
        };
        let before = asked.load(Relaxed);
        let both = format!("{},{}", cores[0], cores[1]);
        for [of_node, of_client] in [[both.clone(), both], cores.map(|core| core.to_string())] {
            pin_threads(node.process.id(), &of_node)?;
            run("taskset", &["-pc", &of_client, &std::process::id().to_string()])?;
            round.push(p99_us()?);
            round.push(thread::scope(|scope| {
                let makers = [(); MAKERS].map(|()| scope.spawn(|| make_variants(node.http, &asked)));
                let busy_us = p99_us();
                makers.into_iter().try_for_each(|maker| maker.join().expect("a maker does not panic"))?;
                busy_us
            })?);
        }
        round.push(f64::from(asked.load(Relaxed) - before));
        figures.iter_mut().zip(round).for_each(|(figures, figure)| figures.push(figure));
    }
    let names = [
        "CPU of a plain object's hit, us",
        "CPU of a hit of a variant of the same length, us",
        "p99 of hits on two cores, us",
        "the same while variants are made",
        "p99 of hits on one core, us",
        "the same while variants are made",
        "variants made in a round",
    ];
    println!("| | Starling |\n|---|---:|");
    names.iter().zip(figures.map(middle)).for_each(|(name, figure)| println!("| {name} | {figure:.1} |"));
    Ok(())
}

/// The sorted times of the hits of one phase.
fn hits(node: SocketAddr, path: &str, pause: Duration, length: Duration) -> Result<Vec<Duration>> {
    let (mut connection, mut times) = (connect(node)?, Vec::new());
    get(&mut connection, path)?;
    let begun = Instant::now();
    while begun.elapsed() < length {
        let sent = Instant::now();
        let head = get(&mut connection, path)?.head;
        times.push(sent.elapsed());
        ensure!(head.contains("; hit"), "{path} is no hit:\n{head}");
        thread::sleep(pause);
    }
    times.sort();
    Ok(times)
}

fn pin_threads(process: u32, cores: &str) -> Result<()> {
    for thread in std::fs::read_dir(format!("/proc/{process}/task"))? {
        let thread = thread?;
        let pinned = run("taskset", &["-pc", cores, &thread.file_name().to_string_lossy()]);
        // A thread of the pool ends with its variant.
        if thread.path().exists() {
            pinned?;
        }
    }
    Ok(())
}

/// Asks for one new variant after the other during a phase.
fn make_variants(node: SocketAddr, asked: &AtomicU32) -> Result<()> {
    let (mut connection, begun) = (connect(node)?, Instant::now());
    while begun.elapsed() < PHASE {
        let number = asked.fetch_add(1, Relaxed);
        let (original, width) = (number / VARIANTS_PER_ORIGINAL, WIDTH + number % VARIANTS_PER_ORIGINAL);
        get_variant(&mut connection, &format!("/{original}.jpg?width={width}&auto=webp"))?;
    }
    Ok(())
}

/// Returns its length.
fn get_variant(connection: &mut BufReader<TcpStream>, path: &str) -> Result<usize> {
    let answer = get(connection, path)?;
    ensure!(answer.body.starts_with(b"RIFF"), "{path} is no WebP:\n{}", answer.head);
    Ok(answer.body.len())
}

fn get(connection: &mut BufReader<TcpStream>, path: &str) -> Result<client::Answer> {
    connection.get_mut().write_all(client::request_with(path, &[ACCEPT.to_owned()]).as_bytes())?;
    let answer = client::read_answer(connection)?;
    ensure!(answer.status == 200, "{path} was refused:\n{}", answer.head);
    Ok(answer)
}

fn connect(node: SocketAddr) -> Result<BufReader<TcpStream>> {
    Ok(BufReader::new(client::connect(node)?))
}

/// Answers `/plain/BYTES` with so much of the photograph, and any other path with all of it.
fn origin(connection: TcpStream, photograph: &[u8]) -> Result<()> {
    let mut lines = BufReader::new(&connection).lines().map_while(Result::ok);
    while let Some(first) = lines.next() {
        lines.find(String::is_empty);
        let length = first.strip_prefix("GET /plain/").and_then(|rest| rest.split(' ').next()?.parse().ok());
        let body = &photograph[..length.unwrap_or(photograph.len())];
        let head =
            "HTTP/1.1 200 OK\r\ncache-control: max-age=3600\r\ncontent-type: image/jpeg\r\netag: \"1\"";
        (&connection).write_all(
            &[format!("{head}\r\ncontent-length: {}\r\n\r\n", body.len()).as_bytes(), body].concat(),
        )?;
    }
    Ok(())
}
