//! Throttles repeated log messages, so that an absent peer cannot fill the disk.

use std::collections::HashMap;

use starling_proto::UnixMs;

/// The interval between repeats of a message.
const AGAIN_MS: u64 = 30_000;

/// Beyond this many entries the table is cleared, and some messages repeat early.
const THINGS_MAX: usize = 1_024;

/// Recently logged messages.
#[derive(Default)]
pub(super) struct LogThrottle(HashMap<(&'static str, String), (String, UnixMs)>);

impl LogThrottle {
    /// Whether `text` about `whom` is new, has changed, or is due to repeat.
    pub fn should_log(&mut self, about: &'static str, whom: &str, text: &str, now: UnixMs) -> bool {
        if self.0.len() >= THINGS_MAX {
            self.0.clear();
        }
        let key = (about, whom.to_owned());
        let is_old =
            |(throttle, at): &(String, UnixMs)| throttle == text && now.saturating_sub(*at) < AGAIN_MS;
        if self.0.get(&key).is_some_and(is_old) {
            return false;
        }
        self.0.insert(key, (text.to_owned(), now));
        true
    }

    /// Clears the entry, so that the next message is logged.
    pub fn over(&mut self, about: &'static str, whom: &str) -> bool {
        self.0.remove(&(about, whom.to_owned())).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_message_is_logged_twice_a_minute_and_a_new_one_at_once() {
        let mut throttle = LogThrottle::default();
        assert!(throttle.should_log("greet", "a:1", "refused", 0));
        assert!(!throttle.should_log("greet", "a:1", "refused", 29_999));
        assert!(throttle.should_log("greet", "a:2", "refused", 1));
        assert!(throttle.should_log("greet", "a:1", "no route", 2));
        assert!(throttle.should_log("greet", "a:1", "no route", 30_002));
        assert!(throttle.over("greet", "a:1"));
        assert!(throttle.should_log("greet", "a:1", "no route", 30_003));
    }
}
