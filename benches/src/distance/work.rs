//! What the clients of a trial do.

use std::{
    convert::Infallible,
    sync::RwLock,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use futures_util::{StreamExt, TryStreamExt, future::try_join_all, stream};
use tokio::time::{sleep, timeout};

use super::{
    rows::{Content, Trial, Via, Work},
    site::{FAR, FILM, GIBIBYTE, LARGE, MEDIUM, Programs, SMALL, Site, TINY},
    transfer::Transfer,
};
use crate::{
    rounds::median,
    versions::{Client, Connection, Version},
};

/// A download, or the wait for a quiet link, is cut off after this time.
const TIME_MAX: Duration = Duration::from_secs(12);
const STEP: Duration = Duration::from_millis(500);

/// Starts a network with fresh servers, and returns the figure of the trial.
///
/// A mesh takes ten seconds to form, so several threads should call this at once. A heavy trial waits until it is alone.
pub fn measure(trial: Trial, programs: &Programs) -> Result<f64> {
    static CORES: RwLock<()> = RwLock::new(());
    let _alone;
    let shared = CORES.read();
    let site = Site::start(trial, programs)?;
    let warm = || site.beside_proxy(async || warm_up(&site).await).context("the warm-up failed");
    warm()?;
    if !trial.is_light() {
        drop(shared);
        _alone = CORES.write();
        warm()?;
    }
    let machine = match trial.work {
        Work::FirstByte => "home-1",
        Work::Memory(_) | Work::LocalHit => "far-2",
        _ => "near-2",
    };
    site.at(machine, async || work(&site).await)
}

/// Waits until misses take their intended path, which opens its connections, and stores what is to be a hit.
async fn warm_up(site: &Site<'_>) -> Result<()> {
    let connection = site.client(Version::One)?.dial().await?;
    for _ in 0..3 {
        while !cold(TINY).run(&connection).await?.contains(FAR) && site.trial.via == Via::Shield {
            sleep(STEP / 5).await;
        }
    }
    match site.trial.work {
        Work::Hit(_) | Work::LocalHit | Work::Memory(Content::Cached) => {
            hit(MEDIUM).run(&connection).await.map(drop)
        }
        Work::Http3Drops(_) => hit(LARGE).run(&connection).await.map(drop),
        _ => Ok(()),
    }
}

async fn work(site: &Site<'_>) -> Result<f64> {
    let (client, before) = (site.client(Version::One)?, site.counts().await?);
    let dropped = async || {
        let after = site.counts().await?;
        Ok(100.0 * (after.overflowed - before.overflowed) as f64 / (after.packets - before.packets) as f64)
    };
    match site.trial.work {
        Work::Cold(count) => rate(&client, count, || cold(LARGE)).await,
        Work::LongDownload => Ok(GIBIBYTE as f64 / 1e6 / seconds(&client, &cold(GIBIBYTE)).await?),
        Work::LongUpload => upload_rate(&client, GIBIBYTE).await,
        Work::Hit(version) => rate(&site.client(version)?, 1, || hit(MEDIUM)).await,
        Work::LocalHit => {
            Ok(MEDIUM as f64 / 1e6 / median_seconds(&site.client(Version::Three)?, || hit(MEDIUM)).await?)
        }
        Work::Drops(count) => rate(&client, count, || cold(LARGE)).await.and(dropped().await),
        Work::Http3Drops(count) => {
            rate(&site.client(Version::Three)?, count, || hit(LARGE)).await.and(dropped().await)
        }
        Work::BesidePaused(count, content) => {
            let _paused = pause(&client, count, content).await?;
            wait_until_quiet(site).await?;
            rate(&client, 1, || cold(LARGE)).await
        }
        Work::SmallMiss => {
            let misses = async {
                sleep(4 * STEP).await;
                median_seconds(&client, || cold(SMALL)).await
            };
            tokio::select! {
                seconds = misses => seconds,
                Err(error) = try_join_all((0..4).map(|_| keep_downloading(&client))) => Err(error),
            }
        }
        Work::FirstByte => Ok(1e3 * median_seconds(&client, || Transfer { bytes: 1, ..cold(SMALL) }).await?),
        Work::Seeks => {
            for megabytes in [0, 210, 410, 610, 810] {
                let film = Transfer::get(format!("/sliced/{FILM}"), 1_000_000);
                seconds(&client, &Transfer { from: Some(megabytes * 1_000_000), ..film }).await?;
            }
            wait_until_quiet(site).await?;
            Ok((site.counts().await?.bytes - before.bytes) as f64 / 1e6)
        }
        Work::Upload(version) => upload_rate(&site.client(version)?, MEDIUM).await,
        Work::Memory(content) => {
            let (idle, mut most) = (site.resident_bytes(), 0);
            let _paused = pause(&client, 2_000, content).await?;
            for _ in 0..6 {
                sleep(STEP).await;
                most = most.max(site.resident_bytes());
            }
            Ok(most.saturating_sub(idle) as f64 / f64::from(1 << 20))
        }
    }
}

fn hit(bytes: u64) -> Transfer {
    Transfer::get(format!("/{bytes}"), bytes)
}

fn cold(bytes: u64) -> Transfer {
    Transfer::get(format!("/{bytes}?{}", rand::random::<u64>()), bytes)
}

/// The time of a transfer on a new connection, with its handshakes.
async fn seconds(client: &Client, transfer: &Transfer) -> Result<f64> {
    let start = Instant::now();
    transfer.run(&client.dial().await?).await?;
    Ok(start.elapsed().as_secs_f64())
}

async fn median_seconds(client: &Client, transfer: impl Fn() -> Transfer) -> Result<f64> {
    let (start, mut all) = (Instant::now(), Vec::new());
    while all.len() < 9 && start.elapsed() < TIME_MAX {
        all.push(seconds(client, &transfer()).await?);
        // The rest of a response that was not read passes meanwhile.
        sleep(STEP / 2).await;
    }
    median(all).context("nothing was measured")
}

/// The MB/s of parallel downloads together.
async fn rate(client: &Client, count: usize, transfer: impl Fn() -> Transfer) -> Result<f64> {
    let (start, transfers) = (Instant::now(), Vec::from_iter(std::iter::repeat_with(transfer).take(count)));
    let all = try_join_all(transfers.iter().map(|transfer| seconds(client, transfer)));
    timeout(TIME_MAX, all).await.ok().transpose()?;
    let bytes: u64 = transfers.iter().map(|transfer| transfer.received.get()).sum();
    Ok(bytes as f64 / 1e6 / start.elapsed().as_secs_f64())
}

async fn upload_rate(client: &Client, bytes: u64) -> Result<f64> {
    let upload = vec![0; bytes as usize].into();
    let transfer = Transfer { path: "/upload".to_owned(), upload, ..Transfer::default() };
    Ok(bytes as f64 / 1e6 / seconds(client, &transfer).await?)
}

async fn keep_downloading(client: &Client) -> Result<Infallible> {
    loop {
        seconds(client, &cold(LARGE)).await?;
    }
}

/// Starts downloads whose clients stop reading after the first bytes.
async fn pause(client: &Client, count: usize, content: Content) -> Result<Vec<Connection>> {
    let start = |number| async move {
        let path = match content {
            Content::Cached => hit(MEDIUM).path,
            Content::Cacheable => format!("/sliced/{LARGE}?{number}"),
            Content::Private => format!("/private/{LARGE}?{number}"),
        };
        let connection = client.dial().await?;
        Transfer::get(path, 1).run(&connection).await.with_context(|| format!("download {number}"))?;
        Ok(connection)
    };
    stream::iter(0..count).map(start).buffer_unordered(50).try_collect().await
}

async fn wait_until_quiet(site: &Site<'_>) -> Result<()> {
    let start = Instant::now();
    loop {
        let before = site.counts().await?.bytes;
        sleep(2 * STEP).await;
        if site.counts().await?.bytes - before < 50_000 || start.elapsed() >= TIME_MAX {
            return Ok(());
        }
    }
}
