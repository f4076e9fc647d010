use starling_base::handler::Scheme;

use super::*;

const NOW_S: u64 = 1_800_000_000;
const SECRET: &str = "00112233445566778899aabbccddeeff";
const TOKENS: &str = include_str!("tokens.txt");

fn signatures(format: Format, keys: &[(&str, &str)]) -> Signatures {
    let key = |(id, text): &(&str, &str)| SigningKey {
        id: (*id).to_owned(),
        key: format.decode_key(text).unwrap(),
        key_file: None,
    };
    Signatures { format, parameter: None, keys: keys.iter().map(key).collect() }
}

/// Returns what is left of the target and the cookies.
fn take(signatures: &Signatures, url: &str, cookies: &str, now_s: u64) -> Result<(String, bool), Invalid> {
    let (host, target) = url.split_at(url.find('/').unwrap());
    let (fields, peer) = ([("cookie", cookies)].into_iter().collect(), ([192, 0, 2, 1], 9).into());
    let mut request = Request::get(Scheme::Https, host.to_owned(), target.to_owned(), fields, peer);
    signatures
        .take(&mut request, now_s)
        .map(|()| (request.target.clone(), facts::cookies(&request.fields).count() > 0))
}

#[test]
fn the_tokens_of_the_vendors_libraries_are_valid_within_their_limits() {
    let (lines, public_key) = TOKENS.split_at(TOKENS.find("-----BEGIN").unwrap());
    let lines: Vec<_> = lines.lines().filter(|line| !line.starts_with('#')).collect();
    assert_eq!(lines.len(), 7);
    for line in lines {
        let mut parts = line.splitn(3, ' ');
        let signatures = match parts.next() {
            Some("akamai") => signatures(Format::Akamai, &[("old", "ab"), ("new", SECRET)]),
            _ => signatures(Format::CloudFront, &[("K1", public_key)]),
        };
        let (url, cookies) =
            (format!("example.org{}", parts.next().unwrap()), parts.next().unwrap_or_default());
        assert_eq!(
            take(&signatures, &url, cookies, NOW_S),
            Ok(("/video/a.mp4?q=1".to_owned(), false)),
            "{line}"
        );
        assert_eq!(take(&signatures, &url, cookies, 2_000_000_000), Err(Invalid::Expired), "{line}");
        for other in ["/other/", "/video/../other/", "/video/..%2fother/", "/other/video/"] {
            assert!(
                take(&signatures, &url.replace("/video/", other), cookies, NOW_S).is_err(),
                "{other}: {line}"
            );
        }
        let later =
            |text: &str| text.replace("=2000000000", "=2000000001").replace("Policy=eyJ", "Policy=eyK");
        assert_eq!(take(&signatures, &later(&url), &later(cookies), NOW_S), Err(Invalid::Wrong), "{line}");
    }
}

#[test]
fn a_signature_covers_its_url_or_prefix_and_outlives_a_new_key() {
    for format in [Format::Starling, Format::Akamai] {
        let (old, both) =
            (signatures(format, &[("a", SECRET)]), signatures(format, &[("b", &SECRET[2..]), ("a", SECRET)]));
        let sign = |prefix| {
            old.sign(&Grant { authority: "a.example", target: "/v/1?q=1", prefix, expires_s: NOW_S + 1 })
                .unwrap()
        };
        let (exact, scoped) = (sign(None), sign(Some("/v/")));
        assert!(take(&both, &format!("a.example/v/1?q=1&{exact}"), "", NOW_S).is_ok());
        assert!(take(&both, "a.example/v/2/a%20b?r=2", &scoped, NOW_S).is_ok());
        assert_eq!(take(&both, &format!("a.example/v/1?q=2&{exact}"), "", NOW_S), Err(Invalid::Wrong));
        assert_eq!(take(&both, "a.example/v/%2e%2e/w", &scoped, NOW_S), Err(Invalid::Scope));
        assert_eq!(take(&both, "a.example/v/1", &scoped, NOW_S + 1), Err(Invalid::Expired));
        assert_eq!(take(&both, "a.example/v/1", "", NOW_S), Err(Invalid::Missing));
        assert_eq!(
            take(&signatures(format, &[("a", &SECRET[2..])]), "a.example/v/1", &scoped, NOW_S),
            Err(Invalid::Wrong)
        );
        assert_eq!(
            take(&both, "b.example/v/1", &scoped, NOW_S).is_ok(),
            format == Format::Akamai,
            "only ours names the host"
        );
    }
}

#[test]
fn the_token_of_the_manuals_script_is_valid() {
    let url = "a.example/v/1?q=1&starling_token=a.2000000000..rBCri1eySXtHgOCFAfVdEP6ZUeGdOtaa9X0d5xBm0uc";
    let taken = take(&signatures(Format::Starling, &[("a", SECRET)]), url, "", NOW_S);
    assert_eq!(taken, Ok(("/v/1?q=1".to_owned(), false)));
}
