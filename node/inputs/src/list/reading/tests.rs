use proptest::prelude::*;

use super::*;
use crate::list::entry;

/// A layout: its head, its line with `@` for an entry, and its foot.
const LAYOUTS: [(&str, &str, &str); 26] = [
    ("", "@\n", ""),
    ("\u{feff}# a list\r\n", "@ # was 10.0.0.9\r\n", ""),
    ("; Spamhaus\n", "@ ; SBL1 near 10.0.0.9\n", ""),
    ("// a list\n", "@ a bad scraper\r", ""),
    ("", "deny @;\n", "allow all;\n"),
    ("", "deny @; ", ""),
    ("", "allow @; # the office\n", "deny all;\n"),
    ("", "set_real_ip_from @;\n", ""),
    ("geo $blocked {\n  default 0;\n", "  @ 1;\n", "}\n"),
    ("Order allow,deny\nAllow from all\n", "Deny from @\n", ""),
    ("<RequireAll>\nRequire all granted\nRequire not ip", " @", "\n</RequireAll>\n"),
    ("", "Bad scraper,@\n", ""),
    ("Blocked clients\n\nID,IP address,Reason\n", "7,\"@\",\"Chrome/120.0.0.0, again\"\n", ""),
    ("name;ip\n", "Bad scraper;@;\n", ""),
    ("added;ip;until\n", "02.01.2026;@;2026.12.31\n", ""),
    ("ip\n", "@\t3\n", ""),
    ("", "    12 @\n", ""),
    ("*filter\n:INPUT ACCEPT [0:0]\n", "-A INPUT -s @ -j DROP\n", "COMMIT\n"),
    ("create bad hash:net family inet\n", "add bad @\n", ""),
    ("/ip firewall address-list\n", "add list=bad address=@\n", ""),
    ("", "ufw deny from @ to any\n", ""),
    ("---\nblocked:\n", "  - '@'\n", ""),
    ("", "ALL: @\n", ""),
    ("", "{\"cidr\":\"@\",\"asn\":64500}\n", "{\"type\":\"metadata\",\"records\":2}\n"),
    ("{\"version\":\"1.2.3.4\",\"your_ip\":\"10.0.0.9\",\"prefixes\":[", "{\"ipv4Prefix\":\"@\"},", "{}]}"),
    (
        "{\"success\":true,\"errors\":[],\"result\":[",
        "{\"mode\":\"block\",\"configuration\":{\"value\":\"@\"}},",
        "{}]}",
    ),
];

fn entries(text: &str) -> String {
    read(text).unwrap_or_else(|why| panic!("{text}: {why}")).entries.join(" ")
}

fn any_entry() -> impl Strategy<Value = String> {
    let v4 = (1..224_u8, any::<[u8; 3]>(), 16..=40_u8)
        .prop_map(|(a, [b, c, d], length)| format!("{a}.{b}.{c}.{d}/{}", length.min(32)));
    let v6 = (any::<u16>(), any::<bool>())
        .prop_map(|(a, is_one)| format!("2001:db8:{a:x}::{}", if is_one { "1" } else { "/48" }));
    prop_oneof![v4, v6].prop_map(|text| entry(&text).unwrap())
}

proptest! {
    /// The first word of a line was once taken for its entry, so `deny 192.0.2.7;` listed the host `deny`.
    #[test]
    fn every_layout_gives_the_entries_that_were_written(written in prop::collection::vec(any_entry(), 1..5)) {
        for (head, line, foot) in LAYOUTS {
            let lines: String = written.iter().map(|entry| line.replace('@', entry)).collect();
            let text = [head, &lines, foot].concat();
            prop_assert_eq!(entries(&text), written.join(" "), "{}", text);
        }
    }

    #[test]
    fn whatever_is_read_is_an_entry(text in "(deny|0\\.0\\.0\\.0|192\\.0\\.2\\.[0-9]|::1|a\\.org|AS7|é|24|[-–,;:/#\"{\\[ \n]){0,12}") {
        for found in read(&text).map(|listed| listed.entries).unwrap_or_default() {
            prop_assert_eq!(entry(&found), Ok(found));
        }
    }
}

