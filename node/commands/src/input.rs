//! Input files, line by line, and the base of bare paths in them.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Cursor, Read},
    path::Path,
    str::FromStr,
};

use anyhow::{Context, Result, ensure};
use flate2::bufread::MultiGzDecoder;
use starling_inputs::urls::target_url;
use starling_portable::text;
use starling_proto::settings::formats::is_name;

const LINE_BYTES_MAX: usize = 1 << 20;
/// The longest input that is read at once. The sitemap protocol allows 50 MiB.
pub(super) const DOCUMENT_BYTES_MAX: usize = 64 << 20;

/// The URL that bare paths are appended to, without a final slash.
#[derive(Clone, Debug)]
pub struct Base(pub String);

impl FromStr for Base {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        target_url(text).map(|_| Self(text.trim().trim_end_matches('/').to_owned()))
    }
}

/// Completes a bare path. A URL stays as it is.
pub(super) fn absolute(entry: &str, base: Option<&Base>) -> Result<String> {
    if !entry.starts_with('/') {
        return Ok(entry.to_owned());
    }
    let Base(base) = base.with_context(|| format!("{entry:?} names no host: give --base https://HOST"))?;
    Ok(format!("{base}{entry}"))
}

/// Opens a file, or standard input for `-`.
pub(super) fn open(file: &Path) -> Result<Box<dyn BufRead>> {
    if file.as_os_str() == "-" {
        return decompressed(io::stdin().lock());
    }
    decompressed(BufReader::new(File::open(file)?))
}

pub(super) fn decompressed(mut input: impl BufRead + 'static) -> Result<Box<dyn BufRead>> {
    Ok(match input.fill_buf()? {
        [0x1f, 0x8b, ..] => Box::new(BufReader::new(MultiGzDecoder::new(input))),
        _ => Box::new(input),
    })
}

pub(super) fn read_document(input: impl Read) -> Result<String> {
    let mut bytes = Vec::new();
    input.take(DOCUMENT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() <= DOCUMENT_BYTES_MAX, "it is longer than {} MiB", DOCUMENT_BYTES_MAX >> 20);
    text::decode(bytes).context("it is not UTF-8 or UTF-16 text")
}

/// Calls `visit` with the number and the text of each line. A line of more than 1 MiB has no text.
/// Errors name the file and the line.
pub(super) fn for_each_line(
    file: &Path,
    mut visit: impl FnMut(u64, Option<&str>) -> Result<()>,
) -> Result<()> {
    let mut read = || -> Result<()> {
        let mut input = open(file)?;
        if matches!(input.fill_buf()?, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
            input = Box::new(Cursor::new(read_document(input)?));
        }
        let mut bytes = Vec::new();
        let mut number = 0_u64;
        let mut next = |line: Option<&str>| {
            number += 1;
            visit(number, line).with_context(|| format!("line {number}"))
        };
        while input.by_ref().take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut bytes)? > 0 {
            if bytes.len() == LINE_BYTES_MAX && !bytes.ends_with(b"\n") {
                next(None)?;
                input.skip_until(b'\n')?;
            } else {
                let text = String::from_utf8_lossy(&bytes);
                text.trim_end_matches(['\r', '\n']).split('\r').try_for_each(|line| next(Some(line)))?;
            }
            bytes.clear();
        }
        Ok(())
    };
    read().with_context(|| file.display().to_string())
}

pub fn name(text: &str) -> Result<String, String> {
    if is_name(text) {
        return Ok(text.to_owned());
    }
    Err("a name has 1 to 64 letters, digits, `-`, `_` and `.`".to_owned())
}
