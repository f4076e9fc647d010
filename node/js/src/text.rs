//! URLs, encodings, compression and HTML, for the API's JavaScript.

use std::{cell::RefCell, io::Write};

use flate2::{Compression, write};
use rquickjs::{Result, Value};
use starling_markup::scripted::{Edit, Event, Rewriter};
use url::{Url, form_urlencoded, quirks};

use crate::{
    arguments::{Arguments, function},
    host::Pure,
};

/// What one chunk may be decompressed to.
const OUTPUT_BYTES_MAX: usize = 64 << 20;

pub const FUNCTIONS: &[(&str, Pure)] = &[
    ("encode", |given| given.give_bytes(given.text(0)?.as_bytes())),
    ("decode", decode),
    ("decoder", decoder),
    ("encodingOf", |given| {
        given.give(encoding(given, 0).ok().map(|found| found.name().to_ascii_lowercase()))
    }),
    ("reason", |given| {
        let status = http::StatusCode::from_u16(given.get(0)?).ok();
        given.give(status.and_then(|status| status.canonical_reason()).unwrap_or_default())
    }),
    ("parseUrl", parse_url),
    ("parseQuery", |given| {
        let text = given.text(0)?;
        let pairs = form_urlencoded::parse(text.strip_prefix('?').unwrap_or(&text).as_bytes());
        given.give(pairs.map(|(name, value)| given.give(vec![&*name, &*value])).collect::<Result<Vec<_>>>()?)
    }),
    ("editUrl", edit_url),
    ("codec", codec),
    ("rewriter", rewriter),
];

fn encoding(given: &Arguments<'_>, index: usize) -> Result<&'static encoding_rs::Encoding> {
    let label = given.text(index)?;
    encoding_rs::Encoding::for_label_no_replacement(label.as_bytes()).ok_or(rquickjs::Error::Unknown)
}

fn decode<'js>(given: &Arguments<'js>) -> Result<Value<'js>> {
    let bytes = given.bytes(0)?;
    let (text, had_errors) = encoding(given, 1)?.decode_without_bom_handling(&bytes);
    decoded(given, &text, had_errors && given.get(2)?)
}

/// Returns a function that takes a chunk and whether more follow.
fn decoder<'js>(given: &Arguments<'js>) -> Result<Value<'js>> {
    let decoder = RefCell::new(Some(encoding(given, 0)?.new_decoder_without_bom_handling()));
    let is_fatal: bool = given.get(1)?;
    let native = move |given: &Arguments<'js>| {
        let (bytes, continues) = (given.bytes(0)?, given.get::<bool>(1)?);
        let mut open = decoder.take().ok_or(rquickjs::Error::Unknown)?;
        let mut text = String::with_capacity(open.max_utf8_buffer_length(bytes.len()).unwrap_or_default());
        let (_, _, had_errors) = open.decode_to_string(&bytes, &mut text, !continues);
        decoder.replace(continues.then_some(open));
        decoded(given, &text, had_errors && is_fatal)
    };
    function(&given.ctx, Box::new(native))
}

fn decoded<'js>(given: &Arguments<'js>, text: &str, has_failed: bool) -> Result<Value<'js>> {
    if has_failed { Err(given.refuse("Failed to decode input.")) } else { given.give(text) }
}

fn parse_url<'js>(given: &Arguments<'js>) -> Result<Value<'js>> {
    let base = if given.has(1) { Some(Url::parse(&given.text(1)?)) } else { None };
    let text = given.text(0)?;
    let parsed = base.transpose().and_then(|base| Url::options().base_url(base.as_ref()).parse(&text));
    parsed.map_or_else(|_| given.give(()), |url| parts(given, &url))
}

/// As the standard says, a value that does not fit changes nothing.
fn edit_url<'js>(given: &Arguments<'js>) -> Result<Value<'js>> {
    let (mut url, value) =
        (Url::parse(&given.text(0)?).map_err(|error| given.refuse(error))?, given.text(2)?);
    match given.text(1)?.as_str() {
        "protocol" => _ = quirks::set_protocol(&mut url, &value),
        "username" => _ = quirks::set_username(&mut url, &value),
        "password" => _ = quirks::set_password(&mut url, &value),
        "host" => _ = quirks::set_host(&mut url, &value),
        "hostname" => _ = quirks::set_hostname(&mut url, &value),
        "port" => _ = quirks::set_port(&mut url, &value),
        "pathname" => quirks::set_pathname(&mut url, &value),
        "search" => quirks::set_search(&mut url, &value),
        _ => quirks::set_hash(&mut url, &value),
    }
    parts(given, &url)
}

