//! The inputs of calculators, and the units in which numbers are read and shown.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use starling_proto::{
    settings::units::{parse_bytes, parse_duration},
    text,
};

/// No product of a few inputs overflows below this.
const NUMBER_MAX: f64 = 1e18;

const TEXT_BYTES_MAX: usize = 4096;

pub struct Input {
    pub name: &'static str,
    pub unit: Unit,
    /// It is written as an operator would.
    pub default: &'static str,
    /// The usual values. If they begin above zero, zero is refused.
    pub range: (f64, f64),
    pub help: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "PlanUnit")]
pub enum Unit {
    Count,
    Percent,
    Millis,
    Seconds,
    Bytes,
    /// Decimal gigabytes, as on a bill.
    Gigabytes,
    BitsPerSecond,
    Kilometres,
    Text,
}

pub const fn number(
    name: &'static str,
    unit: Unit,
    default: &'static str,
    range: (f64, f64),
    help: &'static str,
) -> Input {
    Input { name, unit, default, range, help }
}

pub const fn words(name: &'static str, default: &'static str, help: &'static str) -> Input {
    Input { name, unit: Unit::Text, default, range: (0.0, 0.0), help }
}

impl Input {
    /// Reads a bare number in the input's unit, or a number with a unit of its own.
    pub fn parse(&self, text: &str) -> Result<Value, String> {
        let text = text.trim();
        let seconds = || parse_duration(text).map(|time| time.as_secs_f64());
        let value = match (self.unit, text.replace('_', "").parse::<f64>()) {
            (Unit::Text, _) if text.len() > TEXT_BYTES_MAX => return Err("the text exceeds 4 KiB".into()),
            (Unit::Text, _) => return Ok(text.into()),
            (_, Ok(value)) => value,
            (Unit::Bytes, _) => parse_bytes(text)? as f64,
            (Unit::Millis, _) => 1000.0 * seconds()?,
            (Unit::Seconds, _) => seconds()?,
            (Unit::Count, _) => count(text)
                .ok_or_else(|| format!("`{text}` is not a number such as `{}` or `2.5M`", self.default))?,
            (unit, _) => (text.strip_suffix(if unit == Unit::Percent { "%" } else { "km" }))
                .filter(|_| matches!(unit, Unit::Percent | Unit::Kilometres))
                .and_then(|number| number.trim().parse().ok())
                .ok_or_else(|| format!("`{text}` is not a number such as `{}`", self.default))?,
        };
        self.check(value).map(|()| value.into())
    }

    pub fn check(&self, value: f64) -> Result<(), String> {
        let max = if self.unit == Unit::Percent { 100.0 } else { NUMBER_MAX };
        match value {
            _ if !(0.0..=max).contains(&value) => Err(format!("{value} is not between 0 and {max:.0}")),
            0.0 if self.range.0 > 0.0 => Err("it must be more than 0".into()),
            _ => Ok(()),
        }
    }
}

impl Unit {
    /// The nearest value that people would name, by its ratio to the given one.
    pub fn round(self, value: f64) -> f64 {
        const TIMES: [f64; 13] =
            [1.0, 2.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 300.0, 600.0, 1200.0, 1800.0, 3600.0];
        let nearest = |steps: &[f64], scale: f64| {
            let error = |step: &f64| (step / value).ln().abs();
            steps
                .iter()
                .map(|step| step * scale)
                .min_by(|a, b| error(a).total_cmp(&error(b)))
                .unwrap_or(value)
        };
        let decimal = |unit: f64| {
            nearest(&[1.0, 2.0, 3.0, 5.0, 7.0, 10.0], unit * 10_f64.powf((value / unit).log10().floor()))
        };
        match (self, value) {
            (_, 0.0) => 0.0,
            (Self::Bytes, _) => value.log2().round().exp2(),
            (Self::Seconds, 1.0..3600.0) => nearest(&TIMES, 1.0),
            (Self::Seconds, 3600.0..86_400.0) => nearest(&[1.0, 2.0, 3.0, 6.0, 12.0, 24.0], 3600.0),
            (Self::Seconds, 86_400.0..) => decimal(86_400.0),
            _ => decimal(1.0),
        }
    }

    /// A value for people.
    pub fn show(self, value: &Value) -> String {
        let Some(number) = value.as_f64() else { return value.as_str().map_or("-".into(), text::printable) };
        let scaled = |units: &[(f64, &str)]| {
            let (size, name) = units.iter().rfind(|(size, _)| number >= *size).unwrap_or(&units[0]);
            format!("{} {name}", digits(number / size))
        };
        match self {
            Self::Count | Self::Text => digits(number),
            // The nines of an availability matter.
            Self::Percent if (99.9..100.0).contains(&number) => {
                let decimals = (1.0 - (100.0 - number).log10().floor()).min(9.0) as usize;
                format!("{} %", format!("{number:.decimals$}").trim_end_matches('0').trim_end_matches('.'))
            }
            Self::Percent => format!("{} %", digits(number)),
            Self::Millis => format!("{} ms", digits(number)),
            Self::Seconds if number < 180.0 => format!("{} s", digits(number)),
            Self::Seconds => scaled(&[(60.0, "min"), (3600.0, "h"), (86_400.0, "d")]),
            Self::Bytes if number < 1e15 => text::size(number as u64),
            Self::Bytes => format!("{} PiB", digits(number / (1_u64 << 50) as f64)),
            Self::Gigabytes => format!("{} GB", digits(number)),
            Self::BitsPerSecond => {
                scaled(&[(1.0, "bit/s"), (1e3, "kbit/s"), (1e6, "Mbit/s"), (1e9, "Gbit/s"), (1e12, "Tbit/s")])
            }
            Self::Kilometres => format!("{} km", digits(number)),
        }
    }
}

/// Reads `10k`, `1M`, `2.5B` or `1,000,000`.
fn count(text: &str) -> Option<f64> {
    let factors = [("k", 1e3), ("K", 1e3), ("M", 1e6), ("m", 1e6), ("B", 1e9), ("G", 1e9), ("", 1.0)];
    let (number, factor) =
        factors.iter().find_map(|(suffix, factor)| Some((text.strip_suffix(suffix)?.trim(), factor)))?;
    // `1,5` may have a decimal comma.
    let is_grouped = number.split(',').skip(1).all(|group| group.len() == 3);
    number.replace(',', "").parse().ok().filter(|_| is_grouped).map(|number: f64| number * factor)
}

/// Two decimals at most, but two digits of a small number, and commas between thousands.
fn digits(number: f64) -> String {
    let decimals = match number.abs() {
        1000.0.. | 0.0 => 0,
        0.1.. => 2,
        small => (1.0 - small.log10().floor()).min(9.0) as usize,
    };
    let mut text = format!("{number:.decimals$}");
    if decimals > 0 {
        return text.trim_end_matches('0').trim_end_matches('.').to_owned();
    }
    let first = usize::from(text.starts_with('-'));
    (first + 1..text.len()).rev().skip(2).step_by(3).for_each(|at| text.insert(at, ','));
    text
}
