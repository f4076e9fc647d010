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
        salt: None,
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

/// The tokens are those of Akamai's generator for Python. The last has an ACL as its older versions escape it.
#[test]
fn akamais_other_hashes_its_salt_and_its_escapes_are_understood() {
    for (salt, token) in [
        (None, "exp=2000000000~acl=/v/*~hmac=8f0a6b6bba4b0640a2b79c928c474ba0"),
        (None, "exp=2000000000~acl=/v/*~hmac=8b2271b814ce74cabc8698ae6e2d88403ab268f0"),
        (
            Some("pepper"),
            "exp=2000000000~acl=/v/*~hmac=5ffa80510bb901ba4542eecf903cafc1e05fe51f63714d1b9866e41e0d82d796",
        ),
        (
            None,
            "exp=2000000000~acl=/v/~ann/*~id=s~hmac=e938d5adb973cff6bd46ea464d8d20f633792dde5997df92facd6558b4eb923e",
        ),
        (
            None,
            "exp=2000000000~acl=%2fa%2f%2a%21%2fv%2f%2a~hmac=e9b899f60599cd2798f3e9e27866fb0b35c1f2b046f56fa0ab34ce247df2e9f2",
        ),
    ] {
        let mut signatures = signatures(Format::Akamai, &[("a", SECRET)]);
        signatures.keys[0].salt = salt.map(str::to_owned);
        let check = |path: &str, token: &str| {
            take(&signatures, &format!("a.example{path}?__token__={token}"), "", NOW_S).map(drop)
        };
        assert_eq!(check("/v/~ann/1", token), Ok(()), "{token}");
        assert_eq!(check("/w/~ann/1", token), Err(Invalid::Scope), "{token}");
        assert_eq!(check("/v/~ann/1", &token.replace("exp=2", "exp=3")), Err(Invalid::Wrong), "{token}");
        assert_eq!(check("/v/~ann/1", &token[..token.len() - 2]), Err(Invalid::Wrong), "{token}");
    }
}

fn is_within(pattern: &str, target: &str) -> bool {
    let peer = ([192, 0, 2, 1], 9).into();
    let request = Request::get(Scheme::Https, "a.example".into(), target.into(), Default::default(), peer);
    Signed { request: &request, target, now_s: NOW_S }.is_within(pattern)
}

#[test]
fn what_the_signer_wrote_matches_itself_and_a_wildcard_leads_nowhere_else() {
    for mark in
        ["%23", "%3F", "%2520", "%25", "%2F", "%2f", "%5C", ";", "%3B", "//", "%20", "+", "~", "%C3%A9"]
    {
        let name = format!("/v/a{mark}b");
        for (pattern, target) in [
            (format!("{name}.zip"), format!("{name}.zip")),
            (format!("{name}*"), format!("{name}.zip")),
            (format!("{name}/*"), format!("{name}/c{mark}d.zip")),
            (format!("/*/a{mark}b.???"), format!("{name}.zip")),
        ] {
            assert!(is_within(&pattern, &target), "{pattern} {target}");
        }
        for up in ["..", "%2e%2e", ".%2E", "%252e%252e", "..;x", "x%2F..%2F..", "..%5Cx", "..%23", "../a"] {
            assert!(!is_within(&format!("{name}/*"), &format!("{name}/{up}/secret")), "{name} {up}");
        }
    }
    for (pattern, target) in [
        ("/v/*.zip", "/v/secret%23.zip"),
        ("/v/*.zip", "/v/secret;.zip"),
        ("/v%23/*.zip", "/v%23/secret%3F.zip"),
        ("/v/*/free/*", "/v//free/a"),
        ("/v/%25*", "/v/%252e./secret"),
        ("/v/.*", "/v/../secret"),
    ] {
        assert!(!is_within(pattern, target), "{pattern} {target}");
    }
}
