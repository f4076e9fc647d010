//! Blur, sharpening and changes of tone. Each takes a time that depends on the number of pixels alone.

use std::array::from_fn;

use crate::Options;
use crate::orientation::Orientation;
use crate::picture::{Picture, Pixel};

/// Approximates a Gaussian blur by three moving averages in each direction.
pub(crate) fn blur(picture: Picture, sigma: f64) -> Picture {
    // An average of radius r has the variance r(r + 1) / 3, and variances add up.
    let mut variance = sigma * sigma;
    let radii = [3.0, 2.0, 1.0].map(|passes_left| {
        let radius = ((0.25 + 3.0 * variance.max(0.0) / passes_left).sqrt() - 0.5).round();
        variance -= radius * (radius + 1.0) / 3.0;
        radius as usize
    });
    average(picture, &radii)
}

/// Adds `hundredths` / 200 of each pixel's difference from its neighbours.
pub(crate) fn sharpen(mut picture: Picture, hundredths: u16) -> Picture {
    let soft = average(picture.clone(), &[1]);
    for (pixel, soft) in picture.pixels.iter_mut().zip(soft.pixels) {
        for (channel, soft) in pixel.iter_mut().zip(soft) {
            let value = i32::from(*channel);
            *channel = (value + (value - i32::from(soft)) * i32::from(hundredths) / 200).clamp(0, 255) as u8;
        }
    }
    picture
}

/// Applies `brightness`, `contrast`, `gamma` and `saturation`, in this order.
pub(crate) fn adjust(picture: &mut Picture, options: &Options) {
    let [brightness, contrast, gamma, saturation] =
        [options.brightness, options.contrast, options.gamma, options.saturation]
            .map(|hundredths| f32::from(hundredths.unwrap_or(100)) / 100.0);
    let curve: [f32; 256] = from_fn(|value| {
        let value = (value as f32 / 255.0 * brightness - 0.5) * contrast + 0.5;
        value.clamp(0.0, 1.0).powf(gamma) * 255.0
    });
    for pixel in &mut picture.pixels {
        let colour: [f32; 3] = from_fn(|channel| curve[usize::from(pixel[channel])]);
        let grey = 0.2126 * colour[0] + 0.7152 * colour[1] + 0.0722 * colour[2];
        pixel[..3].copy_from_slice(&colour.map(|value| (grey + (value - grey) * saturation + 0.5) as u8));
    }
}

fn average(mut picture: Picture, radii: &[usize]) -> Picture {
    for turns in [1, 3] {
        let (width, mut extended) = (picture.width(), Vec::new());
        for row in picture.pixels.chunks_exact_mut(width) {
            radii
                .iter()
                .filter(|&&radius| radius > 0)
                .for_each(|&radius| average_row(row, radius, &mut extended));
        }
        picture = picture.oriented(Orientation { mirrored: false, turns });
    }
    picture
}

/// The pixels at both ends continue beyond the row.
fn average_row(row: &mut [Pixel], radius: usize, extended: &mut Vec<Pixel>) {
    extended.clear();
    extended.resize(radius, row[0]);
    extended.extend_from_slice(row);
    extended.resize(row.len() + 2 * radius, row[row.len() - 1]);
    let weight = (1 << 23) / (2 * radius as u32 + 1);
    let mut sums = [0; 4];
    for pixel in &extended[..2 * radius] {
        sums = from_fn(|channel| sums[channel] + u32::from(pixel[channel]));
    }
    for ((pixel, leaving), entering) in row.iter_mut().zip(&*extended).zip(&extended[2 * radius..]) {
        for channel in 0..4 {
            sums[channel] += u32::from(entering[channel]);
            pixel[channel] = ((sums[channel] * weight + (1 << 22)) >> 23) as u8;
            sums[channel] -= u32::from(leaving[channel]);
        }
    }
}
