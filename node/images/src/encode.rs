//! The encoders. Each slow method has a size above which a quicker one takes its place.
//!
//! libwebp runs its SSE2 or NEON code. Its features `sse41` and `avx2` are off, because they compile the whole library
//! for such processors, and would speed up under a tenth of the work. rav1e runs without its assembly, which needs
//! `nasm`.

use jpeg_encoder::{ChromaSubsamplingMethod, QuantizationTableType};

use crate::picture::{Picture, Pixel, area};
use crate::{Format, ImageError};

/// A larger picture becomes a WebP, which every client of AVIF reads.
const AVIF_PIXELS_MAX: u64 = 1_440_000;
/// A larger picture with transparency becomes a PNG, because libwebp would take 25 bytes for each pixel.
const TRANSPARENT_WEBP_PIXELS_MAX: u64 = 16_000_000;
/// A larger picture gets no lossless WebP and no GIF, and only quick compression in PNG and WebP.
const THOROUGH_PIXELS_MAX: u64 = 4_200_000;
/// In so small a JPEG, the standard tables of codes would be half of the file.
const TINY_PIXELS_MAX: u64 = 64 * 64;
const WHITE: Pixel = [255; 4];

pub(crate) struct Encoding {
    pub format: Format,
    pub quality: u8,
    /// Whether the original was lossless. It may then be a drawing, whose sharp edges need more care.
    pub is_pristine: bool,
}

impl Encoding {
    /// An estimate of the most that a picture, its encoder and its file hold together.
    pub fn memory_bytes(&self, pixels: u64, may_have_alpha: bool) -> u64 {
        let may_be_lossless = pixels <= THOROUGH_PIXELS_MAX && (self.is_pristine || self.quality == 100);
        let pixel_bytes = match self.format {
            Format::Jpeg => 8,
            Format::Png | Format::Gif => 16,
            Format::Avif if pixels <= AVIF_PIXELS_MAX => 40,
            _ if may_be_lossless || may_have_alpha => 30,
            Format::Webp | Format::Avif => 16,
        };
        pixels * pixel_bytes
    }
}

/// Returns the file, and its format after any fallback.
pub(crate) fn encode(picture: Picture, encoding: &Encoding) -> Result<(Vec<u8>, Format), ImageError> {
    let pixels = area(picture.size);
    let is_thorough = pixels <= THOROUGH_PIXELS_MAX;
    Ok(match encoding.format {
        Format::Jpeg => (jpeg(picture, encoding.quality)?, Format::Jpeg),
        Format::Gif if is_thorough => (gif(picture)?, Format::Gif),
        Format::Png | Format::Gif => (png(&picture, is_thorough)?, Format::Png),
        Format::Avif if pixels <= AVIF_PIXELS_MAX => (avif(&picture, encoding.quality)?, Format::Avif),
        _ if pixels > TRANSPARENT_WEBP_PIXELS_MAX && !picture.is_opaque() => {
            (png(&picture, false)?, Format::Png)
        }
        Format::Webp | Format::Avif => (webp(&picture, encoding, is_thorough)?, Format::Webp),
    })
}

fn webp(picture: &Picture, encoding: &Encoding, is_thorough: bool) -> Result<Vec<u8>, ImageError> {
    let mut config =
        webp::WebPConfig::new().map_err(|()| ImageError::failed("libwebp has another version"))?;
    if is_thorough && (encoding.quality == 100 || encoding.is_pristine && palette(picture).is_some()) {
        // The quality of a lossless file is the effort of its compression.
        (config.lossless, config.quality, config.method) = (1, 50.0, 3);
    } else {
        config.quality = f32::from(encoding.quality);
        // Method 5 saves about 1 % of the bytes of the default at the same score. Stronger noise shaping saves bytes
        // on some photographs and adds them on others.
        config.method = if is_thorough { 5 } else { 2 };
        config.use_sharp_yuv = i32::from(is_thorough && encoding.is_pristine);
    }
    let encoder = webp::Encoder::from_rgba(picture.bytes(), picture.size[0], picture.size[1]);
    let file = encoder.encode_advanced(&config).map_err(|error| ImageError::failed(format!("{error:?}")))?;
    Ok(file.to_vec())
}

