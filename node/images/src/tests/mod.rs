//! Tests through the crate's public functions, on small pictures that they draw.

mod libvips;
mod limits;
mod options;
mod pictures;

use crate::container::Container;
use crate::encode::{Encoding, encode};
use crate::picture::{Picture, Pixel};
use crate::{Format, ImageError, Options, Reading, Screen, Transformed, decode, transform};

const RED: Pixel = [255, 0, 0, 255];
const GREEN: Pixel = [0, 255, 0, 255];
const BLUE: Pixel = [0, 0, 255, 255];
const BLACK: Pixel = [0, 0, 0, 255];
const WHITE: Pixel = [255; 4];
const PIXELS_MAX: u64 = 100_000_000;
const SECRET: &[u8] = b"52.5200 N 13.4050 E";
const READABLE: [Format; 4] = [Format::Jpeg, Format::Png, Format::Gif, Format::Webp];

/// Reads a list, or a query after its `?`.
fn read(text: &str) -> Reading {
    match text.strip_prefix('?') {
        Some(query) => Options::from_query(query).unwrap_or_default(),
        None => Options::from_list(text, Screen::default()),
    }
}

fn options(text: &str) -> Options {
    read(text).options
}

fn draw(size: [u32; 2], pixel: impl Fn(u32, u32) -> Pixel) -> Picture {
    let pixels = (0..size[0] * size[1]).map(|index| pixel(index % size[0], index / size[0])).collect();
    Picture { size, pixels }
}

/// Red and green above blue and black.
fn quarters(size @ [width, height]: [u32; 2]) -> Picture {
    draw(size, |x, y| [[RED, GREEN], [BLUE, BLACK]][(2 * y / height) as usize][(2 * x / width) as usize])
}

/// Gradients with grain, as in a photograph.
fn photograph(size: [u32; 2]) -> Picture {
    draw(size, |x, y| {
        let grain = ((x * 7_919 + y * 104_729).wrapping_mul(2_654_435_761) >> 27) as u8;
        [(x * 200 / size[0]) as u8 + grain, (y * 200 / size[1]) as u8 + grain, 100 + grain, 255]
    })
}

fn file(picture: Picture, format: Format) -> Vec<u8> {
    encode(picture, &Encoding { format, quality: 95, is_pristine: true }).unwrap().0
}

fn progressive(picture: &Picture) -> Vec<u8> {
    let (mut file, [width, height]) = (Vec::new(), picture.size.map(|side| side as u16));
    let mut encoder = jpeg_encoder::Encoder::new(&mut file, 80);
    encoder.set_progressive(true);
    encoder.encode(picture.bytes(), width, height, jpeg_encoder::ColorType::Rgba).unwrap();
    file
}

/// Little-endian Exif data with an orientation, and text in place of a position.
fn exif(orientation: u8) -> Vec<u8> {
    [
        b"Exif\0\0II\x2a\0\x08\0\0\0\x01\0\x12\x01\x03\0\x01\0\0\0",
        &[orientation, 0, 0, 0, 0, 0, 0, 0][..],
        SECRET,
    ]
    .concat()
}

fn with_segment(jpeg: &[u8], marker: u8, body: &[u8]) -> Vec<u8> {
    [&jpeg[..2], &[0xff, marker], &(body.len() as u16 + 2).to_be_bytes(), body, &jpeg[2..]].concat()
}

fn attempt(original: &[u8], text: &str) -> Result<Transformed, ImageError> {
    transform(original, &options(text), limits(PIXELS_MAX))
}

fn limits(pixels_max: u64) -> crate::Limits {
    crate::Limits::new(pixels_max, u64::MAX)
}

#[track_caller]
fn made(original: &[u8], text: &str) -> (Vec<u8>, Format) {
    match attempt(original, text) {
        Ok(Transformed::Made { bytes, format }) => (bytes, format),
        other => panic!("{text}: {other:?}"),
    }
}

/// The stored pixels, without orientation or profile.
fn pixels(file: &[u8]) -> Picture {
    let format = Container::read(file).unwrap().unwrap().format;
    decode::open(format, file).unwrap().decode().unwrap().0
}

#[track_caller]
fn shown(original: &[u8], text: &str) -> Picture {
    match attempt(original, text).unwrap() {
        Transformed::Made { bytes, .. } => pixels(&bytes),
        Transformed::Unchanged => pixels(original),
    }
}

fn position(bytes: &[u8], part: &[u8]) -> Option<usize> {
    memchr::memmem::find(bytes, part)
}
