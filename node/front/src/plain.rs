//! Recognises a plain GET, whose response depends only on host, target and `Accept-Encoding`.
//!
//! This accepts a subset of what the HTTP/1.1 and HTTP/2 parsers accept, with the same meaning, and leaves the rest to
//! them.

use http::Version;
use starling_base::{access_log, handler::PlainGet};
use starling_proto::cache::fields::trim;

use super::client::Client;

/// The fields of a plain request that the edge uses.
#[derive(Default)]
pub(crate) struct Fields<'a> {
    pub host: Option<&'a [u8]>,
    pub accept_encoding: Option<&'a [u8]>,
    pub logged: access_log::Headers<'a>,
    connection: Option<&'a [u8]>,
}

impl<'a> Fields<'a> {
    /// Reads the regular fields of an HTTP/2 or HTTP/3 request, if they are plain.
    pub(crate) fn of(headers: impl Iterator<Item = (&'a [u8], &'a [u8])>, count_max: usize) -> Option<Self> {
        let mut fields = Self::default();
        for (nth, (name, value)) in headers.enumerate() {
            if nth == count_max || trim(value).len() != value.len() || name.iter().any(u8::is_ascii_uppercase)
            {
                return None;
            }
            fields.take(name, value)?;
        }
        (fields.host.is_none() && fields.connection.is_none()).then_some(fields)
    }

    /// The request with these fields. The authority and the target must be checked.
    #[inline]
    pub(crate) fn request(
        &self,
        client: &Client,
        version: Version,
        authority: &'a str,
        target: &'a str,
    ) -> PlainGet<'a> {
        PlainGet {
            scheme: client.scheme,
            version,
            authority,
            target,
            accept_encoding: self.accept_encoding,
            logged_headers: self.logged,
            peer: client.peer,
            takes_file: false,
        }
    }

    /// Adds a field. Returns `None` if it is not plain or repeats a singleton field.
    fn take(&mut self, name: &[u8], value: &'a [u8]) -> Option<()> {
        let known = match kind(name)? {
            Kind::Host => Some(&mut self.host),
            Kind::AcceptEncoding => Some(&mut self.accept_encoding),
            Kind::Connection => Some(&mut self.connection),
            Kind::Irrelevant => None,
        };
        let logged = access_log::HEADERS.iter().position(|one| name.eq_ignore_ascii_case(one.as_bytes()));
        if logged.is_some_and(|index| self.logged[index].replace(value).is_some()) {
            return None;
        }
        let is_text = value.iter().all(|byte| matches!(byte, b' '..=b'~' | b'\t'));
        let is_first = known.is_none_or(|known| known.replace(value).is_none());
        (is_text && is_first).then_some(())
    }
}

/// Parses a complete HTTP/1.1 head with valid line ends into target and fields.
pub(crate) fn read(head: &[u8]) -> Option<(&str, Fields<'_>)> {
    let rest = head.strip_prefix(b"GET ")?;
    let (line, mut rest) = line(rest)?;
    let target = line.strip_suffix(b" HTTP/1.1").filter(|target| target.first() == Some(&b'/'))?;
    let mut fields = Fields::default();
    loop {
        let (field, after) = self::line(rest)?;
        if field.is_empty() {
            break;
        }
        let colon = field.iter().position(|byte| *byte == b':')?;
        fields.take(&field[..colon], trim(&field[colon + 1..]))?;
        rest = after;
    }
    let goes_on = fields.connection.is_none_or(|value| value.eq_ignore_ascii_case(b"keep-alive"));
    Some((std::str::from_utf8(target).ok()?, fields)).filter(|_| goes_on)
}

enum Kind {
    Host,
    AcceptEncoding,
    Connection,
    /// Only variants, keys and rules use this field, and the fast path declines if there are any.
    Irrelevant,
}

fn kind(name: &[u8]) -> Option<Kind> {
    let is = |known: &[u8]| name.eq_ignore_ascii_case(known);
    let starts =
        |known: &[u8]| name.get(..known.len()).is_some_and(|start| start.eq_ignore_ascii_case(known));
    Some(match name.len() {
        4 if is(b"host") => Kind::Host,
        15 if is(b"accept-encoding") => Kind::AcceptEncoding,
        10 if is(b"connection") => Kind::Connection,
        3 if is(b"dnt") => Kind::Irrelevant,
        6 if is(b"accept") || is(b"cookie") => Kind::Irrelevant,
        7 if is(b"referer") => Kind::Irrelevant,
        8 if is(b"priority") => Kind::Irrelevant,
        10 if is(b"user-agent") => Kind::Irrelevant,
        15 if is(b"accept-language") => Kind::Irrelevant,
        25 if is(b"upgrade-insecure-requests") => Kind::Irrelevant,
        // Client hints and fetch metadata. The rest of the name must be a token.
        _ if starts(b"sec-ch-ua") || starts(b"sec-fetch-") => name
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || *byte == b'-')
            .then_some(Kind::Irrelevant)?,
        _ => return None,
    })
}

/// The text up to the next line end, and what follows that.
fn line(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = text.iter().position(|byte| *byte == b'\r')?;
    let (line, rest) = text.split_at(end);
    Some((line, rest.strip_prefix(b"\r\n")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_with_a_field_that_may_change_the_response_is_not_plain() {
        let plain = |more: &str| {
            let head = format!("GET /a?b HTTP/1.1\r\nHost: a.test\r\n{more}\r\n");
            read(head.as_bytes()).map(|(_, fields)| fields.accept_encoding.map(<[u8]>::to_vec))
        };
        assert_eq!(plain(""), Some(None));
        assert_eq!(plain("accept-ENCODING: gzip \r\nCookie: a=b\r\n"), Some(Some(b"gzip".to_vec())));
        assert_eq!(plain("Sec-Fetch-Mode: cors\r\nConnection: Keep-Alive\r\n"), Some(None));
        for more in [
            "Host: b.test\r\n",
            "Accept-Encoding: gzip\r\nAccept-Encoding: br\r\n",
            "Accept-Encoding: gzip\u{c}\r\n",
            "Connection: close\r\n",
            "Range: bytes=0-\r\n",
            "Cache-Control: no-cache\r\n",
            "If-None-Match: \"a\"\r\n",
            "Sec-Fetch-\u{e4}: a\r\n",
            "User-Agent : a\r\n",
            "User-Agent: \u{7f}\r\n",
            " folded\r\n",
            "Content-Length: 0\r\n",
            "X: y\r\n",
        ] {
            assert_eq!(plain(more), None, "{more:?}");
        }
        for head in ["POST / HTTP/1.1\r\nHost: a\r\n\r\n", "GET / HTTP/1.0\r\nHost: a\r\n\r\n"] {
            assert!(read(head.as_bytes()).is_none(), "{head:?}");
        }
    }

    #[test]
    fn fields_of_http2_are_plain_where_those_of_http1_are() {
        let fields = |name: &'static str, value: &'static [u8]| {
            Fields::of([(name.as_bytes(), value)].into_iter(), 1)
                .map(|fields| fields.accept_encoding.map(<[u8]>::to_vec))
        };
        assert_eq!(fields("accept-encoding", b"br"), Some(Some(b"br".to_vec())));
        assert_eq!(fields("user-agent", b"a"), Some(None));
        for (name, value) in [
            ("host", &b"a.test"[..]),
            ("connection", b"keep-alive"),
            ("accept", b" a"),
            ("Accept", b"a"),
            (":path", b"/"),
            ("accept", b"\xff"),
            ("range", b"bytes=0-"),
        ] {
            assert_eq!(fields(name, value), None, "{name}");
        }
    }
}
