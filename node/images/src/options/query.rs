//! Fastly's query parameters, such as `?width=400&auto=webp`.

use super::values::{self, Length, Parsed, Region, Sides};
use super::{Auto, Fit, Options, list};
use crate::orientation::Orientation;
use crate::{Format, OptionError};

/// The parameters that ask for a variant.
#[rustfmt::skip]
const NAMES: [&str; 22] = [
    "auto", "bg-color", "blur", "brightness", "canvas", "contrast", "crop", "dpr", "fit", "format", "frame", "height",
    "optimize", "orient", "pad", "placeholder", "precrop", "quality", "saturation", "sharpen", "trim", "width",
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
    /// Reads a query without its `?`. Returns the options and the other parameters as they were written, or `None` if no
    /// parameter concerns an image.
    pub fn from_query(query: &str) -> Result<Option<(Self, String)>, OptionError> {
        if !query.split('&').any(|parameter| NAMES.contains(&split(parameter).0)) {
            return Ok(None);
        }
        // Without `fit`, Fastly gives a picture exactly the width and the height.
        let mut reader =
            Reader { options: Self { fit: Fit::Squeeze, ..Self::default() }, ..Reader::default() };
        let mut rest = Vec::new();
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = split(parameter);
            if !NAMES.contains(&name) && !COMPANIONS.contains(&name) {
                rest.push(parameter);
            } else if let Some(value) = values::decoded(value) {
                reader.read(name, &value).map_err(|expected| values::refused(name, &value, expected))?;
            }
        }
        Ok(Some((reader.finish(), rest.join("&"))))
    }
}

fn split(parameter: &str) -> (&str, &str) {
    parameter.split_once('=').unwrap_or((parameter, "true"))
}

impl Reader {
    fn read(&mut self, name: &str, value: &str) -> Parsed<()> {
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
                    _ => return Err("bounds, cover or crop"),
                }
            }
            "enable" | "disable" if values::parts(value).any(|part| part == "upscale") => {
                options.upscale = name == "enable"
            }
            "trim" => options.trim = Some(Sides::parse(value)?),
            "crop" | "precrop" if options.crop.is_some() => return Err("one region in a URL"),
            "crop" | "precrop" => options.crop = Some(Region::parse(value)?),
            "pad" => options.pad = Some(Sides::parse(value)?),
            "canvas" => options.canvas = Some(Region::parse(value)?),
            "orient" => {
                options.orientation = orientation(value).ok_or("r, l, h, v, hv or a number from 1 to 8")?
            }
            "bg-color" => options.background = Some(values::colour(value)?),
            "blur" => {
                options.blur =
                    values::number(value, 0.0..=1000.0, "a radius from 0 to 1000")?.ceil().min(250.0) as u16
            }
            "sharpen" => {
                let amount = values::parts(value).find_map(|part| part.strip_prefix('a'));
                options.sharpen = values::hundredths(amount.ok_or("an amount, as in a5,r2,t0")?)?;
            }
            "brightness" => options.brightness = Some(factor(value)?.max(1)),
            "contrast" => options.contrast = Some(factor(value)?.max(1)),
            "saturation" => options.saturation = Some(factor(value)?),
            "frame" if value == "1" => options.still = true,
            "frame" => return Err("1"),
            "placeholder" => options.placeholder = values::boolean(value)?,
            "format" if value == "auto" => options.auto = Auto::Any,
            "format" if value == "webpll" => (options.format, self.lossless) = (Some(Format::Webp), true),
            "format" => options.format = Some(values::format(value)?),
            "auto" => options.auto = values::auto(value)?,
            "quality" => {
                let (first, second) = value.split_once(',').map_or((value, None), |(a, b)| (a, Some(b)));
                options.quality = Some(values::quality(first)?);
                options.auto_quality = second.map(values::quality).transpose()?;
            }
            _ => {}
        }
        Ok(())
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
fn factor(text: &str) -> Parsed<u16> {
    Ok((values::number(text, -100.0..=100.0, "a number from -100 to 100")? + 100.0).round() as u16)
}
