//! Six PoPs and 10,000 networks, in each layout of a GeoIP file.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Instant,
};

use serde_json::json;
use starling_tests::{Reply, long_mode, mmdb};

use super::{
    resolver::{Resolver, ZONE, in_dns},
    *,
};

type Location = (f64, f64);

/// `edge` is found by its address, `west` has written coordinates, and the others have their names.
const POPS: [(&str, Location); 6] = [
    ("lon", (51.5, -0.1)),
    ("fra2", (50.1, 8.7)),
    ("new-york", (40.7, -74.0)),
    ("syd", (-33.9, 151.2)),
    ("edge", (1.4, 103.8)),
    ("west", (-23.6, -46.6)),
];
const COUNTRIES: [(&str, Location); 13] = [
    ("GB", (53.0, -2.0)),
    ("IS", (65.0, -18.0)),
    ("DE", (51.0, 10.0)),
    ("HR", (45.0, 16.0)),
    ("KE", (0.0, 37.0)),
    ("US", (39.0, -98.0)),
    ("CU", (22.0, -79.0)),
    ("AU", (-30.0, 140.0)),
    ("FJ", (-18.0, 178.0)),
    ("JP", (36.0, 138.0)),
    ("NP", (28.0, 84.0)),
    ("BR", (-12.0, -50.0)),
    ("UY", (-33.0, -56.0)),
];
const LAYOUTS: [&str; 5] = ["maxmind-country", "dbip-country", "flat-city", "dbip-city", "maxmind-city"];

fn record(layout: &str, code: &str, (latitude, longitude): Location) -> Value {
    let names = json!({ "de": "Name", "en": "Name" });
    let country = json!({ "geoname_id": 1, "is_in_european_union": false, "iso_code": code, "names": names });
    let mut record = json!({ "continent": { "code": "EU", "names": names }, "country": country });
    if layout.ends_with("city") {
        record["city"] = json!({ "names": names });
        record["location"] = json!({ "latitude": latitude, "longitude": longitude });
        record["subdivisions"] = json!([{ "names": names }]);
    }
    if layout.starts_with("maxmind") {
        record["registered_country"] = json!({ "iso_code": "US", "names": names });
    }
    match layout {
        "flat-city" => {
            json!({ "country": code, "latitude": latitude.to_string(), "longitude": longitude.to_string() })
        }
        _ => record,
    }
}

struct Network {
    first: IpAddr,
    last: IpAddr,
    bits: u8,
    country: &'static str,
    location: Location,
}

/// Neighbours differ in size and place, so a scope that is too wide gives them wrong answers from a cache.
fn networks(layout: &str) -> Vec<Network> {
    let mut next = 0u32;
    let network = |number: usize| {
        let wider = [0, 0, 1, 2, 0, 4, 3][number % 7];
        let first = next.next_multiple_of(1 << wider);
        next = first + (1 << wider);
        let address = |unit: u32| match number {
            ..5_000 => IpAddr::from(Ipv4Addr::from((11 << 24) + (unit << 8))),
            _ => Ipv6Addr::from((0x2001_0db8 << 96) + (u128::from(unit) << 80)).into(),
        };
        let (country, mut location) = COUNTRIES[number % COUNTRIES.len()];
        if layout.ends_with("city") {
            location.0 += (number % 101) as f64 / 5.0 - 10.0;
            location.1 -= (number % 103) as f64 / 5.0;
        }
        let bits = if number < 5_000 { 24 - wider } else { 48 - wider };
        Network { first: address(first), last: address(next - 1), bits, country, location }
    };
    (0..10_000).map(network).collect()
}

fn nearest(from: Location, first_pop: usize) -> usize {
    let cosine = |pop: &usize| {
        let (one, two, apart) =
            (from.0.to_radians(), POPS[*pop].1.0.to_radians(), (from.1 - POPS[*pop].1.1).to_radians());
        one.sin() * two.sin() + one.cos() * two.cos() * apart.cos()
    };
    (first_pop..6).max_by(|a, b| cosine(a).total_cmp(&cosine(b))).expect("a PoP is left")
}

fn addresses(pop: usize) -> [IpAddr; 2] {
    [[127, 0, 1, pop as u8].into(), Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, pop as u16).into()]
}

