//! Shares a node's places for followers of the log, so that the viewers of one service cannot take them all.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use super::follow::FOLLOWERS_MAX;

/// Whose share a follower takes its place from.
#[derive(PartialEq, Eq)]
pub enum Viewer {
    /// An administrator may take any free place.
    Administrator,
    OfAllServices,
    Of(BTreeSet<String>),
}

/// The followers whose streams this node serves.
#[derive(Default)]
pub struct FollowerPlaces(Mutex<Vec<Weak<Viewer>>>);

impl FollowerPlaces {
    /// Takes a place until the result is dropped. The error says whose share is used.
    pub fn take(&self, viewer: Viewer) -> Result<Arc<Viewer>, String> {
        let mut places = self.0.lock();
        places.retain(|place| place.strong_count() > 0);
        let taken: Vec<_> = places.iter().filter_map(Weak::upgrade).collect();
        let free = FOLLOWERS_MAX.saturating_sub(taken.len());
        match &viewer {
            Viewer::Administrator => {}
            Viewer::OfAllServices => {
                let held = taken.iter().filter(|other| ***other == viewer).count();
                check_share("all services", held, free)?;
            }
            Viewer::Of(services) => {
                for service in services {
                    let held = taken.iter().filter(|other| other.is_of(service)).count();
                    check_share(&format!("the service {service}"), held, free)?;
                }
            }
        }
        let place = Arc::new(viewer);
        places.push(Arc::downgrade(&place));
        Ok(place)
    }
}

impl Viewer {
    fn is_of(&self, service: &str) -> bool {
        matches!(self, Self::Of(services) if services.contains(service))
    }
}

/// Allows one more place while `held` is below half of those that the others leave. The last place is thus never given.
pub(super) fn check_share(subject: &str, held: usize, free: usize) -> Result<(), String> {
    if held < held.midpoint(free) {
        return Ok(());
    }
    Err(format!("the viewers of {subject} have {held} live logs open, which is their share at present"))
}
