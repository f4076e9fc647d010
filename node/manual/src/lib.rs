#![doc = include_str!("../README.md")]

mod render;
mod sources;

use std::{
    env,
    hash::{DefaultHasher, Hasher},
    io::{self, Write},
    path::Path,
};

use flate2::{Compression, write::GzEncoder};
use proc_macro::{Literal, TokenStream};

use self::sources::Sources;

/// Expands to the files of the manual, as a `&[starling_admin::admin::ManualFile]`. It is for the package in `node/`.
#[proc_macro]
pub fn files(_: TokenStream) -> TokenStream {
    let code = expand().unwrap_or_else(|error| {
        let message = format!("the manual cannot be built: {error}");
        format!("compile_error!({message:?})")
    });
    code.parse().expect("the expansion is Rust")
}

fn expand() -> io::Result<String> {
    let package = env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default();
    let root = Path::new(&package).join("..").canonicalize()?;
    let sources = Sources::read(&root)?;

    // An unused constant makes cargo watch its file, and adds nothing to the binary.
    let mut watched = String::new();
    for file in sources.files.keys().map(|path| root.join(path)).filter(|file| file.is_file()) {
        watched += &format!("const _: &[u8] = include_bytes!({file:?});");
    }
    let mut files = Vec::new();
    for (path, body) in render::site(&sources) {
        files.push(file_expression(&path, &body)?);
    }
    Ok(format!("{{ {watched} &[{}] }}", files.join(",")))
}

fn file_expression(path: &str, body: &[u8]) -> io::Result<String> {
    let mut hasher = DefaultHasher::new();
    hasher.write(body);
    // The tag is weak, because both codings have it.
    let etag = format!("W/\"{:016x}\"", hasher.finish());

    let is_text = str::from_utf8(body).is_ok();
    let gzipped =
        if is_text { format!("Some({})", Literal::byte_string(&gzip(body)?)) } else { "None".to_owned() };
    let body = Literal::byte_string(body);
    Ok(format!(
        "::starling_admin::admin::ManualFile {{ path: {path:?}, etag: {etag:?}, body: {body}, gzipped: {gzipped} }}"
    ))
}

fn gzip(body: &[u8]) -> io::Result<Vec<u8>> {
    // Macros run unoptimised, so a higher level would slow every build.
    let mut encoder = GzEncoder::new(Vec::new(), Compression::new(3));
    encoder.write_all(body)?;
    encoder.finish()
}
