//! The values of options, as both styles of URL write them. A parser's error says what it expects.

use std::borrow::Cow;
use std::fmt;
use std::ops::RangeInclusive;

use super::Auto;
use crate::{Format, OptionError};

pub(super) type Parsed<T> = Result<T, &'static str>;

const LENGTH_MAX: u32 = 65_535;
const QUOTED_CHARS_MAX: usize = 40;

/// A part of a whole, in ten-thousandths.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Share(u32);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Length {
    Pixels(u32),
    /// Of the picture's side in the same direction.
    Share(Share),
}

/// Top, right, bottom and left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sides(pub [Length; 4]);

/// A rectangle that is cut out of a picture, or laid under it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Region {
    pub shape: Shape,
    pub place: [Place; 2],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    Size([Length; 2]),
    /// In hundredths.
    Ratio([u32; 2]),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// The distance from the left or the top.
    At(Length),
    /// How much of the free space lies to the left or above.
    Offset(Share),
}

impl Share {
    pub const HALF: Self = Self(5_000);

    fn new(fraction: f64) -> Self {
        Self((fraction * 10_000.0).round() as u32)
    }

    pub(super) fn parse(text: &str) -> Parsed<Self> {
        Ok(Self::new(number(text, 0.0..=1.0, "a number from 0 to 1")?))
    }

    pub fn of(self, whole: f64) -> f64 {
        whole * f64::from(self.0) / 10_000.0
    }

    fn percent(self) -> f64 {
        f64::from(self.0) / 100.0
    }
}

impl Length {
    pub(super) const ZERO: Self = Self::Pixels(0);
    pub(super) const WHOLE: Self = Self::Share(Share(10_000));

    /// Reads pixels, a fraction below 1, or a percentage such as `50p`.
    pub(super) fn parse(text: &str) -> Parsed<Self> {
        const EXPECTED: &str = "up to 65535 pixels, a fraction below 1 or a percentage such as 50p";
        let share = match text.strip_suffix('p') {
            Some(percent) => Share::new(number(percent, 0.0..=1000.0, EXPECTED)? / 100.0),
            None => match number(text.trim_end_matches("px"), 0.0..=f64::from(LENGTH_MAX), EXPECTED)? {
                fraction @ ..1.0 => Share::new(fraction),
                pixels => return Ok(Self::Pixels(pixels.round() as u32)),
            },
        };
        Ok(if share.0 == 0 { Self::ZERO } else { Self::Share(share) })
    }

    /// Reads a side of the box, which `0` and `auto` leave open.
    pub(super) fn parse_side(text: &str) -> Parsed<Option<Self>> {
        if text == "auto" {
            return Ok(None);
        }
        Ok(Some(Self::parse(text)?).filter(|&length| length != Self::ZERO))
    }

    /// The whole pixels that this is in a picture with such a side.
    pub fn pixels(self, side: f64) -> f64 {
        match self {
            Self::Pixels(pixels) => f64::from(pixels),
            Self::Share(share) => share.of(side).round(),
        }
    }

    pub(super) fn times(self, factor: f64) -> Self {
        let scaled = |value: u32, max: u32| ((f64::from(value) * factor).round() as u32).clamp(1, max);
        match self {
            Self::ZERO => self,
            Self::Pixels(pixels) => Self::Pixels(scaled(pixels, LENGTH_MAX)),
            Self::Share(share) => Self::Share(Share(scaled(share.0, 100_000))),
        }
    }
}

impl Sides {
    /// Reads one to four lengths, in the order of CSS.
    pub(super) fn parse(text: &str) -> Parsed<Self> {
        let lengths = parts(text).take(5).map(Length::parse).collect::<Parsed<Vec<_>>>()?;
        Ok(Self(match lengths[..] {
            [all] => [all; 4],
            [top, right] => [top, right, top, right],
            [top, right, bottom] => [top, right, bottom, right],
            [top, right, bottom, left] => [top, right, bottom, left],
            _ => return Err("one to four lengths"),
        }))
    }

    /// The pixels to the left and above, and those to the right and below, for a picture of this size.
    pub fn pixels(self, [width, height]: [f64; 2]) -> [[f64; 2]; 2] {
        let [top, right, bottom, left] = self.0;
        [[left, top], [right, bottom]].map(|[x, y]| [x.pixels(width), y.pixels(height)])
    }
}

