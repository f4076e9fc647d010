//! Checks the congestion control of TCP against the configuration and the loss on the paths to peers.

use starling_api::doctor::Finding;
use starling_link::Link;
use starling_proto::members::View;

use crate::congestion::granted;

/// At this loss and 100 ms, Cubic carries a third of a megabyte a second.
const LOSS_MIN: f64 = 0.005;
/// On a shorter path any algorithm recovers quickly.
const RTT_MIN_MS: u128 = 10;

pub(super) fn of_key(wanted: Option<&str>) -> Option<Finding> {
    let (name, error) = wanted.zip(granted(wanted).err())?;
    let problem = format!("the kernel refuses the congestion control {name:?}, so TCP uses the system's");
    let remedy = format!(
        "run `modprobe tcp_{name}` on the host, add the name to the sysctl \
         `net.ipv4.tcp_allowed_congestion_control`, and restart the node"
    );
    Some(Finding::warning("congestion", problem, remedy).because(error))
}

/// An operator who has chosen an algorithm gets no advice.
pub(super) fn of_paths(wanted: Option<&str>, link: &Link, view: &View) -> Option<Finding> {
    let name = granted(None).ok().filter(|name| wanted.is_none() && !name.starts_with("bbr"))?;
    let (id, _) = view.reachable().find(|(id, _)| {
        let path = link.path(**id).unwrap_or_default();
        path.loss >= LOSS_MIN && path.rtt.is_some_and(|rtt| rtt.as_millis() >= RTT_MIN_MS)
    })?;
    let problem = format!("the path to {} loses packets, which makes TCP with {name} slow", view.name_of(id));
    Some(Finding::warning("congestion", problem, "set `node.tcp_congestion = \"bbr\"`, and restart the node"))
}
