//! Conversion to sRGB, which is what a browser assumes of an image without a profile.

use std::array::from_fn;
use std::sync::Arc;

use moxcms::{ColorProfile, DataColorSpace, Layout, Transform8BitExecutor, TransformOptions};

use crate::ImageError;
use crate::picture::{Picture, Pixel};

/// What the channels of a decoded picture mean.
#[derive(Default)]
pub(crate) struct Colours {
    /// The embedded ICC profile. One that is damaged or for other channels is ignored, as in browsers.
    pub profile: Option<Vec<u8>>,
    /// Cyan, magenta, yellow and black, with 255 for no ink, as Adobe's programs write them.
    pub are_inks: bool,
}

impl Colours {
    pub fn convert(&self, picture: &mut Picture) -> Result<(), ImageError> {
        let profile = self.profile.as_ref().and_then(|bytes| ColorProfile::new_from_slice(bytes).ok());
        let transform = |space, layout| {
            let profile = profile.as_ref().filter(|profile| profile.color_space == space)?;
            profile
                .create_transform_8bit(
                    layout,
                    &ColorProfile::new_srgb(),
                    Layout::Rgb,
                    TransformOptions::default(),
                )
                .ok()
        };
        if self.are_inks {
            return from_inks(picture, transform(DataColorSpace::Cmyk, Layout::Rgba));
        }
        if let Some(transform) = transform(DataColorSpace::Gray, Layout::Gray) {
            let mut greys = [[0; 3]; 256];
            let levels: [u8; 256] = from_fn(|level| level as u8);
            transform.transform(&levels, greys.as_flattened_mut()).map_err(ImageError::failed)?;
            for pixel in &mut picture.pixels {
                *pixel = from_fn(
                    |channel| if channel == 3 { pixel[3] } else { greys[usize::from(pixel[channel])][1] },
                );
            }
        } else if let Some(transform) = transform(DataColorSpace::Rgb, Layout::Rgb)
            && changes_colours(&*transform)?
        {
            apply(picture, &*transform, |[red, green, blue, _]| [red, green, blue])?;
        }
        Ok(())
    }
}

fn from_inks(picture: &mut Picture, transform: Option<Arc<Transform8BitExecutor>>) -> Result<(), ImageError> {
    if let Some(transform) = transform {
        apply(picture, &*transform, |inks| inks.map(|ink| 255 - ink))?;
    } else {
        for pixel in &mut picture.pixels {
            *pixel = pixel.map(|ink| ((u32::from(ink) * u32::from(pixel[3]) + 127) / 255) as u8);
        }
    }
    picture.pixels.iter_mut().for_each(|pixel| pixel[3] = 255);
    Ok(())
}

/// Most profiles are one of the many copies of sRGB, which would only add rounding errors.
fn changes_colours(transform: &Transform8BitExecutor) -> Result<bool, ImageError> {
    let probes: [[u8; 3]; 64] =
        from_fn(|index| from_fn(|channel| [24, 96, 168, 240][index >> (2 * channel) & 3]));
    let mut results = probes;
    transform.transform(probes.as_flattened(), results.as_flattened_mut()).map_err(ImageError::failed)?;
    Ok(probes
        .as_flattened()
        .iter()
        .zip(results.as_flattened())
        .any(|(probe, &result)| probe.abs_diff(result) > 2))
}

/// Replaces the first three channels.
fn apply<const N: usize>(
    picture: &mut Picture,
    transform: &Transform8BitExecutor,
    input: impl Fn(Pixel) -> [u8; N],
) -> Result<(), ImageError> {
    for run in picture.pixels.chunks_mut(4_096) {
        let source: Vec<_> = run.iter().map(|&pixel| input(pixel)).collect();
        let mut results = vec![[0; 3]; run.len()];
        transform.transform(source.as_flattened(), results.as_flattened_mut()).map_err(ImageError::failed)?;
        run.iter_mut().zip(results).for_each(|(pixel, result)| pixel[..3].copy_from_slice(&result));
    }
    Ok(())
}
