//! The rows of the table, and their targets.

use crate::versions::Version;

/// One measurement, on a network of its own.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Trial {
    pub(super) work: Work,
    pub(super) via: Via,
    /// The only congestion control that TCP can use.
    pub(super) kernel: &'static str,
    pub(super) rate_mbit: f64,
    pub(super) loss_percent: f64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Work {
    /// MB/s of this many cold downloads together.
    Cold(usize),
    /// MB/s of a cold download of 1 GiB.
    LongDownload,
    /// MB/s of an upload of 1 GiB to a distant origin.
    LongUpload,
    /// MB/s of a cold download beside this many paused ones.
    BesidePaused(usize, Content),
    /// Seconds for a small miss beside four downloads.
    SmallMiss,
    /// MB that five seeks move over the long link.
    Seeks,
    /// Milliseconds until a visitor has the first byte of a miss.
    FirstByte,
    /// The percentage of packets that the long link drops during this many cold downloads.
    Drops(usize),
    /// The same for hits of distant clients over HTTP/3.
    Http3Drops(usize),
    /// MB/s of a distant client's hit.
    Hit(Version),
    /// MB/s of a hit over HTTP/3 for a client beside the node.
    LocalHit,
    /// MB/s of a distant client's upload.
    Upload(Version),
    /// MiB by which 2,000 paused downloads grow the proxy.
    Memory(Content),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Content {
    Cached,
    Cacheable,
    Private,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Via {
    Nginx,
    /// A node that asks the origin itself.
    Edge,
    /// A node that asks a second one beside the origin.
    Shield,
    /// A node that a connector beside the origin has dialled.
    Connector,
    /// A node to whose machine the origin has forwarded its port with `ssh -R`.
    Ssh,
}

impl Trial {
    /// Whether it needs so little CPU that others can run beside it.
    pub fn is_light(&self) -> bool {
        self.rate_mbit <= 50.0 || (self.kernel == "cubic" && self.loss_percent > 0.0)
    }
}

#[derive(Clone, Copy)]
enum Target {
    None,
    RatioAtLeast(f64),
    RatioAtMost(f64),
    AtMost(f64),
}

pub struct Row {
    pub name: String,
    ours: Trial,
    nginx: Option<Trial>,
    /// What the ratio refers to, if not to nginx.
    reference: Option<(&'static str, Trial)>,
    target: Target,
}

impl Row {
    pub const HEAD: &str = "| | Starling | nginx | ratio | target | met |\n|---|---:|---:|---|---|---|";

    pub fn trials(&self) -> impl Iterator<Item = Trial> {
        [Some(self.ours), self.nginx, self.reference.map(|(_, trial)| trial)].into_iter().flatten()
    }

    /// A line of Markdown. The figure of a failed trial is NaN, which meets no target.
    pub fn line(&self, figure: impl Fn(Trial) -> f64) -> String {
        let (ours, reference) =
            (figure(self.ours), self.reference.or(self.nginx.map(|trial| ("nginx", trial))));
        let ratio = reference.map_or(f64::NAN, |(_, trial)| ours / figure(trial));
        let verdict =
            |target: String, is_met| format!("{target} | {}", if is_met { "yes" } else { "**no**" });
        let verdict = match self.target {
            Target::None => "|".to_owned(),
            Target::RatioAtLeast(least) => verdict(format!("ratio ≥ {least}"), ratio >= least),
            Target::RatioAtMost(most) => verdict(format!("ratio ≤ {most}"), ratio <= most),
            Target::AtMost(most) => verdict(format!("≤ {most}"), ours <= most),
        };
        let nginx = self.nginx.map(|trial| rounded(figure(trial))).unwrap_or_default();
        let ratio = reference.map(|(name, _)| format!("{} of {name}", rounded(ratio))).unwrap_or_default();
        format!("| {} | {} | {nginx} | {ratio} | {verdict} |", self.name, rounded(ours))
    }

    fn new(name: String, ours: Trial, target: Target) -> Self {
        Self { name, ours, nginx: None, reference: None, target }
    }

    fn beside_nginx(self) -> Self {
        Self { nginx: Some(Trial { via: Via::Nginx, ..self.ours }), ..self }
    }

    fn against(self, name: &'static str, work: Work) -> Self {
        Self { reference: Some((name, Trial { work, ..self.ours })), ..self }
    }
}

fn rounded(figure: f64) -> String {
    match figure {
        ..10.0 => format!("{figure:.2}"),
        10.0..100.0 => format!("{figure:.1}"),
        100.0.. => format!("{figure:.0}"),
        _ => "failed".to_owned(),
    }
}

pub fn rows() -> Vec<Row> {
    [between_pops("shield", Via::Shield), between_pops("edge", Via::Edge), of_visitors(), of_connectors()]
        .into_iter()
        .flatten()
        .collect()
}

fn between_pops(hop: &str, via: Via) -> Vec<Row> {
    use {Target::*, Work::*};
    let table = [
        ("cold 100 MB, no loss, BBR, MB/s", Cold(1), "bbr", 500.0, 0.0, RatioAtLeast(0.95)),
        ("cold 100 MB, no loss, Cubic, MB/s", Cold(1), "cubic", 500.0, 0.0, RatioAtLeast(0.95)),
        ("cold 100 MB, 1 % loss, BBR, MB/s", Cold(1), "bbr", 500.0, 1.0, RatioAtLeast(0.9)),
        ("cold 100 MB, 1 % loss, Cubic, MB/s", Cold(1), "cubic", 500.0, 1.0, RatioAtLeast(4.0)),
        ("eight downloads, 1 % loss, Cubic, MB/s", Cold(8), "cubic", 500.0, 1.0, RatioAtLeast(1.0)),
        ("100 kB beside four downloads, 1 % loss, BBR, s", SmallMiss, "bbr", 100.0, 1.0, RatioAtMost(1.0)),
        (
            "100 kB beside four downloads, 1 % loss, Cubic, s",
            SmallMiss,
            "cubic",
            100.0,
            1.0,
            RatioAtMost(1.0),
        ),
        ("five seeks of 1 MB, MB moved", Seeks, "bbr", 100.0, 0.0, AtMost(20.0)),
        ("first byte of a miss, ms", FirstByte, "bbr", 500.0, 0.0, RatioAtMost(1.1)),
        ("drops at 50 Mbit/s, one download, BBR, %", Drops(1), "bbr", 50.0, 0.0, AtMost(5.0)),
        ("drops at 50 Mbit/s, four downloads, BBR, %", Drops(4), "bbr", 50.0, 0.0, AtMost(5.0)),
        ("drops at 50 Mbit/s, four downloads, Cubic, %", Drops(4), "cubic", 50.0, 0.0, AtMost(5.0)),
    ];
    let mut rows = Vec::from(table.map(|(name, work, kernel, rate_mbit, loss_percent, target)| {
        let trial = Trial { work, via, kernel, rate_mbit, loss_percent };
        Row::new(format!("{hop}: {name}"), trial, target).beside_nginx()
    }));
    for (kind, content) in [("cacheable", Content::Cacheable), ("private", Content::Private)] {
        for count in [3, 100] {
            let name = format!("{hop}: beside {count} paused {kind} downloads, MB/s");
            let trial = Trial { work: BesidePaused(count, content), ..rows[0].ours };
            let row = Row::new(name, trial, RatioAtLeast(0.9)).against("its rate alone", Cold(1));
            rows.push(if count == 3 { row.beside_nginx() } else { row });
        }
    }
    rows
}

fn of_connectors() -> Vec<Row> {
    use {Target::*, Work::*};
    let trial = |work, loss_percent| Trial {
        work,
        via: Via::Connector,
        kernel: "bbr",
        rate_mbit: 200.0,
        loss_percent,
    };
    let row = |name: &str, ours, (other, via), target| Row {
        reference: Some((other, Trial { via, ..ours })),
        ..Row::new(format!("connector: {name}"), ours, target)
    };
    let public = ("a public origin", Via::Edge);

    let mut rows = Vec::new();
    for (kind, work) in [("cold download", LongDownload), ("upload", LongUpload)] {
        for loss_percent in [0.0, 1.0] {
            let name = format!("{kind} of 1 GiB, {loss_percent} % loss, MB/s");
            rows.push(row(&name, trial(work, loss_percent), public, RatioAtLeast(0.9)));
            rows.push(row(&name, trial(work, loss_percent), ("ssh -R", Via::Ssh), RatioAtLeast(1.0)));
        }
    }
    rows.push(row("first byte of a miss, ms", trial(FirstByte, 0.0), public, RatioAtMost(1.1)));
    let beside_paused = trial(BesidePaused(3, Content::Private), 0.0);
    rows.push(
        row("beside 3 paused downloads, MB/s", beside_paused, public, RatioAtLeast(0.9))
            .against("its rate alone", Cold(1)),
    );
    rows
}

fn of_visitors() -> Vec<Row> {
    use {Target::*, Version::*, Work::*};
    let row = |name: &str, work, rate_mbit, loss_percent, target| {
        let trial = Trial { work, via: Via::Edge, kernel: "bbr", rate_mbit, loss_percent };
        Row::new(format!("visitor: {name}"), trial, target)
    };
    let upload = |name, version| {
        row(name, Upload(version), 100.0, 0.0, RatioAtLeast(0.9)).against("HTTP/1.1", Upload(One))
    };
    let memory = |kind, content, mib| {
        row(
            &format!("memory of 2,000 paused {kind} downloads, MiB"),
            Memory(content),
            500.0,
            0.0,
            AtMost(mib),
        )
    };
    vec![
        row("hit over HTTP/2, 1 % loss, MB/s", Hit(Two), 500.0, 1.0, None).beside_nginx(),
        row("hit over HTTP/3, 1 % loss, MB/s", Hit(Three), 500.0, 1.0, RatioAtLeast(0.5))
            .against("HTTP/2", Hit(Two)),
        row("hit over HTTP/3, no loss, MB/s", Hit(Three), 500.0, 0.0, None).against("HTTP/2", Hit(Two)),
        row("hit over HTTP/3, no delay, MB/s", LocalHit, 500.0, 0.0, None),
        row("drops at 50 Mbit/s, one download, HTTP/3, %", Http3Drops(1), 50.0, 0.0, AtMost(5.0)),
        row("drops at 50 Mbit/s, four downloads, HTTP/3, %", Http3Drops(4), 50.0, 0.0, AtMost(5.0)),
        row("upload over HTTP/1.1, MB/s", Upload(One), 100.0, 0.0, None).beside_nginx(),
        upload("upload over HTTP/2, MB/s", Two),
        upload("upload over HTTP/3, MB/s", Three),
        memory("cached", Content::Cached, 250.0).beside_nginx(),
        memory("cold", Content::Cacheable, 750.0),
        memory("private", Content::Private, 750.0).beside_nginx(),
    ]
}
