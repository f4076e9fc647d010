use proptest::prelude::*;

use super::{SEPARATORS, urls};
use crate::{list, redirects};

/// The likely URLs of a text, and those of its other readings.
fn readings(text: &str) -> Result<[String; 2], String> {
    let mut likely = Vec::new();
    let mut others = Vec::new();
    urls::read(text, |row| {
        others.extend(row.other_readings().into_iter().map(str::to_owned));
        likely.extend(row.urls);
        Ok(())
    })?;
    Ok([likely.join(" + "), others.join(" + ")])
}

/// A cell as RFC 4180 writes it.
fn written(cell: &str, separator: char) -> String {
    if cell.contains([separator, '"', '\n']) {
        format!("\"{}\"", cell.replace('"', "\"\""))
    } else {
        cell.to_owned()
    }
}

proptest! {
    #[test]
    fn an_export_gives_its_urls_with_any_separator_and_in_any_column(
        rows in prop::collection::vec(("https://a\\.example/[a-c][a-c,;=?._]{0,6}[a-c]", "T(itle|[ ,;|\"\né]| #1){0,4}e"), 1..4),
        column in 0..3_usize,
        end in "\r\n|\n|\r",
    ) {
        let expected = Vec::from_iter(rows.iter().map(|(url, _)| url.as_str()));
        for separator in SEPARATORS {
            let line = |mut cells: [&str; 3]| {
                cells.swap(0, column);
                cells.map(|cell| written(cell, separator)).join(&separator.to_string()) + &end
            };
            let body: String = rows.iter().map(|(url, title)| line([url, title, "12"])).collect();
            let export = format!("\u{feff}# ---{end}Top pages{end}{end}{}{body}", line(["URL", "Title", "Clicks"]));
            prop_assert_eq!(readings(&export), Ok([expected.join(" + "), String::new()]), "{}", export);

            // Without the heading, a purge takes all readings or refuses the file.
            if let Ok(found) = readings(&body).map(|found| found.join(" + ")) {
                prop_assert!(expected.iter().all(|url| found.split(" + ").any(|one| one == *url)), "{body}: {found}");
            }
        }
    }

    #[test]
    fn no_text_makes_a_reader_panic(text in "(http://|a\\.org|URL|AS|301|é|\u{a0}|/\\*|[-/?,;|#\"\\\\{ \t\r\n]){0,16}") {
        let _ = (readings(&text), list::read(&text), redirects::is_table(&text), redirects::read(&text));
    }
}

#[test]
fn a_row_without_a_heading_may_have_several_readings() {
    for (text, likely, others) in [
        ("http://h/a.html,Home,12", "http://h/a.html", "http://h/a.html,Home + http://h/a.html,Home,12"),
        ("http://h/a.html,\nhttp://h/b", "http://h/a.html + http://h/b", "http://h/a.html,"),
        ("http://h/a.html, http://h/b.html", "http://h/a.html + http://h/b.html", ""),
        ("http://h;Home", "http://h", ""),
        ("h/4,200", "h/4", "h/4,200"),
        ("h/w_1,h_2/a.jpg", "h/w_1,h_2/a.jpg", "h/w_1"),
        ("http://h/?ids=1,2", "http://h/?ids=1,2", "http://h/?ids=1"),
        ("URL\n\"http://h/a,b\"", "http://h/a,b", ""),
        ("# https://h/0\rhttps://h/1\t0\t12\r\nhttps://h/2 # https://h/0", "https://h/1 + https://h/2", ""),
        ("https://h/3 https://h/a b", "https://h/3 + https://h/a b", "https://h/a"),
    ] {
        assert_eq!(readings(text).unwrap(), [likely, others], "{text}");
    }
}

#[test]
fn a_heading_says_which_cells_are_urls() {
    for (text, expected) in [
        ("Hostname,Page path,Source / medium\na.example,/a,google / cpc\nTotal,,", "a.example/a"),
        ("Date;Referrer;URL;Type\n1/2/2026;http://r/;http://h/a;text/html", "http://h/a"),
        ("URL,Path,Canonical\nhttp://h/a?b,/a,http://h/c", "http://h/a?b + http://h/c"),
        ("URLs;Title\nhttp://h/a, http://h/b;On node.js/express", "http://h/a + http://h/b"),
        ("Report for a.example\nTitle,URL\nCaf\u{fffd},http://h/a", "http://h/a"),
    ] {
        assert_eq!(readings(text).unwrap(), [expected, ""], "{text}");
    }
    for text in ["http://h/a\nNot a URL", "URL,Title\nhttp://h/caf\u{fffd},Title"] {
        assert!(readings(text).unwrap_err().starts_with("line 2"), "{text}");
    }
}