/// Fails unless 99.9 % of the networks get the nearest PoP from `first_pop` on, with their own scope.
async fn check(
    resolver: &Resolver,
    label: &str,
    networks: &[Network],
    first_pop: usize,
) -> Result<(), String> {
    let mut wrong = Vec::new();
    for Network { last, bits, location, .. } in networks {
        let expected = (addresses(nearest(*location, first_pop))[usize::from(last.is_ipv6())], *bits);
        let answer = resolver.resolve(label, Some(*last)).await;
        wrong.extend((answer != Some(expected)).then_some((last, answer, expected)));
    }
    if wrong.len() > networks.len() / 1000 {
        return Err(format!("{label}: {} are wrong, such as {:?}", wrong.len(), wrong[0]));
    }
    println!("{label}: {} of {} are wrong", wrong.len(), networks.len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn networks_get_the_nearest_living_pop_directly_and_through_unbound() {
    let (origin, dir) = (TestOrigin::start(|_| Reply::cacheable("x")).await, tempfile::tempdir().unwrap());
    let file = dir.path().join("places.mmdb");
    std::fs::write(&file, mmdb::database([])).unwrap();
    let mut mesh = Mesh::builder().origin(origin.url()).toml("[anycast]\nqueue_ms = '10s'\n");
    for (index, (pop, _)) in POPS.into_iter().enumerate() {
        let [v4, v6] = addresses(index);
        mesh = mesh
            .pop("all", pop, 1)
            .toml(&format!("[[anycast.pops]]\npop = '{pop}'\nipv4 = ['{v4}']\nipv6 = ['{v6}']\n"));
    }
    let server = format!("[geo]\nfiles = [{file:?}]\n[dns]\nlisten = ['127.0.0.1:0']\n{ZONE}");
    let mut mesh = mesh.toml("latitude = -23.6\nlongitude = -46.6\n").toml_of("syd-1", &server).start().await;
    let node = mesh.node("syd-1");
    let (direct, (cached, _unbound)) = (Resolver::at(node.dns()).await, Resolver::unbound(node).await);
    in_dns(node, 6).await;

    for (layout, turn) in LAYOUTS.into_iter().zip(1..) {
        let (networks, marker) = (networks(layout), IpAddr::from([10, turn, 0, 0]));
        let singapore =
            [marker, [127, 0, 0, 0].into()].map(|first| (first, 16, record(layout, "SG", POPS[4].1)));
        let records =
            networks.iter().map(|one| (one.first, one.bits, record(layout, one.country, one.location)));
        std::fs::write(dir.path().join("next"), mmdb::database(records.chain(singapore))).unwrap();
        std::fs::rename(dir.path().join("next"), &file).unwrap();
        until("the new file counts", async || {
            let answer = direct.resolve(layout, Some(marker)).await;
            answer.filter(|answer| *answer == (addresses(4)[0], 16)).ok_or(format!("{answer:?}"))
        })
        .await;
        assert_eq!(
            direct.resolve(layout, None).await,
            Some((addresses(4)[0], 0)),
            "the resolver's own place"
        );
        let asked =
            if long_mode() || layout == "maxmind-city" { &networks[..] } else { &networks[4_500..5_500] };
        check(&direct, layout, asked, 0).await.unwrap();
        check(&cached, layout, asked, 0).await.unwrap();
    }
    let why = ask(node, &["dns", "why", "11.0.0.7"]).await;
    assert!(why.stdout.starts_with("11.0.0.0/24 gets all/lon, the nearest PoP"), "{why:?}");
    node.admin_get("/v1/dns/why?client=london").await.expect_status(422);
    assert_eq!(ask(mesh.node("lon-1"), &["dns", "why", "11.0.0.7"]).await.code, FAILED);

    let networks = networks("city");
    check(&cached, "www", &networks[..13], 0).await.unwrap();
    mesh.kill9("lon-1").await;
    let killed = Instant::now();
    until("London's clients have moved", async || check(&cached, "www", &networks[..13], 1).await).await;
    println!("with a TTL of 5 s, clients move after {:?}", killed.elapsed());
    in_dns(mesh.node("syd-1"), 5).await;
    check(&cached, "www", &networks, 1).await.unwrap();
}
