//! Runs a sample of the scenarios, or all with `STARLING_LONG=1`.

use super::*;

#[tokio::test]
async fn the_scenarios_hold() {
    let bed = Testbed::new(11_500);
    let port = bed.first_port.to_string();
    let seed = sample().to_string();
    let out = bed.home.path().join("out").display().to_string();
    let set: &[&str] = if long_mode() { &["--all"] } else { &["--default", "--sample", "3"] };
    let how = ["--seed", &seed, "--first-port", &port, "--out", &out];
    let told = bed.done(&[&["scenario", "run"], set, &how].concat()).await;
    println!("{told}");
    assert_eq!(bed.processes(), Vec::<String>::new());
}
