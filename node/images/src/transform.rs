//! From an original to a variant: the checks, and the order of the steps.

use std::panic::{self, AssertUnwindSafe};

use crate::container::{Container, JPEG_END};
use crate::decode::{self, Decoder};
use crate::encode::{Encoding, encode};
use crate::options::Fit;
use crate::options::values::BLUR_MAX;
use crate::picture::{Picture, area};
use crate::plan::{Plan, Rectangle};
use crate::{Format, ImageError, Options, Skipped, effects};

const ORIGINAL_SIDE_MAX: u32 = 65_535;
/// The longest side that WebP can describe.
const RESULT_SIDE_MAX: u32 = 16_383;
const RESULT_PIXELS_MAX: u64 = 25_000_000;
/// What decoding and scaling may hold at once. The later steps stay below it by `RESULT_PIXELS_MAX`.
const MEMORY_BYTES_MAX: u64 = 512 << 20;
/// For rows, tables and the profile.
const BUFFER_BYTES: u64 = 2 << 20;
const PLACEHOLDER_SIGMA: f64 = 1.2;

/// Removes an option, and returns whether it was set.
type Removal = fn(&mut Options) -> bool;

/// The options that can leave nothing of a picture, or make it too large.
const RISKY: [(&str, Removal); 6] = [
    ("crop", |options| options.crop.take().is_some()),
    ("trim", |options| options.trim.take().is_some()),
    ("precrop", |options| options.precrop.take().is_some()),
    ("canvas", |options| options.canvas.take().is_some()),
    ("pad", |options| options.pad.take().is_some()),
    ("fit", |options| {
        let pads = options.fit == Fit::Pad;
        options.fit = if pads { Fit::Inside } else { options.fit };
        std::mem::take(&mut options.upscale) || pads
    }),
];

#[derive(Debug, PartialEq, Eq)]
pub enum Transformed {
    /// The format can differ from the one that was asked for.
    Made { bytes: Vec<u8>, format: Format },
    /// The original is the best response.
    Unchanged,
}

/// A picture beyond these is refused.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Limits {
    /// Of the original.
    pub pixels_max: u64,
    pub memory_bytes_max: u64,
}

impl Limits {
    pub fn new(pixels_max: u64, memory_bytes_max: u64) -> Self {
        Self { pixels_max, memory_bytes_max }
    }
}

/// What the headers say about making a variant.
struct Job<'a> {
    decoder: Box<dyn Decoder + 'a>,
    divisor: u32,
    plan: Plan,
    encoding: Encoding,
    original_will_do: bool,
    memory_bytes: u64,
}

/// Makes a variant on the calling thread, which can take seconds.
pub fn transform(original: &[u8], options: &Options, limits: Limits) -> Result<Transformed, ImageError> {
    without_panic(|| match Container::read(original)? {
        // The decoder needs the marker to tell a whole picture from a part of one.
        Some(container) if container.lacks_end => transform(&[original, JPEG_END].concat(), options, limits),
        Some(container) => transform_image(container, options, limits),
        None => Ok(Transformed::Unchanged),
    })
}

/// An estimate of what [`transform`] allocates. It decodes no pixel.
pub fn memory_bytes(original: &[u8], options: &Options, limits: Limits) -> Result<u64, ImageError> {
    without_panic(|| {
        let Some(container) = Container::read(original)? else { return Ok(0) };
        let (bytes, job) = (original.len() as u64, prepare(&container, options, limits)?);
        Ok(job.map_or(bytes, |job| job.memory_bytes) + if container.lacks_end { bytes } else { 0 })
    })
}