fn jpeg(mut picture: Picture, quality: u8) -> Result<Vec<u8>, ImageError> {
    picture.underlay(WHITE);
    let (mut file, [width, height]) = (Vec::new(), picture.size.map(|side| side as u16));
    let mut encoder = jpeg_encoder::Encoder::new(&mut file, quality);
    encoder.set_chroma_subsampling_method(ChromaSubsamplingMethod::Average);
    // These tables give fewer bytes than those of the standard at the same score.
    encoder.set_quantization_tables(QuantizationTableType::ImageMagick, QuantizationTableType::ImageMagick);
    // Optimised codes put each plane in a scan of its own, which no browser shows before the last one.
    encoder.set_optimized_huffman_tables(area(picture.size) <= TINY_PIXELS_MAX);
    encoder
        .encode(picture.bytes(), width, height, jpeg_encoder::ColorType::Rgba)
        .map_err(ImageError::failed)?;
    Ok(file)
}

fn png(picture: &Picture, is_thorough: bool) -> Result<Vec<u8>, ImageError> {
    let mut file = Vec::new();
    let mut encoder = png::Encoder::new(&mut file, picture.size[0], picture.size[1]);
    encoder.set_compression(if is_thorough { png::Compression::Balanced } else { png::Compression::Fast });
    let is_opaque = picture.is_opaque();
    let packed: Vec<u8>;
    let samples = if let Some(palette) = palette(picture) {
        encoder.set_color(png::ColorType::Indexed);
        encoder.set_filter(png::Filter::NoFilter);
        let colours = palette.iter().map(|colour| colour.to_be_bytes());
        encoder.set_palette(
            colours.clone().flat_map(|[red, green, blue, _]| [red, green, blue]).collect::<Vec<_>>(),
        );
        if !is_opaque {
            encoder.set_trns(colours.map(|colour| colour[3]).collect::<Vec<_>>());
        }
        let index = |&pixel| palette.partition_point(|&colour| colour < u32::from_be_bytes(pixel)) as u8;
        packed = picture.pixels.iter().map(index).collect();
        &packed
    } else if is_opaque {
        encoder.set_color(png::ColorType::Rgb);
        packed = picture.pixels.iter().flat_map(|&[red, green, blue, _]| [red, green, blue]).collect();
        &packed
    } else {
        encoder.set_color(png::ColorType::Rgba);
        picture.bytes()
    };
    let mut writer = encoder.write_header().map_err(ImageError::failed)?;
    writer.write_image_data(samples).and_then(|()| writer.finish()).map_err(ImageError::failed)?;
    Ok(file)
}

fn gif(mut picture: Picture) -> Result<Vec<u8>, ImageError> {
    // A pixel of a GIF is either visible or not.
    picture.pixels.iter_mut().filter(|pixel| pixel[3] < 128).for_each(|pixel| *pixel = [0; 4]);
    let [width, height] = picture.size.map(|side| side as u16);
    let frame = gif::Frame::from_rgba_speed(width, height, picture.bytes_mut(), 10);
    let mut encoder = gif::Encoder::new(Vec::new(), width, height, &[]).map_err(ImageError::failed)?;
    encoder.write_frame(&frame).and_then(|()| encoder.into_inner()).map_err(ImageError::failed)
}

fn avif(picture: &Picture, quality: u8) -> Result<Vec<u8>, ImageError> {
    let pixels: Vec<_> = picture.pixels.iter().map(|&[r, g, b, a]| ravif::RGBA8::new(r, g, b, a)).collect();
    let encoder = ravif::Encoder::new().with_speed(10).with_bit_depth(ravif::BitDepth::Eight);
    let encoder = encoder.with_quality(f32::from(quality)).with_alpha_quality(f32::from(quality));
    let file = encoder.encode_rgba(ravif::Img::new(&pixels[..], picture.width(), picture.size[1] as usize));
    Ok(file.map_err(ImageError::failed)?.avif_file)
}

/// The sorted colours of a picture that has at most 256.
fn palette(picture: &Picture) -> Option<Vec<u32>> {
    let mut colours = Vec::new();
    for run in picture.pixels.chunk_by(|left, right| left == right) {
        let colour = u32::from_be_bytes(run[0]);
        match colours.binary_search(&colour) {
            Ok(_) => {}
            Err(_) if colours.len() == 256 => return None,
            Err(index) => colours.insert(index, colour),
        }
    }
    Some(colours)
}
