//! Why an image was refused. The texts are written for the client.

use std::fmt::Display;

use crate::Format;

/// Why no variant was made. The same original, options and limits always fail in the same way.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImageError {
    #[error(
        "the image has {width} x {height} pixels, and the limits are {pixels_max} in all and {side_max} a side"
    )]
    TooManyPixels { width: u32, height: u32, side_max: u32, pixels_max: u64 },
    #[error("the image needs {needed_mib} MiB of memory, and the limit is {limit_mib} MiB")]
    TooMuchMemory { needed_mib: u64, limit_mib: u64 },
    #[error(
        "the result would have {width} x {height} pixels, and the limits are {pixels_max} in all and {side_max} a side"
    )]
    ResultTooLarge { width: u32, height: u32, side_max: u32, pixels_max: u64 },
    #[error("the crop or trim lies outside the image of {width} x {height} pixels")]
    Outside { width: u32, height: u32 },
    #[error("the {format} file is truncated")]
    Truncated { format: Format },
    #[error("the {format} file cannot be read: {reason}")]
    Damaged { format: Format, reason: String },
    /// The fault is ours: an encoder refused the picture, or a codec panicked.
    #[error("the image could not be processed: {0}")]
    Failed(String),
}

impl ImageError {
    /// Whether a limit of size was the reason.
    pub fn is_too_large(&self) -> bool {
        matches!(self, Self::TooManyPixels { .. } | Self::TooMuchMemory { .. } | Self::ResultTooLarge { .. })
    }

    pub(crate) fn damaged(format: Format, reason: impl Display) -> Self {
        Self::Damaged { format, reason: reason.to_string().trim().to_owned() }
    }

    pub(crate) fn failed(reason: impl Display) -> Self {
        Self::Failed(reason.to_string())
    }
}