impl Region {
    /// Reads `640,480` or `4:3`, and then any of `x10`, `y10`, `offset-x25` and `offset-y25`.
    pub(super) fn parse(text: &str) -> Parsed<Self> {
        const EXPECTED: &str =
            "a size such as 640,480 or a ratio such as 4:3, and then x, y, offset-x or offset-y";
        let mut parts = parts(text);
        let first = parts.next().ok_or(EXPECTED)?;
        let shape = match first.split_once(':') {
            Some((width, height)) => {
                let term = |text| number(text, 0.01..=f64::from(LENGTH_MAX), EXPECTED);
                Shape::Ratio([term(width)?, term(height)?].map(|term| (term * 100.0).round() as u32))
            }
            None => {
                let side = |text: Option<&str>| Length::parse_side(text?).ok()?;
                Shape::Size([side(Some(first)).ok_or(EXPECTED)?, side(parts.next()).ok_or(EXPECTED)?])
            }
        };
        let mut place = [Place::Offset(Share::HALF); 2];
        for part in parts.filter(|part| !matches!(*part, "smart" | "safe")) {
            let offset = part.strip_prefix("offset-");
            let (axis, value) = offset.unwrap_or(part).split_at_checked(1).ok_or(EXPECTED)?;
            let axis = ["x", "y"].iter().position(|&name| name == axis).ok_or(EXPECTED)?;
            place[axis] = match offset {
                Some(_) => Place::Offset(Share::new(number(value, 0.0..=100.0, EXPECTED)? / 100.0)),
                None => Place::At(Length::parse(value)?),
            };
        }
        Ok(Self { shape, place })
    }

    /// Multiplies what is given in pixels. Shares follow the picture by themselves.
    pub(super) fn times(mut self, factor: f64) -> Self {
        let scaled = |length| if let Length::Pixels(_) = length { length.times(factor) } else { length };
        if let Shape::Size(size) = &mut self.shape {
            *size = size.map(scaled);
        }
        self.place =
            self.place.map(|place| if let Place::At(at) = place { Place::At(scaled(at)) } else { place });
        self
    }
}

impl fmt::Display for Length {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pixels(pixels) => write!(f, "{pixels}"),
            Self::Share(share) => write!(f, "{}p", share.percent()),
        }
    }
}

impl fmt::Display for Sides {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [top, right, bottom, left] = self.0;
        write!(f, "{top};{right};{bottom};{left}")
    }
}

impl fmt::Display for Region {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.shape {
            Shape::Size([width, height]) => write!(f, "{width};{height}")?,
            Shape::Ratio([width, height]) => {
                write!(f, "{}:{}", f64::from(width) / 100.0, f64::from(height) / 100.0)?
            }
        }
        ["x", "y"].iter().zip(self.place).try_for_each(|(axis, place)| match place {
            Place::Offset(Share::HALF) => Ok(()),
            Place::Offset(share) => write!(f, ";offset-{axis}{}", share.percent()),
            Place::At(length) => write!(f, ";{axis}{length}"),
        })
    }
}

/// Decodes a value. `None` is what scripts write for a value that they do not have.
pub(super) fn decoded(value: &str) -> Option<Cow<'_, str>> {
    let value: Cow<str> = if value.bytes().any(|byte| matches!(byte, b'%' | b'+' | b'A'..=b'Z')) {
        let value = value.replace('+', " ");
        percent_encoding::percent_decode_str(&value).decode_utf8_lossy().trim().to_ascii_lowercase().into()
    } else {
        value.trim().into()
    };
    (!matches!(&*value, "" | "undefined" | "null" | "nan")).then_some(value)
}

pub(super) fn refused(name: &str, value: &str, expected: &'static str) -> OptionError {
    OptionError::Value { name: quoted(name), value: quoted(value), expected }
}

pub(super) fn quoted(text: &str) -> String {
    text.chars().take(QUOTED_CHARS_MAX).collect()
}

/// The parts of a value. A list separates them by semicolons, and a query by commas.
pub(super) fn parts(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', ';']).map(str::trim)
}

pub(super) fn number(text: &str, range: RangeInclusive<f64>, expected: &'static str) -> Parsed<f64> {
    text.parse().ok().filter(|number| range.contains(number)).ok_or(expected)
}

pub(super) fn hundredths(text: &str) -> Parsed<u16> {
    Ok((number(text, 0.0..=10.0, "a number from 0 to 10")? * 100.0).round() as u16)
}

pub(super) fn dpr(text: &str) -> Parsed<f64> {
    number(text, 0.1..=10.0, "a number from 0.1 to 10")
}

pub(super) fn boolean(text: &str) -> Parsed<bool> {
    match text {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err("true or false"),
    }
}