/// Removes the fewest options without which this original gives a variant. Returns the names of those, and of all that have no
/// effect on a file that passes through. It decodes no pixel.
pub fn skip_unusable(original: &[u8], options: &mut Options, limits: Limits) -> Skipped {
    let usable = without_panic(|| {
        let Some(container) = Container::read(original)?.filter(|file| !stays_animated(file, options)) else {
            let list = options.to_string();
            let names = list.split(',').filter_map(|item| Some(item.split_once('=')?.0));
            let is_implied = |name: &&str| matches!(*name, "quality" | "onerror" | "upscale" | "anim");
            return Ok(Some((options.clone(), names.filter(|name| !is_implied(name)).collect())));
        };
        let without = |set: u32| {
            let (mut left, mut skipped) = (options.clone(), Skipped::default());
            for (_, (name, remove)) in RISKY.iter().enumerate().filter(|(at, _)| set >> at & 1 == 1) {
                remove(&mut left).then(|| skipped.add(name))?;
            }
            prepare(&container, &left, limits).is_ok().then_some((left, skipped))
        };
        let mut sets = Vec::from_iter(0..1_u32 << RISKY.len());
        sets.sort_by_key(|set| set.count_ones());
        Ok(sets.into_iter().find_map(without))
    });
    let Ok(Some((left, skipped))) = usable else { return Skipped::default() };
    *options = left;
    skipped
}

pub(crate) fn without_panic<T>(work: impl FnOnce() -> Result<T, ImageError>) -> Result<T, ImageError> {
    // Nothing that the work can change outlives it.
    panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|payload| {
        let text = payload.downcast_ref::<String>().map(String::as_str).or(payload.downcast_ref().copied());
        Err(ImageError::failed(format!("a codec panicked: {}", text.unwrap_or("no message"))))
    })
}

/// `None` if the original passes through.
fn prepare<'a>(
    original: &Container<'a>,
    options: &Options,
    limits: Limits,
) -> Result<Option<Job<'a>>, ImageError> {
    if stays_animated(original, options) {
        return Ok(None);
    }
    let format = options.format().unwrap_or(original.format);
    let mut decoder = decode::open(original.format, original.bytes)?;
    check_original(decoder.size(), original.format, limits.pixels_max)?;
    let plan = Plan::new(decoder.size(), original.orientation, options)?;
    let original_will_do = !needs_format(original, options)
        && !original.is_animated
        && original.can_lose_metadata()
        && !options.changes_pixels()
        && plan == Plan::new(decoder.size(), original.orientation, &Options::default())?;
    let divisor = decoder.reduce(plan.shrink());
    let is_pristine = !decoder.is_lossy() && !options.placeholder;
    let encoding = Encoding { format, quality: options.quality(), is_pristine };
    match check_plan(&plan, &*decoder, divisor, &encoding, limits) {
        Ok(memory_bytes) => {
            Ok(Some(Job { decoder, divisor, plan, encoding, original_will_do, memory_bytes }))
        }
        Err(_) if original_will_do => Ok(None),
        Err(error) => Err(error),
    }
}

/// A client that names one of the old formats may read no other. One that reads WebP or AVIF also reads the original.
fn needs_format(original: &Container, options: &Options) -> bool {
    options
        .format()
        .is_some_and(|format| format != original.format && !matches!(format, Format::Webp | Format::Avif))
}

/// A blur may be meant to hide something, so it is worth more than the motion.
fn stays_animated(original: &Container, options: &Options) -> bool {
    original.is_animated && !options.still && options.blur.is_none() && !needs_format(original, options)
}

fn transform_image(
    original: Container,
    options: &Options,
    limits: Limits,
) -> Result<Transformed, ImageError> {
    let Some(job) = prepare(&original, options, limits)? else { return Ok(pass_through(original)) };
    let picture = render(job.decoder, job.divisor, &job.plan, options)?;
    let (bytes, format) = encode(picture, &job.encoding)?;
    if job.original_will_do {
        let original_bytes = original.bytes.len();
        let passed = pass_through(original);
        let passed_bytes =
            if let Transformed::Made { bytes, .. } = &passed { bytes.len() } else { original_bytes };
        if passed_bytes <= bytes.len() {
            return Ok(passed);
        }
    }
    Ok(Transformed::Made { bytes, format })
}

/// The original's own pixels, without the metadata that could tell where they were taken.
fn pass_through(original: Container) -> Transformed {
    let format = original.format;
    original.without_metadata().map_or(Transformed::Unchanged, |bytes| Transformed::Made { bytes, format })
}

