//! The transformations of SecLang, with the results that ModSecurity 3 gives. Each is one pass over its input.

use Transformation::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transformation {
    Base64Decode,
    CmdLine,
    CompressWhitespace,
    CssDecode,
    EscapeSeqDecode,
    HtmlEntityDecode,
    JsDecode,
    Length,
    Lowercase,
    NormalizePath,
    NormalizePathWin,
    RemoveCommentsChar,
    RemoveNulls,
    RemoveWhitespace,
    ReplaceComments,
    UrlDecode,
    UrlDecodeUni,
    Utf8ToUnicode,
}

pub const ALL: [(&str, Transformation); 18] = [
    ("base64decode", Base64Decode),
    ("cmdline", CmdLine),
    ("compresswhitespace", CompressWhitespace),
    ("cssdecode", CssDecode),
    ("escapeseqdecode", EscapeSeqDecode),
    ("htmlentitydecode", HtmlEntityDecode),
    ("jsdecode", JsDecode),
    ("length", Length),
    ("lowercase", Lowercase),
    ("normalizepath", NormalizePath),
    ("normalizepathwin", NormalizePathWin),
    ("removecommentschar", RemoveCommentsChar),
    ("removenulls", RemoveNulls),
    ("removewhitespace", RemoveWhitespace),
    ("replacecomments", ReplaceComments),
    ("urldecode", UrlDecode),
    ("urldecodeuni", UrlDecodeUni),
    ("utf8tounicode", Utf8ToUnicode),
];

/// For each byte, the bits of the transformations that may change a text with it.
static AFFECTING: [u32; 256] = {
    let (mut table, mut at) = ([0; 256], 0);
    while at < 256 * ALL.len() {
        let (byte, transformation) = (at % 256, ALL[at / 256].1);
        if transformation.acts_on(byte as u8) {
            table[byte] |= transformation.bit();
        }
        at += 1;
    }
    table
};

/// The bits of the transformations that may change this text.
pub fn affecting(text: &[u8]) -> u32 {
    text.iter().fold(Length.bit(), |bits, byte| bits | AFFECTING[usize::from(*byte)])
}

impl Transformation {
    pub fn parse(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase().replace("normalise", "normalize");
        ALL.iter().find(|(known, _)| *known == name).map(|(_, transformation)| *transformation)
    }

    pub const fn bit(self) -> u32 {
        1 << self as u32
    }

    const fn acts_on(self, byte: u8) -> bool {
        match self {
            Base64Decode | Length => true,
            CmdLine => {
                matches!(byte, b'A'..=b'Z' | b'"' | b'\'' | b'\\' | b'^' | b',' | b';') || is_space(byte)
            }
            CompressWhitespace => is_space(byte),
            CssDecode | EscapeSeqDecode | JsDecode => byte == b'\\',
            HtmlEntityDecode => byte == b'&',
            Lowercase => byte.is_ascii_uppercase(),
            NormalizePath | NormalizePathWin => matches!(byte, b'/' | b'.' | b'\\'),
            RemoveCommentsChar => matches!(byte, b'*' | b'-' | b'#'),
            RemoveNulls => byte == 0,
            RemoveWhitespace => is_space(byte) || matches!(byte, 0xa0 | 0xc2),
            ReplaceComments => byte == b'*',
            UrlDecode | UrlDecodeUni => matches!(byte, b'%' | b'+'),
            Utf8ToUnicode => byte == 0 || byte >= 0xc0,
        }
    }

