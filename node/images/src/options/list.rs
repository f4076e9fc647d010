//! Cloudflare's list of options, such as `width=400,format=auto`. With a few more names, it is also the canonical text.

use std::borrow::Cow;
use std::fmt;

use super::values::{self, Length, Place, Region, Shape, Share, Sides};
use super::{Auto, Fit, Options, Reading, Screen, Skipped};
use crate::orientation::Orientation;

/// The values of `fit`, and whether each enlarges a picture.
const FITS: [(&str, Fit, bool); 9] = [
    ("scale-down", Fit::Inside, false),
    ("scale-up", Fit::Enlarge, true),
    ("contain", Fit::Inside, true),
    ("cover", Fit::Crop, true),
    ("crop", Fit::Crop, false),
    ("aspect-crop", Fit::AspectCrop, false),
    ("pad", Fit::Pad, false),
    ("squeeze", Fit::Squeeze, true),
    ("outside", Fit::Outside, false),
];

/// The widths of `width=auto`: for a known viewport, and else for a mobile device and for any other.
const BREAKPOINTS: [u32; 4] = [320, 768, 960, 1200];
const DEVICE_WIDTHS: [u32; 2] = [768, 1200];
/// The name of a group is copied for each of its settings.
const GROUP_NAME_BYTES_MAX: usize = 40;

/// The options so far, and those that take effect only at the end, so that the order does not matter.
#[derive(Default)]
struct Reader {
    options: Options,
    dpr: Option<f64>,
    upscale: Option<bool>,
    flip: Orientation,
    /// `trim.width` and `trim.height`.
    kept: [Option<Length>; 2],
    is_by_screen: bool,
    breakpoints: Option<Vec<u32>>,
    device_widths: [Option<u32>; 2],
    skipped: Skipped,
}

impl Options {
    /// Reads the segment that follows `/cdn-cgi/image/`, or what `Display` wrote. Of a repeated option the last counts.
    pub fn from_list(list: &str, screen: Screen) -> Reading {
        let mut reader = Reader::default();
        for item in items(&with_plain_punctuation(list)) {
            // `gravity=(x=0,y=1)` stands for `gravity.x=0,gravity.y=1`.
            match item.strip_suffix(')').and_then(|item| item.split_once("=(")) {
                Some((name, group)) if name.len() <= GROUP_NAME_BYTES_MAX => {
                    items(group).for_each(|setting| reader.read_item(&format!("{name}.{setting}")))
                }
                _ => reader.read_item(item),
            }
        }
        reader.finish(screen)
    }
}

/// Some clients encode the punctuation of a list. Every hit of a variant reads its list, so an ordinary one is not copied.
fn with_plain_punctuation(list: &str) -> Cow<'_, str> {
    if !list.contains('%') {
        return list.into();
    }
    let escapes = [("%2c", ","), ("%3d", "="), ("%28", "("), ("%29", ")"), ("%20", " ")];
    escapes.iter().fold(list.to_ascii_lowercase(), |list, (from, to)| list.replace(from, to)).into()
}

/// Splits a list at its commas. A comma in parentheses or before a number is part of a value.
fn items(mut rest: &str) -> impl Iterator<Item = &str> {
    let is_number = |rest: &str| {
        rest.trim_start().starts_with(|first: char| first.is_ascii_digit() || first == '.')
            && rest.bytes().find(|byte| b",=".contains(byte)) != Some(b'=')
    };
    std::iter::from_fn(move || {
        let mut depth = 0_usize;
        let end = rest.bytes().enumerate().position(|(at, byte)| {
            depth = (depth + usize::from(byte == b'(')).saturating_sub(usize::from(byte == b')'));
            byte == b',' && depth == 0 && !is_number(&rest[at + 1..])
        });
        let item = (!rest.is_empty()).then(|| &rest[..end.unwrap_or(rest.len())])?;
        rest = rest.get(item.len() + 1..).unwrap_or_default();
        Some(item)
    })
}

impl Reader {
    fn read_item(&mut self, item: &str) {
        let (name, value) = item.split_once('=').unwrap_or((item, "true"));
        if let (Some(name), Some(value)) = (values::decoded(name), values::decoded(value))
            && self.read(&name, &value).is_none()
        {
            self.skipped.add(&name);
        }
    }

