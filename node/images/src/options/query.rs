//! Fastly's query parameters, such as `?width=400&auto=webp`.

use super::values::{self, Length, Region, Sides};
use super::{Auto, Fit, Options, Reading, Skipped, list};
use crate::Format;
use crate::orientation::Orientation;

/// The parameters that ask for a variant.
#[rustfmt::skip]
const NAMES: [&str; 23] = [
    "auto", "bg-color", "blur", "brightness", "canvas", "contrast", "crop", "dpr", "fit", "format", "frame", "height",
    "optimize", "orient", "pad", "placeholder", "precrop", "quality", "saturation", "sharpen", "trim", "trim-color", "width",
];

/// The parameters that belong to the image only beside one of the others.
const COMPANIONS: [&str; 4] = ["disable", "enable", "metadata", "resize-filter"];

#[derive(Default)]
struct Reader {
    options: Options,
    dpr: Option<f64>,
    lossless: bool,
}

impl Options {
    /// Reads a query without its `?`. Returns `None` if no parameter concerns an image.
    pub fn from_query(query: &str) -> Option<Reading> {
        query.split('&').any(|parameter| asks_for_variant(split(parameter))).then_some(())?;
        // Without `fit`, Fastly gives a picture exactly the width and the height.
        let mut reader =
            Reader { options: Self { fit: Fit::Squeeze, ..Self::default() }, ..Reader::default() };
        let (mut rest, mut skipped) = (Vec::new(), Skipped::default());
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = split(parameter);
            if !asks_for_variant((name, value)) && !COMPANIONS.contains(&name) {
                rest.push(parameter);
            } else if values::decoded(value).is_some_and(|value| reader.read(name, &value).is_none()) {
                skipped.add(name);
            }
        }
        Some(Reading { options: reader.finish(), skipped, rest: rest.join("&"), is_by_screen: false })
    }
}

/// With another value, `bw` belongs to the application.
fn asks_for_variant((name, value): (&str, &str)) -> bool {
    NAMES.contains(&name) || (name == "bw" && (value.starts_with("threshold") || value == "atkinson"))
}

fn split(parameter: &str) -> (&str, &str) {
    parameter.split_once('=').unwrap_or((parameter, "true"))
}

impl Reader {
    /// `None` if the parameter or its value is of no use. It then changes nothing.
    fn read(&mut self, name: &str, value: &str) -> Option<()> {
        let options = &mut self.options;
        match name {
            "width" => options.size[0] = Length::parse_side(value)?,
            "height" => options.size[1] = Length::parse_side(value)?,
            "dpr" => self.dpr = Some(values::dpr(value)?),
            "fit" => {
                options.fit = match value {
                    "bounds" => Fit::Inside,
                    "cover" => Fit::Outside,
                    "crop" => Fit::AspectCrop,
                    _ => return None,
                }
            }
            "enable" | "disable" if values::parts(value).any(|part| part == "upscale") => {
                options.upscale = name == "enable"
            }
            "trim" => options.trim = Some(Sides::parse(value)?),
            "precrop" => options.precrop = Some(Region::parse(value)?),
            "crop" => options.crop = Some(Region::parse(value)?),
            "pad" => options.pad = Some(Sides::parse(value)?),
            "canvas" => options.canvas = Some(Region::parse(value)?),
            "orient" => options.orientation = orientation(value)?,
            "bg-color" => options.background = Some(values::colour(value)?),
            "blur" => options.blur = values::blur(value)?,
            "sharpen" => {
                let amount = values::parts(value).find_map(|part| part.strip_prefix('a'));
                options.sharpen = values::hundredths(amount?)?;
            }
            "brightness" => options.brightness = Some(factor(value)?.max(1)),
            "contrast" => options.contrast = Some(factor(value)?.max(1)),
            "saturation" => options.saturation = Some(factor(value)?),
            "frame" if value == "1" => options.still = true,
            "placeholder" => options.placeholder = values::boolean(value)?,
            "format" if value == "auto" => options.auto = Auto::Any,
            "format" if value == "webpll" => (options.format, self.lossless) = (Some(Format::Webp), true),
            "format" => options.format = Some(values::format(value)?),
            "auto" => options.auto = values::auto(value)?,
            "quality" => {
                let qualities: Vec<_> =
                    values::parts(value).take(2).map(values::quality).collect::<Option<_>>()?;
                (options.quality, options.auto_quality) =
                    (qualities.first().copied(), qualities.get(1).copied());
            }
            "resize-filter" if matches!(value, "lanczos" | "lanczos3") => {}
            _ => return None,
        }
        Some(())
    }

    fn finish(self) -> Options {
        let mut options = self.options;
        if self.lossless {
            options.quality = Some(100);
        }
        options.scale(self.dpr.unwrap_or(1.0));
        options.normalised()
    }
}

fn orientation(text: &str) -> Option<Orientation> {
    match text {
        "r" => Orientation::from_exif(6),
        "l" => Orientation::from_exif(8),
        _ => list::flip(text).or_else(|| Orientation::from_exif(text.parse().ok()?)),
    }
}

/// Reads a change in percent as a factor in hundredths.
fn factor(text: &str) -> Option<u16> {
    Some((values::number(text, -100.0..=100.0)? + 100.0).round() as u16)
}
