//! `device_classes`: the origin sees one browser for each class of device, so `Vary: User-Agent` makes three variants.
//!
//! The visitor's own `User-Agent` must not reach a stored response. An origin that classed it differently would store
//! its page for phones as the one for desktops.

use memchr::memmem;

const PHONE: &str = "Mozilla/5.0 (iPhone; CPU iPhone OS 18_0 like Mac OS X) AppleWebKit/605.1.15 (KHTML, like Gecko) \
                     Version/18.0 Mobile/15E148 Safari/604.1";
const TABLET: &str = "Mozilla/5.0 (Linux; Android 10; Tablet) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/130.0.0.0 \
                      Safari/537.36";
const DESKTOP: &str = "Mozilla/5.0 (Windows NT 10.0; Win64; x64) AppleWebKit/537.36 (KHTML, like Gecko) \
                       Chrome/130.0.0.0 Safari/537.36";

pub fn class_of(agent: &[u8]) -> &'static str {
    let has = |word: &str| memmem::find(agent, word.as_bytes()).is_some();
    if has("iPad") || has("Tablet") || (has("Android") && !has("Mobi")) {
        TABLET
    } else if has("Mobi") || has("iPhone") {
        PHONE
    } else {
        DESKTOP
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn browsers_fall_into_three_classes() {
        for (agent, class) in [
            ("Mozilla/5.0 (Linux; Android 10; K) Chrome/120.0.0.0 Mobile Safari/537.36", PHONE),
            ("Mozilla/5.0 (Android 14; Mobile; rv:130.0) Gecko/130.0 Firefox/130.0", PHONE),
            ("Mozilla/5.0 (Linux; Android 10; K) Chrome/120.0.0.0 Safari/537.36", TABLET),
            ("Mozilla/5.0 (iPad; CPU OS 12_5 like Mac OS X) Version/12.1 Mobile/15E148 Safari/604.1", TABLET),
            ("curl/8.5.0", DESKTOP),
            ("", DESKTOP),
            (PHONE, PHONE),
            (TABLET, TABLET),
            (DESKTOP, DESKTOP),
        ] {
            assert_eq!(class_of(agent.as_bytes()), class, "{agent}");
        }
    }
}