    /// `None` if the option or its value is of no use. It then changes nothing.
    fn read(&mut self, name: &str, value: &str) -> Option<()> {
        let options = &mut self.options;
        let pixels = |text: &str| text.parse::<u16>().ok().filter(|&pixels| pixels > 0).map(u32::from);
        match name {
            "width" | "w" => {
                (options.size[0], self.is_by_screen) = (Length::parse_side(value)?, value == "auto")
            }
            _ if let Some(setting) =
                ["width.", "w.", "w"].iter().find_map(|start| name.strip_prefix(start)) =>
            {
                match setting {
                    "mode" | "m" if value == "auto" => self.is_by_screen = true,
                    "breakpoints" | "bp" | "b" => {
                        let widths = values::parts(value.trim_matches(['(', ')'])).map(pixels);
                        self.breakpoints = Some(widths.collect::<Option<_>>()?);
                    }
                    "mobile" | "mb" => self.device_widths[0] = Some(pixels(value)?),
                    "desktop" | "dt" => self.device_widths[1] = Some(pixels(value)?),
                    _ => return None,
                }
            }
            "height" | "h" => options.size[1] = Length::parse_side(value)?,
            "dpr" => self.dpr = Some(values::dpr(value)?),
            "fit" | "fit.mode" => {
                (_, options.fit, options.upscale) = *FITS.iter().find(|fit| fit.0 == value)?
            }
            "upscale" | "fit.upscale" if value == "interpolate" => {}
            "upscale" => self.upscale = Some(values::boolean(value)?),
            "gravity" | "g" => options.gravity = Some(values::gravity(value)?),
            "gravity.x" | "gravity.y" | "g.x" | "g.y" => {
                let share = Share::parse(value)?;
                options.gravity.get_or_insert([Share::HALF; 2])[usize::from(name.ends_with(".y"))] = share;
            }
            "trim" => options.trim = Some(Sides::parse(value)?),
            "trim.top" | "trim.right" | "trim.bottom" | "trim.left" => {
                let length = Length::parse(value)?;
                let sides = options.trim.get_or_insert(Sides([Length::ZERO; 4]));
                let before =
                    ["top", "right", "bottom", "left"].iter().take_while(|side| !name.ends_with(**side));
                sides.0[before.count()] = length;
            }
            "trim.width" => self.kept[0] = Length::parse_side(value)?,
            "trim.height" => self.kept[1] = Length::parse_side(value)?,
            "precrop" => options.precrop = Some(Region::parse(value)?),
            "crop" => options.crop = Some(Region::parse(value)?),
            "pad" => options.pad = Some(Sides::parse(value)?),
            "canvas" => options.canvas = Some(Region::parse(value)?),
            "rotate" => {
                let degrees = value.parse::<i16>().ok().filter(|degrees| degrees % 90 == 0);
                options.orientation.turns = (degrees? / 90).rem_euclid(4) as u8;
            }
            "flip" => self.flip = flip(value)?,
            "background" => options.background = Some(values::colour(value)?),
            "blur" => options.blur = values::blur(value)?,
            "sharpen" => options.sharpen = values::hundredths(value)?,
            // For these three, Cloudflare reads 0 as no change.
            "brightness" => {
                options.brightness = Some(values::hundredths(value)?).filter(|&factor| factor > 0)
            }
            "contrast" => options.contrast = Some(values::hundredths(value)?).filter(|&factor| factor > 0),
            "gamma" => options.gamma = Some(values::hundredths(value)?).filter(|&factor| factor > 0),
            "saturation" => options.saturation = Some(values::hundredths(value)?),
            "anim" => options.still = !values::boolean(value)?,
            "placeholder" => options.placeholder = values::boolean(value)?,
            "format" | "f" if value == "auto" => (options.format, options.auto) = (None, Auto::Any),
            "format" | "f" => (options.format, options.auto) = (Some(values::format(value)?), Auto::None),
            "auto" => options.auto = values::auto(value)?,
            "quality" | "q" => options.quality = Some(values::quality(value)?),
            "auto-quality" => options.auto_quality = Some(values::quality(value)?),
            "onerror" if value == "redirect" => options.falls_back = true,
            "metadata" if value == "none" => {}
            _ => return None,
        }
        Some(())
    }