    pub fn apply(self, text: &[u8]) -> Vec<u8> {
        match self {
            Base64Decode => base64(text).unwrap_or_default(),
            CmdLine => command_line(text),
            CompressWhitespace => rewrite(text, |rest| {
                let spaces = rest.iter().take_while(|byte| is_space(**byte)).count();
                (spaces > 0).then_some((Some(b' '), spaces))
            }),
            CssDecode => rewrite(text, css_escape),
            EscapeSeqDecode => rewrite(text, |rest| backslash_escape(rest, false)),
            HtmlEntityDecode => rewrite(text, html_entity),
            JsDecode => rewrite(text, |rest| backslash_escape(rest, true)),
            Length => text.len().to_string().into_bytes(),
            Lowercase => text.to_ascii_lowercase(),
            NormalizePath => normalize_path(text),
            NormalizePathWin => {
                normalize_path(&rewrite(text, |rest| (rest[0] == b'\\').then_some((Some(b'/'), 1))))
            }
            RemoveCommentsChar => rewrite(text, |rest| {
                let marks = ["/*", "*/", "<!--", "-->", "--", "#"];
                marks.iter().find(|mark| rest.starts_with(mark.as_bytes())).map(|mark| (None, mark.len()))
            }),
            RemoveNulls | RemoveWhitespace => {
                text.iter().copied().filter(|byte| !self.acts_on(*byte)).collect()
            }
            ReplaceComments => rewrite(text, |rest| {
                let end = memchr::memmem::find(rest.strip_prefix(b"/*")?, b"*/");
                Some((Some(b' '), end.map_or(rest.len(), |end| end + 4)))
            }),
            UrlDecode => rewrite(text, url_escape),
            UrlDecodeUni => rewrite(text, |rest| match rest {
                [b'%', b'u' | b'U', digits @ ..] => Some((Some(narrow(hex(digits, 4)?)), 6)),
                _ => url_escape(rest),
            }),
            Utf8ToUnicode => utf8_to_unicode(text),
        }
    }
}

/// Decodes `%XX`, and leaves `+`.
pub fn percent_decode(text: &[u8]) -> Vec<u8> {
    rewrite(text, |rest| url_escape(rest).filter(|_| rest[0] == b'%'))
}

/// The number in exactly so many hexadecimal digits at the start.
pub fn hex(text: &[u8], digits: usize) -> Option<u32> {
    text.get(..digits)?
        .iter()
        .try_fold(0, |number, digit| Some(number << 4 | char::from(*digit).to_digit(16)?))
}

const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

/// What replaces the start of a text, and how many bytes it replaces.
type Replacement = Option<(Option<u8>, usize)>;

fn rewrite(mut rest: &[u8], replace: impl Fn(&[u8]) -> Replacement) -> Vec<u8> {
    let mut out = Vec::with_capacity(rest.len());
    while let Some(first) = rest.first() {
        let (byte, length) = replace(rest).unwrap_or((Some(*first), 1));
        out.extend(byte);
        rest = &rest[length..];
    }
    out
}

/// The number in the leading digits, which wraps around, and how many they are.
fn number(text: &[u8], radix: u32, digits_max: usize) -> (u32, usize) {
    let digits = text.iter().take(digits_max).map_while(|digit| char::from(*digit).to_digit(radix));
    digits.fold((0, 0), |(number, count), digit| (number.wrapping_mul(radix).wrapping_add(digit), count + 1))
}

/// A full-width form becomes its ASCII character, and any other character its low byte.
fn narrow(code: u32) -> u8 {
    code as u8 + if (0xff01..0xff5f).contains(&code) { 0x20 } else { 0 }
}

fn url_escape(rest: &[u8]) -> Replacement {
    match rest {
        [b'+', ..] => Some((Some(b' '), 1)),
        [b'%', digits @ ..] => Some((Some(hex(digits, 2)? as u8), 3)),
        _ => None,
    }
}

fn html_entity(rest: &[u8]) -> Replacement {
    let numeric = |digits, radix, before| {
        let (code, count) = number(digits, radix, usize::MAX);
        (count > 0).then_some((code as u8, before + count))
    };
    let (byte, length) = match rest {
        [b'&', b'#', b'x' | b'X', digits @ ..] => numeric(digits, 16, 3)?,
        [b'&', b'#', digits @ ..] => numeric(digits, 10, 2)?,
        [b'&', name @ ..] => {
            let name = &name[..name.iter().take_while(|byte| byte.is_ascii_alphanumeric()).count()];
            let names = [("quot", b'"'), ("amp", b'&'), ("lt", b'<'), ("gt", b'>'), ("nbsp", 0xa0)];
            (names.iter().find(|(known, _)| known.as_bytes().eq_ignore_ascii_case(name))?.1, 1 + name.len())
        }
        _ => return None,
    };
    Some((Some(byte), length + usize::from(rest.get(length) == Some(&b';'))))
}