#[test]
fn ranges_masks_and_names_are_read() {
    for (text, expected) in [
        (
            "192.0.2.7/24\n2001:DB8::1\nAS64500,name\n\"*.Example.org\"\nDE Germany\n64501",
            "192.0.2.0/24 2001:db8::1 64500 *.example.org de 64501",
        ),
        ("intranet\nexample.org. a note", "example.org intranet"),
        (
            "192.0.2.7, 198.51.100.9\n192.0.2.1 192.0.2.9 192.0.2.20",
            "192.0.2.7 198.51.100.9 192.0.2.1 192.0.2.9 192.0.2.20",
        ),
        ("[2001:db8::1]:80\n192.0.2.7:8080\n127.0.0.1 localhost", "2001:db8::1 192.0.2.7 127.0.0.1"),
        (
            "192.0.2.5-192.0.2.9\n192.0.2.0 - 192.0.2.127\nBad Inc:10.0.0.0-10.0.1.255",
            "192.0.2.5..192.0.2.9 192.0.2.0/25 10.0.0.0/23",
        ),
        (
            "192.0.2.0 255.255.255.0\nDeny from 10.1.0.0/255.255.0.0\ndeny ip 10.2.0.0 0.0.0.255 any",
            "192.0.2.0/24 10.1.0.0/16 10.2.0.0/24",
        ),
        ("Start\tEnd\tNetblock\tCountry\n192.000.002.000\t192.000.002.255\t24\tNL", "192.0.2.0/24"),
        ("ip_from,ip_to\n192.0.2.5,192.0.2.9", "192.0.2.5..192.0.2.9"),
        ("192.0.2.0,24\n10.0.0.0,8", "192.0.2.0/24 10.0.0.0/8"),
        ("192.0.2.0\t24\n192.0.2.7\t9", "192.0.2.0 192.0.2.7"),
        (
            "127.0.0.1 localhost\n::1 ip6-localhost\n0.0.0.0 0.0.0.0\n0.0.0.0 a.example b.example",
            "a.example b.example",
        ),
        (
            "ExitNode 0011BD\nPublished 2026-03-03 10:00:00\nExitAddress 192.0.2.7 2026-03-03 10:00:00",
            "192.0.2.7",
        ),
        ("ASN,Entity\n64500,\"Example.com, Inc\"", "64500"),
        (
            "{\"asn\":64500,\"domain\":\"a.example\",\"cc\":\"US\"}\n{\"type\":\"metadata\",\"records\":1}",
            "64500",
        ),
        (
            r#"[{"startIp":"192.0.2.5","endIp":"192.0.2.9"},{"ip":"10.0.0.0","prefix":8}]"#,
            "192.0.2.5..192.0.2.9 10.0.0.0/8",
        ),
        (r#"{"192.0.2.7":{"reporter":"10.0.0.9"}}"#, "192.0.2.7"),
        (r#"["a.example","DE"]"#, "a.example de"),
        ("# nobody yet\n", ""),
        (r#"{"prefixes":[]}"#, ""),
    ] {
        assert_eq!(entries(text), expected, "{text}");
    }
}

#[test]
fn what_has_no_certain_meaning_is_refused_with_its_place() {
    let wrong_lines = [
        "192.0.2",
        "10.0.0.0/33",
        "192.0.2.256",
        "192.0.2.*",
        "192.0.2.O",
        "010.0.0.1",
        "192.0.2.9-192.0.2.5",
        "<html>",
        "Not Found",
        "Too many requests from 192.0.2.7",
        "192.0.2.5,192.0.2.9",
        "192.0.2.7,scan,198.51.100.9",
        "a.example,192.0.2.7",
        "Bad scraper,a.example",
        "Scraper #3,192.0.2.7",
        "Deny from 192.0.2.7 10.1",
        "Deny from a.example",
        "-A INPUT ! -s 192.0.2.7 -j DROP",
        "!192.0.2.7",
        "apnic|CN|ipv4|192.0.2.0|256|20110414",
        "||a.example^",
        "address=/a.example/0.0.0.0",
        "http://192.0.2.7/x",
        ".a.example",
        "16777216,16777471,US",
    ];
    for line in wrong_lines {
        for text in [format!("# a list\n{line}"), format!("203.0.113.1\n{line}\n203.0.113.2")] {
            let read = read(&text);
            assert!(read.as_ref().is_err_and(|why| why.starts_with("line 2")), "{text}: {read:?}");
        }
    }
    for (text, why) in [
        ("allow 192.0.2.7;\ndeny 192.0.2.0/24;", "make two lists"),
        ("192.0.2.0/24 1;\n192.0.2.7 0; # ours", "make two lists"),
        ("192.0.2.0/24,block\n192.0.2.7,allow", "make two lists"),
        ("Require ip 10.0.0.0/8\n<RequireNone>\nRequire ip 10.0.0.9\n</RequireNone>", "make two lists"),
        (r#"{"allow":["192.0.2.7"],"deny":["192.0.2.0/24"]}"#, "make two lists"),
        ("src_ip,dst_ip\n192.0.2.7,198.51.100.9", "keep one column"),
        ("1,a.example\n2,b.example", "no AS number"),
        ("0.0.0.0 a.example\n192.0.2.7 office", "hosts file"),
        (r#"{"notice":"moved"}"#, "no entry"),
        (r#"{"error":"too many requests","ip":"192.0.2.7"}"#, "reports an error"),
        (r#"[{"src":"192.0.2.7","dst":"198.51.100.9"}]"#, "both"),
        (r#"["192.0.2.7","192.0.2.256"]"#, "mistyped"),
        (r#"["192.0.2.7","#, "not JSON"),
    ] {
        let read = read(text);
        assert!(read.as_ref().is_err_and(|found| found.contains(why)), "{text}: {read:?}");
    }
}

#[test]
fn skipped_lines_are_counted_and_a_notice_is_told_from_a_list() {
    let note = read("Order allow,deny\nAllow from all\n# ours\nDeny from 192.0.2.7").unwrap().note().unwrap();
    assert!(note.starts_with("line 1 (\"Order allow,deny\") and 1 more are skipped"), "{note}");
    for (text, is_notice) in
        [("", true), ("OK", true), ("404 Not Found", true), ("[]", true), ("DE", false), ("::1", false)]
    {
        assert_eq!(read(text).unwrap().could_be_a_notice(), is_notice, "{text}");
    }
}

#[test]
fn several_names_on_a_line_are_all_read_or_refused() {
    let names = ["DE", "fr", "a.example", "*.b.example", "AS64500", "AS 64501", "192.0.2.7"];
    for separator in [" ", ",", ", ", ";", "\t", " | "] {
        for (first, second) in names.iter().flat_map(|first| names.map(|second| (*first, second))) {
            let text = [first, second].join(separator);
            let Ok(listed) = read(&text) else { continue };
            for name in [first, second] {
                assert!(
                    listed.entries.contains(&entry(&name.replace(' ', "")).unwrap()),
                    "{text}: {listed:?}"
                );
            }
        }
        assert_eq!(entries(&["DE", "FR", "GB"].join(separator)), "de fr gb");
    }
}

#[test]
fn remarks_and_columns_are_told_from_names() {
    for (text, expected) in [
        ("AS 64500\nASN 64501 Example AG\nAS3356 Level 3\nAS", "64500 64501 3356 as"),
        ("DE it is no error\na.example # or b.example", "de a.example"),
        ("Name;Country code\n\"Korea;\nSouth\";KR\nBoth;DE, FR", "kr de fr"),
        ("sep=,\nrank,domain,country\n1,a.example,US\n2,b.example,DE\n,,", "a.example b.example"),
        ("ASN,Country\n64500,US", "64500"),
        ("# ip,country\n192.0.2.7,US", "192.0.2.7"),
        ("// ours\n[\"192.0.2.7\" /* , \"192.0.2.8\" */]", "192.0.2.7"),
    ] {
        assert_eq!(entries(text), expected, "{text}");
    }
    for (text, why) in [
        ("UK", "write GB"),
        ("DE, UK", "write GB"),
        ("[\"DE\", \"UK\"]", "write GB"),
        ("DE and FR", "could be entries"),
        ("ZZ, DE, FR\nGB", "could be entries"),
        ("64500, 64501", "could be entries"),
        ("AS64500,US,Example", "could be entries"),
    ] {
        assert!(read(text).is_err_and(|found| found.contains(why)), "{text}: {:?}", read(text));
        assert!(read_despite_doubts(text).unwrap().note().unwrap().contains(why), "{text}");
    }
}