    fn finish(self, screen: Screen) -> Reading {
        let mut options = self.options;
        if self.is_by_screen {
            let (steps, device) =
                (self.breakpoints.as_deref().unwrap_or(&BREAKPOINTS), usize::from(!screen.is_mobile));
            let of_device = self.device_widths[device].unwrap_or(DEVICE_WIDTHS[device]);
            let of_viewport = screen.viewport_width.and_then(|width| super::rounded_up(width, steps));
            options.size[0] = Some(Length::Pixels(of_viewport.unwrap_or(of_device)));
        }
        options.upscale = self.upscale.unwrap_or(options.upscale);
        options.orientation = self.flip.then(options.orientation);
        if self.kept != [None, None] {
            let size = self.kept.map(|side| side.unwrap_or(Length::WHOLE));
            options.crop = Some(Region { shape: Shape::Size(size), place: [Place::At(Length::ZERO); 2] });
        }
        options.scale(self.dpr.unwrap_or(1.0));
        Reading {
            options: options.normalised(),
            skipped: self.skipped,
            rest: String::new(),
            is_by_screen: self.is_by_screen,
        }
    }
}

pub(super) fn flip(text: &str) -> Option<Orientation> {
    Orientation::from_exif(match text {
        "h" => 2,
        "hv" | "vh" => 3,
        "v" => 4,
        _ => return None,
    })
}

/// The canonical list: ASCII without spaces or slashes, which [`Options::from_list`] reads back to an equal value.
impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut list = Writer { f, separator: "" };
        let fits = FITS.iter().filter(|fit| fit.1 == self.fit);
        let &(fit, _, upscales) = fits.max_by_key(|fit| fit.2 == self.upscale).expect("each fit has a name");
        let factor = |hundredths: u16| f64::from(hundredths) / 100.0;
        list.add("width", self.size[0])?;
        list.add("height", self.size[1])?;
        list.add("fit", (fit != FITS[0].0).then_some(fit))?;
        list.add("upscale", (upscales != self.upscale).then_some(self.upscale))?;
        list.add("gravity", self.gravity.map(|[x, y]| format!("{}x{}", x.of(1.0), y.of(1.0))))?;
        list.add("precrop", self.precrop)?;
        list.add("trim", self.trim)?;
        list.add("crop", self.crop)?;
        list.add("flip", self.orientation.mirrored.then_some("h"))?;
        list.add("rotate", Some(u16::from(self.orientation.turns) * 90).filter(|&degrees| degrees > 0))?;
        list.add("pad", self.pad)?;
        list.add("canvas", self.canvas)?;
        list.add("background", self.background.map(|colour| format!("{:08x}", u32::from_be_bytes(colour))))?;
        list.add("blur", self.blur)?;
        list.add("sharpen", (self.sharpen > 0).then_some(factor(self.sharpen)))?;
        list.add("brightness", self.brightness.map(factor))?;
        list.add("contrast", self.contrast.map(factor))?;
        list.add("gamma", self.gamma.map(factor))?;
        list.add("saturation", self.saturation.map(factor))?;
        list.add("anim", self.still.then_some(false))?;
        list.add("placeholder", self.placeholder.then_some(true))?;
        list.add("format", self.format.map(|format| format.name()))?;
        match self.auto {
            Auto::None => {}
            Auto::Only(format) => list.add("auto", Some(format.name()))?,
            Auto::Any if self.format.is_none() => list.add("format", Some("auto"))?,
            Auto::Any => list.add("auto", Some("webp;avif"))?,
        }
        list.add("quality", self.quality)?;
        list.add("auto-quality", self.auto_quality)?;
        list.add("onerror", self.falls_back.then_some("redirect"))
    }
}

struct Writer<'a, 'b> {
    f: &'a mut fmt::Formatter<'b>,
    separator: &'static str,
}

impl Writer<'_, '_> {
    fn add(&mut self, name: &str, value: Option<impl fmt::Display>) -> fmt::Result {
        let Some(value) = value else { return Ok(()) };
        write!(self.f, "{}{name}={value}", std::mem::replace(&mut self.separator, ","))
    }
}