fn check_original(size: [u32; 2], format: Format, pixels_max: u64) -> Result<(), ImageError> {
    let [width, height] = size;
    if area(size) == 0 {
        return Err(ImageError::damaged(format, "its header gives no size"));
    }
    if area(size) > pixels_max || width.max(height) > ORIGINAL_SIDE_MAX {
        return Err(ImageError::TooManyPixels { width, height, side_max: ORIGINAL_SIDE_MAX, pixels_max });
    }
    Ok(())
}

/// Returns the memory that the plan needs.
fn check_plan(
    plan: &Plan,
    decoder: &dyn Decoder,
    divisor: u32,
    encoding: &Encoding,
    limits: Limits,
) -> Result<u64, ImageError> {
    for size @ [width, height] in [plan.canvas, plan.orientation.size(plan.scaled)] {
        if area(size) > RESULT_PIXELS_MAX || width.max(height) > RESULT_SIDE_MAX {
            let (side_max, pixels_max) = (RESULT_SIDE_MAX, RESULT_PIXELS_MAX);
            return Err(ImageError::ResultTooLarge { width, height, side_max, pixels_max });
        }
    }
    // The resizer scales the height first, so it holds a picture of the old width and the new height.
    let decoded = decoder.size().map(|side| side.div_ceil(divisor));
    let scaling = 4 * (area(decoded) + area([decoded[0], plan.scaled[1]]) + area(plan.scaled));
    let early = scaling.max(decoder.memory_bytes());
    let late = encoding.memory_bytes(area(plan.canvas), decoder.may_have_alpha() || !plan.fills_canvas());
    // They add up, because the allocator does not return the memory of the early steps at once.
    let needed = (early + late + BUFFER_BYTES).min(MEMORY_BYTES_MAX).max(early);
    let limit = limits.memory_bytes_max.min(MEMORY_BYTES_MAX);
    if needed > limit {
        return Err(ImageError::TooMuchMemory {
            needed_mib: needed.div_ceil(1 << 20),
            limit_mib: limit >> 20,
        });
    }
    Ok(needed)
}

/// Shrinks first, so that all other steps work on few pixels.
fn render(
    decoder: Box<dyn Decoder + '_>,
    divisor: u32,
    plan: &Plan,
    options: &Options,
) -> Result<Picture, ImageError> {
    let may_have_alpha = decoder.may_have_alpha();
    let (mut picture, colours) = decoder.decode()?;
    let is_opaque = !may_have_alpha || picture.is_opaque();
    let sigma = match options.blur {
        _ if options.placeholder => PLACEHOLDER_SIGMA,
        None => 0.0,
        Some(radius) => {
            0.5 + radius.pixels(plan.scaled[0].max(plan.scaled[1]).into()).min(BLUR_MAX.into()) / 2.0
        }
    };
    let mixes_pixels = plan.window.size != plan.scaled.map(f64::from) || sigma > 0.0 || options.sharpen > 0;
    let premultiplies = mixes_pixels && !is_opaque;
    if premultiplies {
        picture.premultiply()?;
    }
    let [at, size] =
        [plan.window.at, plan.window.size].map(|pair| pair.map(|side| side / f64::from(divisor)));
    picture = picture.resized(Rectangle { at, size }, plan.scaled)?.oriented(plan.orientation);
    if sigma > 0.0 {
        picture = effects::blur(picture, sigma);
    }
    if options.sharpen > 0 {
        picture = effects::sharpen(picture, options.sharpen);
    }
    if premultiplies {
        picture.unpremultiply()?;
    }
    colours.convert(&mut picture)?;
    if options.adjusts_colours() {
        effects::adjust(&mut picture, options);
    }
    if !plan.fills_canvas() {
        picture = picture.on_canvas(plan.canvas, plan.corner);
    }
    if let Some(background) = options.background.or((is_opaque && !plan.fills_canvas()).then_some([255; 4])) {
        picture.underlay(background);
    }
    Ok(picture)
}
