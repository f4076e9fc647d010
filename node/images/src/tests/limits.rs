//! Refusals, and what holds for any file and any options.

use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::options::any_options;
use super::*;
use crate::transform::{skip_unusable, without_panic};

fn originals() -> Vec<Vec<u8>> {
    let picture = photograph([37, 23]);
    READABLE.map(|format| file(picture.clone(), format)).into_iter().chain([progressive(&picture)]).collect()
}

/// A small progressive JPEG whose header claims another size.
fn claiming(side: u16) -> Vec<u8> {
    let mut jpeg = progressive(&photograph([16, 16]));
    let at = position(&jpeg, b"\xff\xc2").unwrap() + 5;
    jpeg[at..at + 4].copy_from_slice(&side.to_be_bytes().repeat(2));
    jpeg
}

#[test]
fn a_file_that_is_cut_anywhere_is_refused_unless_its_picture_is_whole() {
    for original in originals() {
        let format = Container::read(&original).unwrap().unwrap().format;
        let end_bytes = match format {
            Format::Gif => 1,
            Format::Jpeg => 2,
            _ => 0,
        };
        let (whole, picture_bytes) = (attempt(&original, "w=8"), original.len() - end_bytes);
        let is_wrong = |&length: &usize| match attempt(&original[..length], "w=8") {
            result if length >= picture_bytes => result != whole,
            // The decoder does not miss the last few coefficients of a JPEG.
            Ok(_) => format != Format::Jpeg || length + 8 < picture_bytes,
            Err(error) => error != ImageError::Truncated { format },
        };
        assert_eq!(
            Vec::from_iter((12..original.len()).filter(is_wrong)),
            [0; 0],
            "{picture_bytes} of {format}"
        );
    }
}

#[test]
fn an_option_that_this_original_cannot_take_is_skipped_alone() {
    let png = file(quarters([80, 40]), Format::Png);
    for (original, sent, left, names) in [
        (&png[..], "w=8,trim=20,crop=1:1", "w=8,crop=1:1", "trim"),
        (&png, "?crop=9,9,x80&trim=1&canvas=65535,65535", "trim=1", "crop canvas"),
        (&png, "w=20000,fit=contain", "w=20000", "fit"),
        (&png, "w=8,trim=1", "w=8,trim=1", ""),
        (b"\0\0\0\x1cftypheic", "w=8,f=jpeg,q=9", "w=8,f=jpeg,q=9", "width format"),
    ] {
        let mut usable = options(sent);
        let skipped = skip_unusable(original, &mut usable, limits(PIXELS_MAX));
        assert_eq!((usable, &*skipped.to_string()), (options(left), names), "{sent}");
    }
}

#[test]
fn a_jpeg_that_was_cut_and_closed_again_is_not_filled_with_grey() {
    let picture = photograph([128, 128]);
    for (original, kept) in [(file(picture.clone(), Format::Jpeg), 2_000), (progressive(&picture), 40)] {
        let closed = [&original[..position(&original, b"\xff\xda").unwrap() + kept], b"\xff\xd9"].concat();
        for options in ["w=8", "f=png"] {
            assert_eq!(attempt(&closed, options), Err(ImageError::Truncated { format: Format::Jpeg }));
        }
    }
    assert_eq!(attempt(&claiming(4_000), "w=8"), Err(ImageError::Truncated { format: Format::Jpeg }));
}

#[test]
fn stray_bytes_in_a_whole_jpeg_do_no_harm() {
    let jpeg = file(photograph([80, 80]), Format::Jpeg);
    for at in [position(&jpeg, b"\xff\xdb").unwrap(), jpeg.len() - 2, jpeg.len()] {
        assert_eq!(made(&[&jpeg[..at], &[0; 9], &jpeg[at..]].concat(), "w=40"), made(&jpeg, "w=40"), "{at}");
    }
}

#[test]
fn sizes_are_refused_from_the_header() {
    for original in originals() {
        assert!(transform(&original, &options("w=8"), limits(37 * 23)).is_ok());
        assert!(transform(&original, &options("w=8"), limits(37 * 23 - 1)).unwrap_err().is_too_large());
    }
    let long = file(Picture::filled([16_000, 1], RED), Format::Png);
    for (original, options, reason) in [
        (&claiming(30_000), "w=8", "the image has 30000 x 30000 pixels"),
        (&claiming(10_000), "w=4000", "the image needs 668 MiB of memory"),
        (&long, "w=1,h=16000,fit=squeeze", "MiB of memory"),
        (&long, "w=20000,fit=contain", "the result would have 20000 x 1 pixels"),
        (&long, "w=6000,h=6000,fit=pad", "the result would have 6000 x 6000 pixels"),
        (&long, "?canvas=0.01:65535", "the result would have 16000 x"),
    ] {
        let error = attempt(original, options).unwrap_err();
        assert!(error.is_too_large() && error.to_string().contains(reason), "{options}: {error}");
    }
    // Nothing asks for other pixels here, so the original serves.
    assert_eq!(attempt(&claiming(10_000), "f=webp"), Ok(Transformed::Unchanged));
}

#[test]
fn a_large_picture_becomes_no_avif() {
    assert_eq!(made(&file(quarters([8, 8]), Format::Png), "?canvas=1201,1200&format=avif").1, Format::Webp);
}

#[test]
fn a_panic_becomes_an_error() {
    let error = without_panic::<()>(|| panic!("row {}", std::hint::black_box(7))).unwrap_err();
    assert_eq!(error.to_string(), "the image could not be processed: a codec panicked: row 7");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn any_options_give_a_readable_file(original in select(originals()), mut options in any_options()) {
        skip_unusable(&original, &mut options, limits(PIXELS_MAX));
        match transform(&original, &options, limits(PIXELS_MAX)) {
            Ok(Transformed::Made { bytes, format }) => {
                prop_assert_eq!(Container::read(&bytes).unwrap().unwrap().format, format);
                prop_assert!(!pixels(&bytes).pixels.is_empty());
            }
            other => prop_assert_eq!(other, Ok(Transformed::Unchanged), "{}", options),
        }
    }

    #[test]
    fn a_damaged_file_is_never_our_failure(
        mut original in select(originals()),
        changes in prop::collection::vec(any::<(Index, u8, bool)>(), 1..4),
    ) {
        for (at, byte, is_in_header) in changes {
            let at = at.index(if is_in_header { 48 } else { original.len() });
            original[at] = byte;
        }
        let result = transform(&original, &options("w=8"), limits(10_000));
        prop_assert!(!matches!(result, Err(ImageError::Failed(_))), "{:?}", result);
    }
}
