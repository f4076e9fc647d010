//! Tables of malformed HTTP/1.1 heads. Each gets one refusal, ends its connection, and never reaches the handler.

use super::{limits, run};

/// The allowed statuses, a request with `$` as a placeholder, and the values to put there.
type Family<'a> = (&'a [u16], &'a str, &'a [&'a [u8]]);

/// RFC 9112 sections 2.3 and 3.
#[rustfmt::skip]
const REQUEST_LINES: &[Family] = &[
    (&[400], "$\r\nHost: a.test\r\n\r\n", &[
        b"GET  /p HTTP/1.1", b"GET /p  HTTP/1.1", b"GET\t/p HTTP/1.1", b"GET /p\tHTTP/1.1",
        b"GET\x0b/p HTTP/1.1", b"GET\x0c/p HTTP/1.1", b"GET\r/p HTTP/1.1", b"GET\xa0/p HTTP/1.1",
        b" GET /p HTTP/1.1", b"\tGET /p HTTP/1.1", b"GET /p HTTP/1.1 ", b"GET /p HTTP/1.1\t",
        b"GET /p HTTP/1.1 HTTP/1.1", b"GET /p a HTTP/1.1", b"GET HTTP/1.1", b"GET  HTTP/1.1", b" /p HTTP/1.1",
        b"HTTP/1.1 200 OK", b"G\0ET /p HTTP/1.1", b"G\x7fET /p HTTP/1.1", b"G\xc9T /p HTTP/1.1",
        b"\xef\xbb\xbfGET /p HTTP/1.1", b"GET path HTTP/1.1", b"GET ?q HTTP/1.1", b"GET . HTTP/1.1",
        b"GET \\ HTTP/1.1", b"GET /p#part HTTP/1.1", b"GET /p?a#part HTTP/1.1",
        b"GET ftp://a.test/p HTTP/1.1", b"GET gopher://a.test/p HTTP/1.1", b"GET file:///etc/passwd HTTP/1.1",
        b"GET http:///p HTTP/1.1", b"GET http://:80/p HTTP/1.1", b"GET http://user@a.test/p HTTP/1.1",
        b"GET http://a.test:80@evil.test/p HTTP/1.1", b"GET http:/a.test/p HTTP/1.1",
        b"GET http:a.test/p HTTP/1.1", b"GET http:\\\\a.test/p HTTP/1.1",
        b"GET http://a.test:port/p HTTP/1.1", b"GET http://a.test:99999/p HTTP/1.1",
        b"GET http://[::1/p HTTP/1.1", b"GET a.test:80 HTTP/1.1", b"GET * HTTP/1.1", b"POST * HTTP/1.1",
        b"OPTIONS *x HTTP/1.1", b"OPTIONS *?q HTTP/1.1", b"OPTIONS ** HTTP/1.1", b"GET /p\x7f HTTP/1.1",
        b"GET /p\xff HTTP/1.1", b"GET /p/\xc3\xbc HTTP/1.1", b"GET /p?\xc3\xbc HTTP/1.1",
    ]),
    (&[400, 405, 501], "$\r\nHost: a.test\r\n\r\n", &[
        b"CONNECT a.test:443 HTTP/1.1", b"CONNECT 127.0.0.1:9000 HTTP/1.1", b"CONNECT /p HTTP/1.1",
    ]),
    (&[400, 405, 501], "$", &[
        b"CONNECT a.test:443 HTTP/1.1\r\nHost: a.test\r\nContent-Length: 5\r\n\r\nhello",
    ]),
    (&[400], "GET /p $\r\nHost: a.test\r\n\r\n", &[
        b"HTTP/1", b"HTTP/1.", b"HTTP/.1", b"HTTP/11", b"HTTP/1.10", b"HTTP/01.1", b"HTTP/1.01", b"HTTP/1.1x",
        b"HTTP/1.x", b"HTTP/x.1", b"HTTP/1,1", b"HTTP/1 .1", b"HTTP /1.1", b"HTTP/ 1.1", b"HTTP/+1.1",
        b"HTTP/-1.1", b"HTTP/1.-1", b"HTTP/1.1.1", b"HTTP1.1", b"HTTP//1.1", b"http/1.1", b"Http/1.1",
        b"HTTPS/1.1", b"HTP/1.1", b"HTTP\\1.1", b"XTTP/1.1", b"HTTP/\xef\xbc\x91.1", b"HTTP/1.1\0",
        b"HTTP/1.1\x0b", b"ICY/1.1", b"1.1",
    ]),
    (&[400, 505], "GET /p $\r\nHost: a.test\r\n\r\n", &[
        b"HTTP/0.9", b"HTTP/0.0", b"HTTP/2.0", b"HTTP/2.1", b"HTTP/3.0", b"HTTP/9.9",
    ]),
];

/// Line ends and obsolete folding: RFC 9112 sections 2.2 and 5.2.
#[rustfmt::skip]
const LINE_ENDS: &[Family] = &[
    (&[400], "GET /p HTTP/1.1\r\nHost: a.test\r\n$", &[
        b"A: b\n\r\n", b"\n", b"A: b\nc: d\r\n\r\n", b"\r\r\n", b"A\rB: c\r\n\r\n", b"A: b\rc\r\n\r\n",
        b"A:\rb\r\n\r\n", b"A: b\rContent-Length: 5\r\n\r\n", b" \r\n\r\n", b"A: b\r\n c\r\n\r\n",
        b"A: b\r\n\tc\r\n\r\n", b"A:\r\n b\r\n\r\n", b"A: b\r\n \r\n\r\n",
        b"A: b\r\n Content-Length: 5\r\n\r\nhello",
    ]),
    (&[400], "$", &[
        b"GET /p HTTP/1.1\nHost: a.test\r\n\r\n", b"GET /p HTTP/1.1\r\nHost: a.test\n\r\n",
        b"GET /p HTTP/1.1\nHost: a.test\n\n", b"GET /p HTTP/1.1\n\rHost: a.test\n\r\n\r",
        b"GET /p HTTP/1.1\rHost: a.test\r\n\r\n", b"GET /p HTTP/1.1\r\nHost: a.test\rA: b\r\n\r\n",
        b"GET /p HTTP/1.1\rHost: a.test\r\r", b"GET /p HTTP/1.1\r\r\nHost: a.test\r\n\r\n",
        b"GET /p HTTP/1.1\r\nHost: a.test\r\r\n\r\n", b"GET /p HTTP/1.1\r\n Host: a.test\r\n\r\n",
        b"GET /p HTTP/1.1\r\n\tHost: a.test\r\n\r\n", b"GET /p HTTP/1.1\r\n \r\nHost: a.test\r\n\r\n",
        b"\rGET /p HTTP/1.1\r\nHost: a.test\r\n\r\n", b" \r\nGET /p HTTP/1.1\r\nHost: a.test\r\n\r\n",
        b"GET /p HTTP/1.1\r\nHost:\r\n a.test\r\n\r\n",
        b"POST /p HTTP/1.1\r\nHost: a.test\r\nContent-Length:\r\n 5\r\n\r\nhello",
        b"POST /p HTTP/1.1\r\nHost: a.test\r\nContent-Length: 5\r\n 0\r\n\r\nhello",
        b"POST /p HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding:\r\n chunked\r\n\r\n0\r\n\r\n",
        b"POST /p HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n , identity\r\n\r\n0\r\n\r\n",
    ]),
];

/// Field syntax and `Host`: RFC 9112 sections 3.2 and 5, RFC 9110 sections 5 and 7.2.
#[rustfmt::skip]
const FIELDS: &[Family] = &[
    (&[400], "GET /p HTTP/1.1\r\nHost: a.test\r\n$\r\n\r\n", &[
        b"A : b", b"A\t: b", b"A\x0b: b", b"A\xa0: b", b"A", b"A b", b": b", b"A B: c",
        b"GET /other HTTP/1.1", b"A\xe9: b", b"\xc3\x84: b", b"Cookie: a=b\0; c=d",
    ]),
    (&[400], "GET /p HTTP/1.1\r\n$\r\n\r\n", &[
        b"Host : a.test", b"Host: a.test\r\nContent-Length : 5\r\n\r\nhello", b"A: b",
        b"Host: a.test\r\nHost: other.test", b"Host: a.test\r\nHost: a.test",
        b"Host: a.test\r\nhOST: other.test", b"Host: a.test\r\nHost:",
        b"Host: a.test\r\nA: b\r\nHost: other.test", b"Host: h\xe9stile.test",
    ]),
    (&[400], "$", &[
        b"GET /p HTTP/1.1\r\n\r\n",
    ]),
    (&[400], "GET /p HTTP/1.1\r\nHost: $\r\n\r\n", &[
        b"", b"a, b", b"a,b", b"a b", b"a\tb", b"a.test/path", b"a.test/", b"/", b"http://a.test",
        b"a.test?q", b"a.test#f", b"user@a.test", b"user:pass@a.test", b"a.test:80@evil.test",
        b"a.test\\@evil.test", b"a.test:port", b"a.test:80:80", b"a.test:99999", b"a.test:-1", b"a.test:+80",
        b"a.test:80 evil.test", b"a.test:0x50", b":80", b"[::1", b"::1", b"[::1]x", b"[a.test]", b"[]",
        b"\"a.test\"", b"<script>", b"a{b}", b"a|b", b"a^b", b"a`b", b"a;b c", b"a.test:80,evil.test", b"*",
    ]),
];

/// `Content-Length` and `Transfer-Encoding`: RFC 9112 section 6.
#[rustfmt::skip]
const FRAMING: &[Family] = &[
    (&[400], "POST /p HTTP/1.1\r\nHost: a.test\r\n$\r\n\r\nhello", &[
        b"Content-Length: 5\r\nContent-Length: 5", b"Content-Length: 5\r\nContent-Length: 6",
        b"Content-Length: 0\r\nContent-Length: 5", b"Content-Length: 5\r\ncontent-length: 0",
        b"Content-Length: 5\r\nA: b\r\nContent-Length: 0", b"Content-Length: 5\r\nContent-Length:",
        b"Content-Length: \xa05", b"Content-Length: 5\x85",
        b"Transfer-Encoding: xchunked\r\nContent-Length: 5",
        b"Transfer-Encoding: identity\r\nContent-Length: 5",
    ]),
    (&[400], "POST /p HTTP/1.1\r\nHost: a.test\r\n$\r\n\r\n5\r\nhello\r\n0\r\n\r\n", &[
        b"Transfer-Encoding: chunked\r\nContent-Length: 5",
        b"Content-Length: 5\r\nTransfer-Encoding: chunked",
        b"Content-Length: 0\r\nTransfer-Encoding: chunked",
        b"Transfer-Encoding: chunked\r\nContent-Length: x",
        b"Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked",
        b"Transfer-Encoding: chunked\r\nTransfer-Encoding: identity",
        b"Transfer-Encoding: identity\r\nTransfer-Encoding: chunked",
        b"Transfer-Encoding: chunked\r\nTransfer-encoding: cow",
        b"Transfer-Encoding: chunked\r\nTransfer-Encoding:",
    ]),
    (&[400], "$", &[
        b"GET /p HTTP/1.1\r\nHost: a.test\r\nContent-Length: 0\r\nContent-Length: 43\r\n\r\n",
        b"POST /p HTTP/1.0\r\nHost: a.test\r\nContent-Length: x\r\n\r\nhello",
        b"GET /p HTTP/1.1\r\nHost: a.test\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        b"POST /p HTTP/1.0\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n",
        b"POST /p HTTP/1.0\r\nHost: a.test\r\nConnection: keep-alive\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
    ]),
    (&[400], "POST /p HTTP/1.1\r\nHost: a.test\r\nContent-Length: $\r\n\r\nhello", &[
        b"", b"+5", b"-5", b"-0", b"+0", b"0x5", b"5x", b"x5", b"5 5", b"5\t5", b"5,5", b"5, 5", b"5,6",
        b"5,", b",5", b"5;", b"5;a=b", b"5.0", b"5e0", b"5_0", b"0b101", b"0o5", b"\"5\"", b"'5'", b"five",
        b"(5)", b"5 (bytes)", b"5\x0b", b"\x0b5", b"5\x0c", b"\x0c5", b"5\0", b"\xef\xbc\x95", b"NaN",
        b"Infinity",
    ]),
    (&[400, 413], "POST /p HTTP/1.1\r\nHost: a.test\r\nContent-Length: $\r\n\r\nhello", &[
        b"4294967301000000000", b"9223372036854775807", b"9223372036854775808", b"9223372036854775813",
        b"18446744073709551615", b"18446744073709551616", b"18446744073709551621",
        b"99999999999999999999999999999999999999999",
    ]),
    (&[400, 501], "POST /p HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: $\r\n\r\n5\r\nhello\r\n0\r\n\r\n", &[
        b"", b"identity", b"chunked, identity", b"identity, chunked", b"chunked, chunked", b"chunked,chunked",
        b"gzip", b"deflate", b"compress", b"gzip, chunked", b"chunked, gzip", b"br, chunked", b"cow",
        b"cow, chunked", b"chunked, cow", b"xchunked", b"chunkedx", b"chunke", b"chunked1", b"\"chunked\"",
        b"'chunked'", b"\"chunked\", chunked", b"chunked;", b"chunked;a=b", b"chunked; q=0.5", b";chunked",
        b",chunked", b", chunked", b"chunked,", b"chunked ,", b",", b"x: chunked", b"chunked foo",
        b"foo chunked", b"chu nked", b"chunked\x0b", b"\x0bchunked", b"chunked\x0c", b"\x0cchunked",
        b"chunked\0", b"\0chunked", b"chunked\x08", b"chunked\x7f", b"chunked/1.0", b"(chunked)",
        b"chunked (a)", b"chunked=1", b"chun\xe2\x84\xaaed", b"%63hunked", b"chunked\\", b"0", b"null",
        b"chunked\xa0", b"\xa0chunked", b"chunked\xff", b"chunked\x85",
    ]),
    (&[400], "POST /p HTTP/1.1\r\nHost: a.test\r\nContent-Length: 5\r\n$: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n", &[
        b"Transfer-Encoding\xa0", b"\xefTransfer-Encoding", b"Transfer\x96Encoding",
    ]),
];

/// Field names that some parser takes for `Transfer-Encoding`: RFC 9112 section 11.2.
#[rustfmt::skip]
const DISGUISES: &[&[u8]] = &[
    b"Transfer-Encoding ", b"Transfer-Encoding\t", b"Transfer-Encoding\x0b", b"Transfer-Encoding\x0c",
    b"Transfer-Encoding\0", b"\0Transfer-Encoding", b"Transfer-Encoding\x08", b"Transfer-Encoding\r",
    b"\x0bTransfer-Encoding", b"Transfer\0-Encoding", b"Transfer Encoding", b"Transfer-\r\nEncoding",
    b"Transfer-\r\n Encoding", b"\"Transfer-Encoding\"", b"[Transfer-Encoding]", b"Transfer-Encoding:",
    b"A b\nTransfer-Encoding", b"A: b\nTransfer-Encoding", b"A: b\rTransfer-Encoding",
    b"A: b\r\n Transfer-Encoding", b"A: b\r\n\tTransfer-Encoding", b"A: b\0\r\nTransfer-Encoding",
];

async fn assert_refused(families: &[Family<'_>]) {
    const NEXT: &str = "GET /next HTTP/1.1\r\nHost: a.test\r\nConnection: close\r\n\r\n";
    let front = run(limits()).await;
    for &(statuses, template, values) in families {
        let (before, after) = template.split_once('$').unwrap();
        for value in values {
            let request = [before.as_bytes(), value, after.as_bytes(), NEXT.as_bytes()].concat();
            let response = front.exchange(&request).await;
            let context = format!("{} was answered {response:?}", request.escape_ascii());
            let has_status = |status| response.starts_with(&format!("HTTP/1.1 {status} "));
            assert!(statuses.iter().any(has_status), "{context}");
            assert_eq!(response.matches("HTTP/1.1 ").count(), 1, "{context}");
            assert!(response.contains("\r\nconnection: close\r\n"), "{context}");
            assert_eq!(front.requests(), 0, "{context}");
        }
    }
    assert!(front.exchange(NEXT).await.starts_with("HTTP/1.1 200 "));
}

#[tokio::test]
async fn malformed_lines_fields_and_framing_are_refused() {
    assert_refused(&[REQUEST_LINES, LINE_ENDS, FIELDS, FRAMING].concat()).await;
}

#[tokio::test]
async fn a_disguised_transfer_encoding_is_refused() {
    for fields in ["Content-Length: 5\r\n$: chunked", "$: chunked\r\nContent-Length: 5", "$: chunked"] {
        let template = format!("POST /p HTTP/1.1\r\nHost: a.test\r\n{fields}\r\n\r\n5\r\nhello\r\n0\r\n\r\n");
        assert_refused(&[(&[400, 501], &template, DISGUISES)]).await;
    }
}

#[tokio::test]
async fn delimiters_and_control_characters_are_refused() {
    let controls: Vec<u8> = (0..0x20).chain([0x7f]).collect();
    let delimiters = b"\"(),/:;<=>?@[\\]{}".to_vec();
    for (line, field, bytes, except) in [
        ("G$T /p", "A: b", &delimiters, ""),
        ("GET /p$x", "A: b", &controls, "\n"),
        ("GET /p", "A$B: c", &delimiters, ":"),
        ("GET /p", "A$B: c", &controls, "\n"),
        ("GET /p", "A: $b", &controls, "\t\n"),
        ("GET /p", "A: b$c", &controls, "\t\n"),
        ("GET /p", "A: b$", &controls, "\t\n"),
    ] {
        let values: Vec<&[u8]> =
            bytes.chunks(1).filter(|byte| !except.as_bytes().contains(&byte[0])).collect();
        let template = format!("{line} HTTP/1.1\r\nHost: a.test\r\n{field}\r\n\r\n");
        assert_refused(&[(&[400], &template, &values)]).await;
    }
}