pub(super) fn quality(text: &str) -> Parsed<u8> {
    const EXPECTED: &str = "a number from 1 to 100, high, medium-high, medium-low or low";
    Ok(match text {
        "high" => 90,
        "medium-high" => 80,
        "medium-low" => 65,
        "low" => 50,
        _ => number(text, 1.0..=100.0, EXPECTED)?.round() as u8,
    })
}

pub(super) fn format(text: &str) -> Parsed<Format> {
    match text {
        "jpeg" | "jpg" | "baseline-jpeg" | "bjpg" | "pjpg" => Ok(Format::Jpeg),
        "png" | "png8" => Ok(Format::Png),
        "gif" => Ok(Format::Gif),
        "webp" | "webply" => Ok(Format::Webp),
        "avif" => Ok(Format::Avif),
        _ => Err("auto, avif, webp, jpeg, png or gif"),
    }
}

pub(super) fn auto(text: &str) -> Parsed<Auto> {
    parts(text).try_fold(Auto::None, |auto, name| {
        let named = match name {
            "webp" => Auto::Only(Format::Webp),
            "avif" => Auto::Only(Format::Avif),
            _ => return Err("webp, avif or both"),
        };
        Ok(if auto == Auto::None || auto == named { named } else { Auto::Any })
    })
}

/// Reads a side or a point such as `0.5x0.2`. Nothing looks for the subject of a picture, so `auto` is the centre.
pub(super) fn gravity(text: &str) -> Parsed<[Share; 2]> {
    const EXPECTED: &str = "auto, left, right, top, bottom or a point such as 0.5x0.2";
    let point = match text {
        "auto" | "face" | "side" | "center" | "centre" => [0.5, 0.5],
        "left" => [0.0, 0.5],
        "right" => [1.0, 0.5],
        "top" => [0.5, 0.0],
        "bottom" => [0.5, 1.0],
        _ => {
            let (x, y) = text.split_once('x').ok_or(EXPECTED)?;
            [number(x, 0.0..=1.0, EXPECTED)?, number(y, 0.0..=1.0, EXPECTED)?]
        }
    };
    Ok(point.map(Share::new))
}

/// Reads red, green, blue and alpha from hexadecimal digits, `rgb(…)`, `255,0,0,0.5` or a basic name of CSS.
pub(super) fn colour(text: &str) -> Parsed<[u8; 4]> {
    const EXPECTED: &str = "a colour such as ff8000, rgb(255 128 0) or white";
    #[rustfmt::skip]
    const NAMES: [(&str, &str); 19] = [
        ("aqua", "0ff"), ("black", "000"), ("blue", "00f"), ("fuchsia", "f0f"), ("gray", "808080"), ("green", "008000"),
        ("grey", "808080"), ("lime", "0f0"), ("maroon", "800000"), ("navy", "000080"), ("olive", "808000"),
        ("orange", "ffa500"), ("purple", "800080"), ("red", "f00"), ("silver", "c0c0c0"), ("teal", "008080"),
        ("transparent", "0000"), ("white", "fff"), ("yellow", "ff0"),
    ];
    let text = NAMES.iter().find(|(name, _)| *name == text).map_or(text, |(_, digits)| digits);
    let mut colour = [255; 4];
    let digits: Option<Vec<u32>> =
        text.trim_start_matches('#').chars().map(|digit| digit.to_digit(16)).collect();
    if let Some(digits) = digits {
        let width = match digits.len() {
            3 | 4 => 1,
            6 | 8 => 2,
            _ => return Err(EXPECTED),
        };
        for (channel, digits) in colour.iter_mut().zip(digits.chunks(width)) {
            *channel = (digits[0] * 16 + digits[width - 1]) as u8;
        }
        return Ok(colour);
    }
    let inner = text.trim_start_matches("rgba(").trim_start_matches("rgb(").trim_end_matches(')');
    let terms: Vec<&str> = inner.split([',', ' ', '/']).filter(|term| !term.is_empty()).collect();
    if !matches!(terms.len(), 3 | 4) {
        return Err(EXPECTED);
    }
    for ((channel, term), whole) in colour.iter_mut().zip(terms).zip([255.0, 255.0, 255.0, 1.0]) {
        let (term, whole) = term.strip_suffix('%').map_or((term, whole), |percent| (percent, 100.0));
        *channel = (number(term, 0.0..=whole, EXPECTED)? / whole * 255.0).round() as u8;
    }
    Ok(colour)
}