fn parts<'js>(given: &Arguments<'js>, url: &Url) -> Result<Value<'js>> {
    use quirks::{hash, host, hostname, href, password, pathname, port, protocol, search, username};
    let parts = [href, protocol, username, password, host, hostname, port, pathname, search, hash];
    given.give(parts.map(|part| part(url)).to_vec())
}

#[derive(Clone, Default)]
struct Output(std::rc::Rc<RefCell<Vec<u8>>>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        let mut output = self.0.borrow_mut();
        if output.len() > OUTPUT_BYTES_MAX {
            return Err(std::io::Error::other(format!(
                "a chunk expands to more than {OUTPUT_BYTES_MAX} bytes"
            )));
        }
        output.write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Returns a function that takes a chunk, or nothing at the end, and returns the output so far.
fn codec<'js>(given: &Arguments<'js>) -> Result<Value<'js>> {
    type Step = Box<dyn FnMut(Option<&[u8]>) -> std::io::Result<()>>;
    let compresses: bool = given.get(1)?;
    macro_rules! steps {
        ($codec:expr) => {{
            let mut codec = $codec;
            Box::new(move |chunk| match chunk {
                Some(chunk) => {
                    codec.write_all(chunk).map_err(|error| match error.kind() {
                        std::io::ErrorKind::WriteZero => {
                            std::io::Error::other("bytes follow the end of the compressed data")
                        }
                        _ => error,
                    })?;
                    if compresses { Ok(()) } else { codec.flush() }
                }
                // A decoder takes another byte only if it has not seen the end.
                None if !compresses && !matches!(codec.write(&[0]), Ok(0)) => {
                    Err(std::io::Error::other("the compressed data is cut off"))
                }
                None => codec.try_finish(),
            })
        }};
    }
    let (output, level) = (Output::default(), Compression::default());
    let step: Step = match (given.text(0)?.as_str(), compresses) {
        ("gzip", true) => steps!(write::GzEncoder::new(output.clone(), level)),
        ("gzip", false) => steps!(write::GzDecoder::new(output.clone())),
        ("deflate", true) => steps!(write::ZlibEncoder::new(output.clone(), level)),
        ("deflate", false) => steps!(write::ZlibDecoder::new(output.clone())),
        ("deflate-raw", true) => steps!(write::DeflateEncoder::new(output.clone(), level)),
        ("deflate-raw", false) => steps!(write::DeflateDecoder::new(output.clone())),
        (other, _) => return Err(given.refuse(format!("the compression format `{other}` is not supported"))),
    };
    let step = RefCell::new(step);
    let native = move |given: &Arguments<'js>| {
        let chunk = given.bytes(0)?;
        step.borrow_mut()(given.has(0).then_some(&chunk)).map_err(|error| given.refuse(error))?;
        given.give_bytes(&output.0.take())
    };
    function(&given.ctx, Box::new(native))
}

/// Returns a function that scans a chunk, or nothing at the end, or else applies the edits for that chunk's events.
fn rewriter<'js>(given: &Arguments<'js>) -> Result<Value<'js>> {
    let handlers = given.list(0)?;
    let handlers = (0..handlers.len()).map(|index| {
        let handler = handlers.list(index)?;
        Ok((handler.get(0)?, handler.get(1)?))
    });
    let rewriter = Rewriter::new(&handlers.collect::<Result<Vec<_>>>()?, &given.text(1)?);
    let rewriter = RefCell::new(rewriter.map_err(|why| given.refuse(why))?);
    let native = move |given: &Arguments<'js>| {
        if !given.has(1) {
            let chunk = given.has(0).then(|| given.bytes(0)).transpose()?;
            let events = rewriter.borrow_mut().scan(chunk).map_err(|why| given.refuse(why))?;
            let row = |Event { kind, handler, token, texts }| {
                given.give(rquickjs::convert::List((kind, handler, token, texts)))
            };
            return given.give(events.into_iter().map(row).collect::<Result<Vec<_>>>()?);
        }
        let rows = given.list(1)?;
        let edit = |index| {
            let row = rows.list(index)?;
            Ok(Edit { event: row.get(0)?, method: row.text(1)?, text: row.text(2)?, value: row.text(3)? })
        };
        let edits = (0..rows.len()).map(edit).collect::<Result<_>>()?;
        given.give_bytes(&rewriter.borrow_mut().apply(edits).map_err(|why| given.refuse(why))?)
    };
    function(&given.ctx, Box::new(native))
}
