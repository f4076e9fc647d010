//! Lists in lines: plain ones, tables, hosts files, and the directives of servers and firewalls.
//!
//! A line that has an address before its comment is read or refused, and never skipped. Without a heading, the same
//! holds for the countries, hosts and AS numbers after its first entry.

use std::net::IpAddr;

use super::{
    names, number_of,
    reading::{Listed, Stance},
    words::{ENDS, Span, Word},
};
use crate::table::{self, Row, mentions};

/// These begin a line whose addresses follow.
const DIRECTIVES: &str =
    "deny allow require set_real_ip_from add -a -i iptables ip6tables ipset ufw all: exitaddress -";
/// These begin a line that belongs to such a file, and may have no address.
const FRAMES: &str = "order geo map default ranges create flush commit exitnode published laststatus --- *filter :input \
    :forward :output /ip /ipv6 <requireall> </requireall> <requireany> </requireany> <requirenone> </requirenone>";
const HEADINGS: &str =
    "ip ips ipv4 ipv6 address addresses cidr network netblock prefix range domain host hostname asn country";
/// The headings of columns whose entries are no addresses.
const NAME_HEADINGS: &str = "domain host hostname asn country code";
/// So many lines of titles may come before the first entry.
const TITLES_MAX: usize = 5;

#[derive(Default)]
struct Reader<'a> {
    listed: Listed,
    /// The number and the text of the current line.
    line: (usize, &'a str),
    titles: Vec<(usize, &'a str)>,
    /// Words such as `intranet` are entries only in a list without addresses.
    plain: Vec<(usize, &'a str, String)>,
    /// Lines such as `127.0.0.1 localhost` are entries only outside a hosts file.
    local: Vec<(usize, &'a str, Span)>,
    is_hosts_file: bool,
    /// The first line with an entry of addresses.
    addresses_at: Option<usize>,
    has_heading: bool,
    /// The separator of the heading, and its columns with one of the [`NAME_HEADINGS`].
    columns: Option<(char, Vec<usize>)>,
    has_ranges: bool,
    is_negated: bool,
    /// The entries for the case that every address is followed by the length of its prefix.
    networks: Vec<String>,
}

pub(super) fn read(text: &str) -> Result<Listed, String> {
    let mut reader = Reader { columns: commented_columns(text), ..Reader::default() };
    for row in table::rows(text) {
        reader.line = (row.line, row.text.trim());
        reader.read_line().map_err(|why| format!("{} {why}", place(reader.line)))?;
    }
    reader.finish()
}

fn place((number, line): (usize, &str)) -> String {
    Row { line: number, text: line }.to_string()
}

fn is_among(word: &str, words: &str) -> bool {
    words.split(' ').any(|known| known.eq_ignore_ascii_case(word))
}

fn words_of(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_whitespace() || ",;|=\"'{}".contains(c)).filter(|word| !word.is_empty())
}

fn cells_of(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', ';', '\t', '|']).map(|cell| cell.trim_matches([' ', '"', '\'']))
}

fn columns_of(heading: Row<'_>) -> Option<(char, Vec<usize>)> {
    let separator = heading.separator()?;
    let names = heading.cells(separator);
    let has_names = |column: &usize| {
        mentions(&names[*column], NAME_HEADINGS) && !mentions(&names[*column], "id rank numeric")
    };
    Some((separator, (0..names.len()).filter(has_names).collect()))
}

/// Some feeds have their heading in a comment at the top.
fn commented_columns(text: &str) -> Option<(char, Vec<usize>)> {
    let comments = text.lines().map_while(|line| line.strip_prefix('#'));
    let is_heading = |line: &&str| mentions(line, HEADINGS) && cells_of(line).all(|name| !name.contains(' '));
    comments.filter(is_heading).find_map(|text| columns_of(Row { line: 0, text }))
}

fn without_comment(line: &str) -> &str {
    if line.starts_with([';', '#']) || line.starts_with("//") {
        return "";
    }
    let line = ["#", " //", "\t//"].iter().fold(line, |line, sign| line.split(sign).next().unwrap_or(line));
    let begins_with_address = |text: &str| words_of(text).next().and_then(Span::parse).is_some();
    match line.split_once(';') {
        Some((start, rest))
            if (start.ends_with([' ', '\t']) || rest.starts_with([' ', '\t']))
                && begins_with_address(start)
                && !words_of(rest).take(2).any(|word| Stance::of(word).is_some() || word == "0")
                && !begins_with_address(rest) =>
        {
            // The sign stays, since it ends a statement of nginx.
            &line[..=start.len()]
        }
        _ => line.trim_end(),
    }
}

impl<'a> Reader<'a> {
    fn read_line(&mut self) -> Result<(), &'static str> {
        if let Some(span) = Span::parse(self.line.1) {
            self.add([span]);
            return Ok(());
        }
        let text = without_comment(self.line.1);
        let first = words_of(text).next().unwrap_or_default();
        let is_nginx =
            is_among(first, "deny allow set_real_ip_from geo map default") && text.contains([';', '{']);
        let mut statements = text.split_inclusive(|c| is_nginx && ";{".contains(c));
        statements.try_for_each(|statement| self.read_statement(statement.trim()))
    }

    fn read_statement(&mut self, text: &str) -> Result<(), &'static str> {
        let joined = names::with_joined_systems(text).replace(" - ", "-").replace(" – ", "-");
        // PeerGuardian writes `NAME:FIRST-LAST`.
        let named = joined.rsplit_once(':').filter(|(_, range)| range.contains('-') && range.contains('.'));
        if let Some(span) = named.and_then(|(_, range)| Span::parse(range.trim())) {
            self.add([span]);
            return Ok(());
        }
        let texts: Vec<_> = words_of(&joined).collect();
        let words: Vec<_> = texts.iter().map(|text| Word::of(text)).collect();
        let Some(&first) = texts.first() else { return Ok(()) };
        let count = self.listed.entries.len();
        match words.iter().position(|word| word.span().is_some()) {
            Some(at) => {
                self.read_addresses(&joined, &texts, &words, at)?;
                if (at == 0 || words[0].name().is_some())
                    && !self.has_ranges
                    && self.addresses_at.is_some()
                    && self.columns.is_none()
                    && !self.is_local_line()
                {
                    self.doubt(names::doubt(&texts, &words, cells_of(&joined).skip(1)));
                }
            }
            None if words.contains(&Word::Mistyped) => return Err("has a mistyped address"),
            None => self.read_names(&joined, &texts, &words)?,
        }
        let stance = match texts[..] {
            [_, "not", ..] if is_among(first, "require") => Some(Stance::Denies),
            _ if is_among(first, "require") => {
                Some(if self.is_negated { Stance::Denies } else { Stance::Allows })
            }
            // This is a line of nginx's `geo` or `map`.
            [_, value] if text.ends_with(';') && value.parse::<u8>().is_ok() => {
                Some(if value == "0" { Stance::Allows } else { Stance::Denies })
            }
            _ if texts.len() == 2 || is_among(first, DIRECTIVES) => {
                texts.iter().find_map(|word| Stance::of(word))
            }
            _ => cells_of(text).find_map(Stance::of),
        };
        self.listed.take(stance.filter(|_| self.listed.entries.len() > count), || place(self.line));
        Ok(())
    }

    /// `at` is the position of the first address.
    fn read_addresses(
        &mut self,
        text: &str,
        texts: &[&str],
        words: &[Word],
        at: usize,
    ) -> Result<(), &'static str> {
        let spans: Vec<_> = words[at..].iter().map_while(Word::span).collect();
        let (before, after) = (&texts[..at], &texts[at + spans.len()..]);
        let rest = &words[at + spans.len()..];
        if at == 0 && self.read_hosts(&spans, after, rest) {
            return Ok(());
        }
        let is_directive = is_among(texts[0], DIRECTIVES);
        let has_prose = before.iter().any(|word| word.contains(char::is_alphabetic));
        let takes_only_addresses = before.last().is_some_and(|word| is_among(word, "from ip all:"))
            && is_among(texts[0], "deny allow require all:");
        if words.contains(&Word::Mistyped) || (takes_only_addresses && !after.is_empty() && after != ["any"])
        {
            return Err("has a word that is no address among its addresses");
        }
        if rest.iter().any(|word| word.span().is_some()) {
            return Err("has addresses in several places: keep one column");
        }
        if has_prose && !is_directive && !cells_of(text).any(|cell| cell == texts[at]) {
            return Err("has an address in a text of no known layout");
        }
        if matches!(words[0], Word::Host(_) | Word::System(_)) {
            return Err("has both a name and an address: keep one column");
        }
        if before.contains(&"!") || after.contains(&"nomatch") {
            return Err("makes an exception, which a list cannot hold");
        }
        let number =
            after.first().map(|word| word.trim_start_matches('/')).and_then(|word| word.parse::<u32>().ok());
        if number.is_some() && before.last().is_some_and(|word| is_among(word, "ipv4 ipv6")) {
            return Err("has a count of addresses: write it as a network");
        }
        let is_enumeration = after.is_empty() && (is_directive || (at == 0 && !self.has_heading));
        match spans[..] {
            [only] => {
                let length =
                    number.and_then(|length| u8::try_from(length).ok()).filter(|length| *length >= 8);
                let network =
                    only.single().zip(length).and_then(|(first, length)| Span::network(first, length));
                self.networks.extend(network.filter(|network| network.0 == only.0).map(Span::entry));
                self.add([only]);
            }
            [Span(a, b), Span(c, d)]
                if a == b
                    && c == d
                    && let Some(span) = self.pair(a, c, is_directive)? =>
            {
                self.add([span]);
            }
            _ if is_enumeration => self.add(spans),
            _ => return Err("has addresses in several places: keep one column"),
        }
        Ok(())
    }

    /// Takes a line of a hosts file, which sends the names to an address that leads nowhere.
    fn read_hosts(&mut self, spans: &[Span], texts: &[&str], names: &[Word]) -> bool {
        let is_sink = spans[0].single().is_some_and(|ip| ip.is_unspecified() || ip.is_loopback());
        let is_local =
            |name: &&str| ["local", "ip6-", "broadcasthost"].iter().any(|start| name.starts_with(start));
        let hosts = names.iter().filter_map(|name| match name {
            Word::Host(name) if name != "localhost.localdomain" => Some(name.clone()),
            _ => None,
        });
        let count = self.listed.entries.len();
        if is_sink && spans.len() == 1 && matches!(names.first(), Some(Word::Host(_) | Word::Plain(_))) {
            self.listed.entries.extend(hosts);
        }
        if self.listed.entries.len() > count {
            self.is_hosts_file = true;
        } else if texts.first().is_some_and(is_local) || (is_sink && spans.len() == 2 && spans[0] == spans[1])
        {
            self.local.push((self.line.0, self.line.1, spans[0]));
        } else {
            return false;
        }
        true
    }

    /// Two addresses may be a network with its mask, or the ends of a range. `None` says that they are two entries.
    fn pair(
        &mut self,
        first: IpAddr,
        second: IpAddr,
        is_directive: bool,
    ) -> Result<Option<Span>, &'static str> {
        if let IpAddr::V4(mask) = second {
            let mask = if mask.octets()[0] == 0 { !mask } else { mask };
            if let Some(length) = ipnet::ipv4_mask_to_prefix(mask).ok().filter(|length| *length >= 8) {
                return Ok(Span::network(first, length));
            }
        }
        let Some(range) = Span::between(first, second).filter(|_| !is_directive) else { return Ok(None) };
        let (low, high) = (number_of(first), number_of(second));
        self.has_ranges |= low & 0xff == 0 && high & 0xff == 0xff;
        if self.has_ranges || high - low <= 1 {
            return Ok(Some(range));
        }
        match (low ^ high) >> if first.is_ipv4() { 16 } else { 80 } {
            0 => Err("may be a range or two addresses: write FIRST-LAST, or one address a line"),
            _ => Ok(None),
        }
    }

    /// A line without an address gives all of its names if they are of one kind, or else those of one column.
    fn read_names(&mut self, text: &str, texts: &[&str], words: &[Word]) -> Result<(), &'static str> {
        if names::has_uk(texts) {
            self.doubt(Some(names::NOT_A_COUNTRY));
        }
        if let Some(entries) = self.names_in_column(text).or_else(|| names::enumeration(words)) {
            self.listed.entries.extend(entries);
            return Ok(());
        }

        let count = self.listed.entries.len();
        self.read_word(texts, words)?;
        if self.listed.entries.len() > count && self.columns.is_none() {
            self.doubt(names::doubt(texts, words, cells_of(text).skip(1)));
        } else if !self.has_heading && words.iter().filter(|word| word.name().is_some()).count() > 1 {
            // A mistake among countries must not make a title of their line.
            self.doubt(names::doubt(texts, words, cells_of(text)));
        }
        Ok(())
    }

    /// The entries in the first column whose heading announces some, and in further such columns of their kind.
    fn names_in_column(&self, text: &str) -> Option<Vec<String>> {
        let (separator, columns) = self.columns.as_ref()?;
        let cells = Row { line: self.line.0, text }.cells(*separator);
        let mut words = Vec::new();
        for (column, cell) in cells.iter().enumerate() {
            let own = Vec::from_iter(words_of(cell).map(Word::of));
            if columns.contains(&column)
                && words.is_empty()
                && let [Word::Number(number)] = &own[..]
            {
                return Some(vec![number.clone()]);
            }
            let count = words.len();
            words.extend(own);
            if !(column == 0 || columns.contains(&column)) || names::enumeration(&words).is_none() {
                words.truncate(count);
            }
        }
        names::enumeration(&words).filter(|entries| !entries.is_empty())
    }

    fn is_local_line(&self) -> bool {
        self.local.last().is_some_and(|(number, ..)| *number == self.line.0)
    }

    fn doubt(&mut self, why: Option<&str>) {
        if let Some(why) = why {
            self.listed.doubt(|| format!("{} {why}", place(self.line)));
        }
    }

    /// Reads the first word of a line, which may also be a title or a heading.
    fn read_word(&mut self, texts: &[&str], words: &[Word]) -> Result<(), &'static str> {
        let (first, is_alone, (number, line)) = (texts[0], texts.len() == 1, self.line);
        let is_start = self.listed.entries.is_empty()
            && self.local.is_empty()
            && self.plain.len() + self.titles.len() < TITLES_MAX;
        let is_name = |word: &Word| matches!(word, Word::Host(_) | Word::System(_));
        let has_name = words.iter().any(is_name);
        // A `#` in a cell must not hide the address behind it.
        let hides_address = words_of(line).any(|word| Span::parse(word).is_some());
        let is_heading = is_start
            && !has_name
            && !line.contains(['=', '<'])
            && texts.iter().any(|word| mentions(word, HEADINGS));
        let is_frame = is_among(first, FRAMES)
            || line.starts_with("fe80::1%")
            || (is_among(first, DIRECTIVES) && texts.iter().take(3).any(|word| is_among(word, "all")));
        let is_row_number = |text: &str| !is_alone && text == "2" && self.listed.entries == ["1"];
        match &words[0] {
            _ if is_frame => {
                self.is_negated = is_among(first, "<requirenone>")
                    || (self.is_negated && !is_among(first, "</requirenone>"));
                self.listed.skip(|| place((number, line)));
            }
            Word::Host(entry) | Word::System(entry) => self.listed.entries.push(entry.clone()),
            _ if hides_address && !is_alone => return Err("has an address behind a `#`"),
            Word::Number(text) if is_row_number(text) || (!is_alone && text.len() > 7) => {
                return Err("begins with a number that is no AS number: keep only the column of the entries");
            }
            Word::Number(entry) => self.listed.entries.push(entry.clone()),
            _ if is_heading && (!is_alone || is_among(first, HEADINGS) || first.contains('_')) => {
                self.has_heading = true;
                self.columns = columns_of(Row { line: number, text: line });
                self.has_ranges |= ENDS.iter().all(|end| texts.iter().any(|word| mentions(word, end)));
                self.titles.push((number, line));
            }
            Word::Country(entry) if is_alone || !first.contains(char::is_lowercase) => {
                self.listed.entries.push(entry.clone());
            }
            Word::Plain(entry) if is_alone => self.plain.push((number, line, entry.clone())),
            _ if is_start && !has_name && !line.contains(['<', '/', '^', '*']) => {
                self.titles.push((number, line));
            }
            _ => return Err("is no address, network, AS number, country or host"),
        }
        Ok(())
    }

    fn add(&mut self, spans: impl IntoIterator<Item = Span>) {
        self.addresses_at.get_or_insert(self.line.0);
        self.listed.entries.extend(spans.into_iter().map(Span::entry));
    }

    fn finish(mut self) -> Result<Listed, String> {
        if let (true, Some(number)) = (self.is_hosts_file, self.addresses_at) {
            return Err(format!("line {number} lists an address, but other lines are those of a hosts file"));
        }
        if let (true, Some(&title)) =
            (self.listed.entries.is_empty() && !self.has_heading, self.titles.first())
        {
            return Err(format!("{} is no address, network, AS number, country or host", place(title)));
        }
        if !self.networks.is_empty() && self.networks.len() == self.listed.entries.len() {
            self.listed.entries = self.networks;
        }
        self.titles.iter().for_each(|title| self.listed.skip(|| place(*title)));
        for (number, line, span) in self.local {
            match self.is_hosts_file {
                true => self.listed.skip(|| place((number, line))),
                false => self.listed.entries.push(span.entry()),
            }
        }
        for (number, line, entry) in self.plain {
            if cells_of(line).any(|cell| Span::parse(cell).is_some()) {
                return Err(format!("{} has an address behind a `#`", place((number, line))));
            }
            match self.addresses_at.is_some() && entry != "localhost" {
                true => self.listed.skip(|| place((number, line))),
                false => self.listed.entries.push(entry),
            }
        }
        Ok(self.listed)
    }
}
