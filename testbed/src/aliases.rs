//! Spellings from earlier releases that the testbed still accepts. They appear in no documentation.
//!
//! Flags and JSON fields have theirs in `clap` and `serde` attributes.

const ALIASES: [(&str, &str); 10] = [
    ("story", "scenario"),
    ("way", "link"),
    ("cable", "uplink"),
    ("well", "healthy"),
    ("struck", "targeted"),
    ("spared", "others"),
    ("ways are bad", "links are degraded"),
    ("all is well", "all is healthy"),
    ("lossy-ways", "lossy-links"),
    ("editions", "versions"),
];

pub const CONVERGE_WITHIN: &str = "all nodes level within";
pub const CONTROL_PREFIX: &str = "/press/";
pub const VERSION_HEADER: &str = "x-edition";
pub const SCENARIO_EXTENSION: &str = "story";

/// Returns the current spelling of a keyword.
pub fn current(word: &str) -> &str {
    ALIASES.iter().find(|(old, _)| *old == word).map_or(word, |(_, new)| new)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::Parser;
    use serde_json::{Value, json};

    use crate::{
        chaos::history::Event,
        cli::Arguments,
        client::{Client, HttpRequest},
        faults::Fault,
        origin::{Origin, Settings},
        scenario::Scenario,
    };

    const RELEASED: &str = "story Old words
        topology three-regions
        network
        way lon nyc delay 40ms
        reads 1/s of 1 objects
        at 1s disk lon-1 well
        at 2s origin well
        at 3s cable lon transit-a cut
        lasts 5s
        expect no errors at spared while ways are bad
        expect errors only at struck+fra while all is well
        expect all nodes level within 5s";

    #[test]
    fn a_released_scenario_file_loads() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("old.story"), RELEASED).unwrap();
        let text = Scenario::load_all(dir.path()).unwrap()[0].to_string();
        for line in [
            "link lon nyc delay 40ms",
            "disk lon-1 healthy",
            "origin healthy",
            "uplink lon transit-a cut",
            "at others while links are degraded",
            "at targeted+fra while all is healthy",
            "converge within 5s",
        ] {
            assert!(text.contains(line), "{line}: {text}");
        }
        assert_eq!(Scenario::find("old", dir.path()).unwrap().title, "Old words");
        for name in ["lossy-ways", "scenarios/lossy-ways.story"] {
            assert_eq!(Scenario::find(name, "scenarios".as_ref()).unwrap().name, "lossy-links");
        }
    }

    #[test]
    fn released_flags_and_history_lines_parse() {
        for line in
            ["scenario --stories x list", "anycast --patience-ms 500", "origin --listen [::1]:1 --editions x"]
        {
            assert!(Arguments::try_parse_from(format!("testbed {line}").split(' ')).is_ok(), "{line}");
        }
        let line =
            json!({"event": "published", "at_us": 1, "done_us": 2, "scope": {"all": "strict"}, "edition": 5});
        assert!(matches!(serde_json::from_value(line), Ok(Event::Published { version: 5, .. })));
        let outcome = json!({"answered": {"status": 200, "edition": 5, "damaged": null, "cache": ""}});
        let parsed: crate::chaos::history::Outcome = serde_json::from_value(outcome.clone()).unwrap();
        assert_eq!(json!(parsed), outcome);
        assert!(matches!(serde_json::from_value(json!("way a b loss 1%")), Ok(Fault::Link { .. })));
    }

    #[tokio::test]
    async fn the_origin_keeps_its_released_paths_and_fields() {
        let origin = Origin::start(Settings { root: ".".into(), ..Settings::default() }).await.unwrap();
        let client = Client::new(Duration::from_secs(60), 1 << 20);
        let get = async |target| client.ask(&HttpRequest::get(origin.addr(), "", target)).await.unwrap();
        assert_eq!(get("/o/1/1").await.field("x-edition"), Some("1"));
        assert_eq!(get("/press/editions").await.status, 200);
        assert_eq!(get("/press/stats").await.json::<Value>().unwrap()["by_asker"]["127.0.0.1"], 1);
    }
}