/// An escape of JavaScript or of C.
fn backslash_escape(rest: &[u8], is_javascript: bool) -> Replacement {
    let [b'\\', kind, digits @ ..] = rest else { return None };
    let numeric = match kind {
        b'u' if is_javascript => hex(digits, 4).map(|code| (narrow(code), 6)),
        b'X' if is_javascript => None,
        b'x' | b'X' => hex(digits, 2).map(|code| (code as u8, 4)),
        b'0'..=b'7' => {
            let (code, count) = number(&rest[1..], 8, if is_javascript && *kind > b'3' { 2 } else { 3 });
            Some((code as u8, 1 + count))
        }
        _ => b"abtnvfr".iter().position(|letter| letter == kind).map(|at| (7 + at as u8, 2)),
    };
    let (byte, length) = numeric.unwrap_or((*kind, 2));
    Some((Some(byte), length))
}

fn css_escape(rest: &[u8]) -> Replacement {
    let escaped = rest.strip_prefix(b"\\")?;
    Some(match (number(escaped, 16, 6), escaped.first()) {
        (_, None) => (None, 1),
        (_, Some(b'\n')) => (None, 2),
        ((_, 0), Some(byte)) => (Some(*byte), 2),
        ((code, count), _) => (
            Some(narrow(code)),
            1 + count + usize::from(escaped.get(count).is_some_and(|byte| is_space(*byte))),
        ),
    })
}

fn command_line(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    for byte in text {
        match byte {
            b'"' | b'\'' | b'\\' | b'^' => {}
            b' ' | b',' | b';' | b'\t' | b'\r' | b'\n' | b'/' | b'(' => {
                out.pop_if(|last| *last == b' ');
                out.push(if matches!(byte, b'/' | b'(') { *byte } else { b' ' });
            }
            _ => out.push(byte.to_ascii_lowercase()),
        }
    }
    out
}

fn normalize_path(text: &[u8]) -> Vec<u8> {
    let is_absolute = text.starts_with(b"/");
    let mut segments: Vec<&[u8]> = Vec::new();
    for segment in text.split(|byte| *byte == b'/') {
        match segment {
            b"" | b"." => {}
            b".." if segments.pop_if(|last| *last != b"..").is_some() || is_absolute => {}
            _ => segments.push(segment),
        }
    }
    if text.ends_with(b"/") && !segments.is_empty() {
        segments.push(b"");
    }
    [if is_absolute { b"/".to_vec() } else { Vec::new() }, segments.join(&b'/')].concat()
}

/// Writes `%uXXXX` for each sequence, also for an overlong one. It drops NUL, and a first byte that lacks its sequel.
fn utf8_to_unicode(mut rest: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(rest.len());
    while let Some(&first) = rest.split_off_first() {
        let length = first.leading_ones() as usize;
        if !(2..=4).contains(&length) {
            out.extend((first != 0).then_some(first));
        } else if let Some(sequel) =
            rest.get(..length - 1).filter(|bytes| bytes.iter().all(|byte| byte >> 6 == 2))
        {
            let code = sequel
                .iter()
                .fold(u32::from(first & 0x7f >> length), |code, byte| code << 6 | u32::from(byte & 0x3f));
            out.extend(b"%u");
            let digits = (0..6).rev().filter(|place| *place < 4 || code >> (4 * place) > 0);
            out.extend(digits.map(|place| b"0123456789abcdef"[(code >> (4 * place) & 15) as usize]));
            rest = &rest[length - 1..];
        }
    }
    out
}

fn base64(text: &[u8]) -> Option<Vec<u8>> {
    let (mut out, mut bits, mut count) = (Vec::new(), 0_u32, 0);
    let text = text.trim_ascii_end();
    let digits = text.strip_suffix(b"==").or(text.strip_suffix(b"=")).unwrap_or(text);
    for digit in digits.iter().filter(|byte| !matches!(byte, b'\r' | b'\n')) {
        let value = match digit {
            b'A'..=b'Z' => digit - b'A',
            b'a'..=b'z' => digit - b'a' + 26,
            b'0'..=b'9' => digit - b'0' + 52,
            b'+' => 62,
            b'/' => 63,
            _ => return None,
        };
        (bits, count) = (bits << 6 | u32::from(value), count + 6);
        if count >= 8 {
            count -= 8;
            out.push((bits >> count) as u8);
        }
    }
    Some(out)
}
