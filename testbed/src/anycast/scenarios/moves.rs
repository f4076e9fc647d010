//! Connections move although no node or PoP has done anything: a provider changes its preference, or a client its address.

use std::{net::IpAddr, time::Duration};

use anyhow::{Context, Result};
use tokio::time::{Instant, sleep};

use super::{AGREED, Options, Place, hold, places};
use crate::{
    anycast::{
        Fixture, Report,
        held::{Held, Plan, Renew, Tally},
    },
    net::{self, anycast::Provider},
};

/// The rate of the link to the clients while a download's rate is measured.
const LINK_MBIT: u32 = 100;
const MEASURED: Duration = Duration::from_secs(5);
/// A moved download keeps at least this share of its rate.
const RATE_KEPT_MIN: f64 = 0.8;
/// IPv6 needs at least 1,280.
const SMALL_MTU: u16 = 1_300;

pub async fn preferred(fixture: &Fixture, options: &Options, report: &mut Report) -> Result<()> {
    for place in &places(fixture) {
        let elsewhere = place.others(fixture);
        let (mut away, mut back) = (Vec::new(), Vec::new());
        let (mut held_away, mut held_back) = (Tally::default(), Tally::default());
        for _ in 0..options.rounds {
            let mut held = hold(fixture, options, &[place.number]).await?;
            let leave = prefer_second(fixture, place, &mut held);
            away.push(fixture.watch(&place.nodes, Some(place.number), AGREED, leave).await?);
            held_away.add(held.tally().await?);

            held.renew(Renew::Half).await?;
            let come_back = prefer_first(fixture, place, &mut held);
            back.push(fixture.watch(&elsewhere, Some(place.number), AGREED, come_back).await?);
            held_back.add(held.tally().await?);
            fixture.wait_healthy().await?;
        }
        report.harmless(&format!("{} leaves {}", place.provider, place.pop), &away, &held_away);
        report.harmless(&format!("{} returns to {}", place.provider, place.pop), &back, &held_back);
    }
    Ok(())
}

/// Measures the rate of moved downloads, and lowers the MTU of their path.
pub async fn downloads(fixture: &Fixture, report: &mut Report) -> Result<()> {
    // Beside the origin, a download's body does not depend on the WAN emulator.
    let origin = fixture.cluster().state().topology.origin.pop;
    let place = places(fixture).into_iter().min_by_key(|place| Some(&place.pop) != origin.as_ref());
    let place = &place.context("a provider")?;
    let provider = provider_of(fixture, place);
    for vip in fixture.anycast().vip_of_each_family() {
        // The download exceeds the PoP's capacity, and must not move before its time.
        reload(fixture, &toml::toml! { anycast.load.high_percent = 1_000 }).await?;
        provider.limit_rate(Some(LINK_MBIT))?;
        let measured = rate(fixture, place, vip, report).await;
        provider.limit_rate(None)?;
        restore(fixture, provider).await?;
        measured?;

        let checked = small_mtu(fixture, place, vip, report).await;
        provider.limit_mtu(None)?;
        for node in fixture.names() {
            net::forget_mtus(&fixture.namespace(node)?, vip)?;
        }
        restore(fixture, provider).await?;
        checked?;
    }
    reload(fixture, &toml::Table::new()).await
}

async fn rate(fixture: &Fixture, place: &Place, vip: IpAddr, report: &mut Report) -> Result<()> {
    let mut held = Held::open(fixture, vec![Plan::unpaced_download(place.number.into(), vip)]).await?;
    let before = mbit_per_s(&held).await;
    prefer_second(fixture, place, &mut held).await?;
    let after = mbit_per_s(&held).await;

    let what = format!("a download from {vip} on a link of {LINK_MBIT} Mbit/s");
    let kept = after / before;
    report
        .lines
        .push(format!("{what}: {before:.1} Mbit/s before it moved and {after:.1} after, which is {kept:.2}"));
    report.unbroken(&what, &held.tally().await?);
    if kept < RATE_KEPT_MIN {
        report.too_slow(format!("{what} kept {kept:.2} of its rate, and must keep {RATE_KEPT_MIN}"));
    }
    Ok(())
}

async fn mbit_per_s(held: &Held<'_>) -> f64 {
    let began = Instant::now();
    let before = held.bytes();
    sleep(MEASURED).await;
    (held.bytes() - before) as f64 * 8e-6 / began.elapsed().as_secs_f64()
}

/// The provider's router sends its ICMP error to the PoP that it prefers now. Without that error, the download stalls.
async fn small_mtu(fixture: &Fixture, place: &Place, vip: IpAddr, report: &mut Report) -> Result<()> {
    let provider = provider_of(fixture, place);
    let mut held =
        Held::open(fixture, vec![Plan::download_in_full_packets(place.number.into(), vip)]).await?;
    prefer_second(fixture, place, &mut held).await?;
    provider.limit_mtu(Some(SMALL_MTU))?;

    let what = format!("a moved download from {vip} meets an MTU of {SMALL_MTU}");
    report.unbroken(&what, &held.tally().await?);
    for node in held.nodes() {
        if net::learnt_mtu(&fixture.namespace(node)?, vip, provider.client_of(vip))? != Some(SMALL_MTU) {
            report.problems.push(format!("{what}: {node} has not learnt it"));
        }
    }
    Ok(())
}

/// HTTP/3 clients change to the next provider, as a phone leaves a wireless network, and come back with another port.
pub async fn migrated(fixture: &Fixture, options: &Options, report: &mut Report) -> Result<()> {
    let providers = &fixture.anycast().providers;
    for (home, provider) in providers.iter().enumerate() {
        let mut plans = Plan::of_each_kind(options.held, &fixture.anycast().vips(), &[home]);
        plans.retain(Plan::is_http3);
        let mut held = Held::open(fixture, plans).await?;
        for next in [(home + 1) % providers.len(), home] {
            held.migrate(next).await?;
            let what = format!("clients of {} migrate to {}", provider.name, providers[next].name);
            report.unbroken(&what, &held.tally().await?);
        }
    }
    Ok(())
}

fn provider_of<'a>(fixture: &'a Fixture, place: &Place) -> &'a Provider {
    &fixture.anycast().providers[usize::from(place.number)]
}

/// Lets the provider prefer its second PoP, and waits until the connections have moved.
async fn prefer_second(fixture: &Fixture, place: &Place, held: &mut Held<'_>) -> Result<()> {
    let provider = provider_of(fixture, place);
    let second = provider.prefers.get(1).context("this scenario needs two PoPs")?;
    fixture.net().prefer(provider, Some(second))?;
    held.until_routed_away(&place.nodes).await
}

async fn prefer_first(fixture: &Fixture, place: &Place, held: &mut Held<'_>) -> Result<()> {
    fixture.net().prefer(provider_of(fixture, place), None)?;
    held.until_routed_away(&place.others(fixture)).await
}

async fn restore(fixture: &Fixture, provider: &Provider) -> Result<()> {
    fixture.net().prefer(provider, None)?;
    fixture.wait_healthy().await
}

async fn reload(fixture: &Fixture, changes: &toml::Table) -> Result<()> {
    for node in fixture.names() {
        fixture.cluster().configure(node, changes)?;
        fixture.starling(node, &["reload"]).await?;
    }
    Ok(())
}
