//! The values of options, as both styles of URL write them. A parser returns `None` for what it cannot use.

use std::borrow::Cow;
use std::fmt;
use std::ops::RangeInclusive;

use super::Auto;
use crate::Format;

const LENGTH_MAX: u32 = 65_535;
pub(crate) const BLUR_MAX: u32 = 250;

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

    pub(super) fn parse(text: &str) -> Option<Self> {
        Some(Self::new(number(text, 0.0..=1.0)?))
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
    pub(super) fn parse(text: &str) -> Option<Self> {
        let share = match text.strip_suffix('p') {
            Some(percent) => Share::new(number(percent, 0.0..=1000.0)? / 100.0),
            None => match number(text.trim_end_matches("px"), 0.0..=f64::from(LENGTH_MAX))? {
                fraction @ ..1.0 => Share::new(fraction),
                pixels => return Some(Self::Pixels(pixels.round() as u32)),
            },
        };
        Some(if share.0 == 0 { Self::ZERO } else { Self::Share(share) })
    }

    /// Reads a side of the box, which `0` and `auto` leave open.
    pub(super) fn parse_side(text: &str) -> Option<Option<Self>> {
        if text == "auto" {
            return Some(None);
        }
        Some(Some(Self::parse(text)?).filter(|&length| length != Self::ZERO))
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
    pub(super) fn parse(text: &str) -> Option<Self> {
        let lengths = parts(text).take(5).map(Length::parse).collect::<Option<Vec<_>>>()?;
        Some(Self(match lengths[..] {
            [all] => [all; 4],
            [top, right] => [top, right, top, right],
            [top, right, bottom] => [top, right, bottom, right],
            [top, right, bottom, left] => [top, right, bottom, left],
            _ => return None,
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
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = parts(text);
        let first = parts.next()?;
        let shape = match first.split_once(':') {
            Some((width, height)) => {
                let term = |text| number(text, 0.01..=f64::from(LENGTH_MAX));
                Shape::Ratio([term(width)?, term(height)?].map(|term| (term * 100.0).round() as u32))
            }
            None => {
                let side = |text: Option<&str>| Length::parse_side(text?)?;
                Shape::Size([side(Some(first))?, side(parts.next())?])
            }
        };
        let mut place = [Place::Offset(Share::HALF); 2];
        for part in parts.filter(|part| !matches!(*part, "smart" | "safe")) {
            let offset = part.strip_prefix("offset-");
            let (axis, value) = offset.unwrap_or(part).split_at_checked(1)?;
            let axis = ["x", "y"].iter().position(|&name| name == axis)?;
            place[axis] = match offset {
                Some(_) => Place::Offset(Share::new(number(value, 0.0..=100.0)? / 100.0)),
                None => Place::At(Length::parse(value)?),
            };
        }
        Some(Self { shape, place })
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

/// The parts of a value. A list separates them by semicolons, and a query by commas.
pub(super) fn parts(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', ';']).map(str::trim)
}

pub(super) fn number(text: &str, range: RangeInclusive<f64>) -> Option<f64> {
    text.parse().ok().filter(|number| range.contains(number))
}

pub(super) fn hundredths(text: &str) -> Option<u16> {
    Some((number(text, 0.0..=10.0)? * 100.0).round() as u16)
}

/// A radius beyond the limit is not skipped, because it may be meant to hide something.
pub(super) fn blur(text: &str) -> Option<Option<Length>> {
    let radius = match text.strip_suffix('p') {
        Some(_) => Length::parse(text)?,
        None => Length::Pixels((number(text, 0.0..=f64::MAX)?.ceil() as u32).min(BLUR_MAX)),
    };
    Some((radius != Length::ZERO).then_some(radius))
}

pub(super) fn dpr(text: &str) -> Option<f64> {
    number(text, 0.1..=10.0)
}

pub(super) fn boolean(text: &str) -> Option<bool> {
    match text {
        "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

pub(super) fn quality(text: &str) -> Option<u8> {
    Some(match text {
        "high" => 90,
        "medium-high" => 80,
        "medium-low" => 65,
        "low" => 50,
        _ => (number(text, 0.0..=100.0)?.round() as u8).max(1),
    })
}

pub(super) fn format(text: &str) -> Option<Format> {
    match text {
        "jpeg" | "jpg" | "baseline-jpeg" | "bjpg" | "pjpg" => Some(Format::Jpeg),
        "png" | "png8" => Some(Format::Png),
        "gif" => Some(Format::Gif),
        "webp" | "webply" => Some(Format::Webp),
        "avif" => Some(Format::Avif),
        _ => None,
    }
}

pub(super) fn auto(text: &str) -> Option<Auto> {
    parts(text).try_fold(Auto::None, |auto, name| {
        let named = match name {
            "webp" => Auto::Only(Format::Webp),
            "avif" => Auto::Only(Format::Avif),
            _ => return None,
        };
        Some(if auto == Auto::None || auto == named { named } else { Auto::Any })
    })
}

/// Reads a side or a point such as `0.5x0.2`. Nothing looks for the subject of a picture, as `auto` and `face` ask.
pub(super) fn gravity(text: &str) -> Option<[Share; 2]> {
    let point = match text {
        "center" | "centre" => [0.5, 0.5],
        "left" => [0.0, 0.5],
        "right" => [1.0, 0.5],
        "top" => [0.5, 0.0],
        "bottom" => [0.5, 1.0],
        _ => {
            let (x, y) = text.split_once('x')?;
            [number(x, 0.0..=1.0)?, number(y, 0.0..=1.0)?]
        }
    };
    Some(point.map(Share::new))
}

/// Reads red, green, blue and alpha from hexadecimal digits, `rgb(…)`, `255,0,0,0.5` or a name of CSS.
pub(super) fn colour(text: &str) -> Option<[u8; 4]> {
    let text = COLOURS.split(' ').find_map(|pair| pair.strip_prefix(text)?.strip_prefix('=')).unwrap_or(text);
    let mut colour = [255; 4];
    let digits: Option<Vec<u32>> =
        text.trim_start_matches('#').chars().map(|digit| digit.to_digit(16)).collect();
    if let Some(digits) = digits {
        let width = match digits.len() {
            3 | 4 => 1,
            6 | 8 => 2,
            _ => return None,
        };
        for (channel, digits) in colour.iter_mut().zip(digits.chunks(width)) {
            *channel = (digits[0] * 16 + digits[width - 1]) as u8;
        }
        return Some(colour);
    }
    let inner = text.trim_start_matches("rgba(").trim_start_matches("rgb(").trim_end_matches(')');
    let terms: Vec<&str> = inner.split([',', ' ', '/']).filter(|term| !term.is_empty()).collect();
    if !matches!(terms.len(), 3 | 4) {
        return None;
    }
    for ((channel, term), whole) in colour.iter_mut().zip(terms).zip([255.0, 255.0, 255.0, 1.0]) {
        let (term, whole) = term.strip_suffix('%').map_or((term, whole), |percent| (percent, 100.0));
        *channel = (number(term, 0.0..=whole)? / whole * 255.0).round() as u8;
    }
    Some(colour)
}

/// CSS Color Module Level 4, section 6.1.
const COLOURS: &str = "\
    aliceblue=f0f8ff antiquewhite=faebd7 aqua=00ffff aquamarine=7fffd4 azure=f0ffff beige=f5f5dc bisque=ffe4c4 black=000000 \
    blanchedalmond=ffebcd blue=0000ff blueviolet=8a2be2 brown=a52a2a burlywood=deb887 cadetblue=5f9ea0 chartreuse=7fff00 \
    chocolate=d2691e coral=ff7f50 cornflowerblue=6495ed cornsilk=fff8dc crimson=dc143c cyan=00ffff darkblue=00008b \
    darkcyan=008b8b darkgoldenrod=b8860b darkgray=a9a9a9 darkgreen=006400 darkgrey=a9a9a9 darkkhaki=bdb76b \
    darkmagenta=8b008b darkolivegreen=556b2f darkorange=ff8c00 darkorchid=9932cc darkred=8b0000 darksalmon=e9967a \
    darkseagreen=8fbc8f darkslateblue=483d8b darkslategray=2f4f4f darkslategrey=2f4f4f darkturquoise=00ced1 \
    darkviolet=9400d3 deeppink=ff1493 deepskyblue=00bfff dimgray=696969 dimgrey=696969 dodgerblue=1e90ff firebrick=b22222 \
    floralwhite=fffaf0 forestgreen=228b22 fuchsia=ff00ff gainsboro=dcdcdc ghostwhite=f8f8ff gold=ffd700 goldenrod=daa520 \
    gray=808080 green=008000 greenyellow=adff2f grey=808080 honeydew=f0fff0 hotpink=ff69b4 indianred=cd5c5c indigo=4b0082 \
    ivory=fffff0 khaki=f0e68c lavender=e6e6fa lavenderblush=fff0f5 lawngreen=7cfc00 lemonchiffon=fffacd lightblue=add8e6 \
    lightcoral=f08080 lightcyan=e0ffff lightgoldenrodyellow=fafad2 lightgray=d3d3d3 lightgreen=90ee90 lightgrey=d3d3d3 \
    lightpink=ffb6c1 lightsalmon=ffa07a lightseagreen=20b2aa lightskyblue=87cefa lightslategray=778899 lightslategrey=778899 \
    lightsteelblue=b0c4de lightyellow=ffffe0 lime=00ff00 limegreen=32cd32 linen=faf0e6 magenta=ff00ff maroon=800000 \
    mediumaquamarine=66cdaa mediumblue=0000cd mediumorchid=ba55d3 mediumpurple=9370db mediumseagreen=3cb371 \
    mediumslateblue=7b68ee mediumspringgreen=00fa9a mediumturquoise=48d1cc mediumvioletred=c71585 midnightblue=191970 \
    mintcream=f5fffa mistyrose=ffe4e1 moccasin=ffe4b5 navajowhite=ffdead navy=000080 oldlace=fdf5e6 olive=808000 \
    olivedrab=6b8e23 orange=ffa500 orangered=ff4500 orchid=da70d6 palegoldenrod=eee8aa palegreen=98fb98 paleturquoise=afeeee \
    palevioletred=db7093 papayawhip=ffefd5 peachpuff=ffdab9 peru=cd853f pink=ffc0cb plum=dda0dd powderblue=b0e0e6 \
    purple=800080 rebeccapurple=663399 red=ff0000 rosybrown=bc8f8f royalblue=4169e1 saddlebrown=8b4513 salmon=fa8072 \
    sandybrown=f4a460 seagreen=2e8b57 seashell=fff5ee sienna=a0522d silver=c0c0c0 skyblue=87ceeb slateblue=6a5acd \
    slategray=708090 slategrey=708090 snow=fffafa springgreen=00ff7f steelblue=4682b4 tan=d2b48c teal=008080 thistle=d8bfd8 \
    tomato=ff6347 turquoise=40e0d0 violet=ee82ee wheat=f5deb3 white=ffffff whitesmoke=f5f5f5 yellow=ffff00 \
    yellowgreen=9acd32 transparent=0000";
