//! Originals that libvips writes, and variants beside its thumbnails. libvips also reads the results.

use std::fs;
use std::process::Command;

use super::*;

/// Runs `vips` in a folder of its own.
struct Vips(tempfile::TempDir);

impl Vips {
    /// The folder has `opaque.png`, and `clear.png`, which fades out to the right.
    fn new() -> Self {
        let vips = Self(tempfile::tempdir().unwrap());
        let colour =
            |x: u32, y: u32| [(40 + 2 * x) as u8, (230 - 3 * y) as u8, if x < 32 { 60 } else { 200 }];
        for (name, fade) in [("opaque.png", 0), ("clear.png", 3)] {
            let picture = draw([96, 64], |x, y| {
                let [red, green, blue] = colour(x, y);
                [red, green, blue, 255_u32.saturating_sub(fade * x) as u8]
            });
            vips.write(name, &file(picture, Format::Png));
        }
        vips
    }

    #[track_caller]
    fn run(&self, arguments: &str) {
        let output = Command::new("vips").args(arguments.split(' ')).current_dir(&self.0).output();
        let output = output.expect("vips is missing; try `tests/needs --install vips`");
        assert!(output.status.success(), "{arguments}: {}", String::from_utf8_lossy(&output.stderr));
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.0.path().join(name)).unwrap()
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        fs::write(self.0.path().join(name), bytes).unwrap();
    }
}

/// The mean difference of all channels, in levels of 255. Colours count as far as they are visible.
#[track_caller]
fn difference(ours: &Picture, theirs: &Picture) -> f64 {
    assert_eq!(ours.size, theirs.size);
    let [ours, theirs] = [ours, theirs].map(|picture| {
        let mut picture = picture.clone();
        picture.premultiply().unwrap();
        picture
    });
    let differences = ours.bytes().iter().zip(theirs.bytes()).map(|(ours, theirs)| ours.abs_diff(*theirs));
    differences.map(f64::from).sum::<f64>() / ours.bytes().len() as f64
}

#[test]
fn a_variant_looks_like_the_thumbnail_of_libvips() {
    let vips = Vips::new();
    vips.run("copy opaque.png plain.jpg[Q=95,strip]");
    vips.write("rotated.jpg", &with_segment(&vips.read("plain.jpg"), 0xe1, &exif(6)));
    vips.run("copy opaque.png progressive.jpg[Q=85,interlace]");
    vips.run("icc_transform opaque.png cmyk.jpg[Q=95] cmyk --input-profile srgb");
    vips.run("colourspace opaque.png grey.jpg[Q=95] b-w");
    vips.run("colourspace clear.png deep.png[interlace] rgb16");
    vips.run("colourspace clear.png deep-grey.png grey16");
    vips.run("copy clear.png clear.webp[Q=95]");
    for name in ["wide.jpg[Q=95]", "wide.png", "wide.webp[lossless]"] {
        vips.run(&format!("icc_transform opaque.png {name} p3 --input-profile srgb"));
    }
    #[rustfmt::skip]
    let names = [
        "rotated.jpg", "progressive.jpg", "cmyk.jpg", "grey.jpg", "deep.png", "deep-grey.png", "clear.png", "clear.webp",
        "wide.jpg", "wide.png", "wide.webp",
    ];
    for name in names {
        let has_profile = name.starts_with("wide") || name.starts_with("cmyk");
        let to_srgb = if has_profile { " --export-profile srgb" } else { "" };
        vips.run(&format!("thumbnail {name} theirs.png 24{to_srgb}"));
        let ours = shown(&vips.read(name), "w=24,h=24,f=png");
        let difference = difference(&ours, &pixels(&vips.read("theirs.png")));
        // Programs differ in how they map the black of inks.
        assert!(difference < if name == "cmyk.jpg" { 2.5 } else { 1.0 }, "{name}: {difference}");
    }
}

#[test]
fn libvips_reads_each_format_of_a_variant() {
    let vips = Vips::new();
    for (original, formats) in
        [("opaque.png", ["jpeg", "gif", "avif"]), ("clear.png", ["png", "webp", "avif"])]
    {
        let original = vips.read(original);
        for format in formats {
            vips.write("variant", &made(&original, &format!("w=48,q=95,f={format}")).0);
            vips.run("copy variant read.png");
            let difference = difference(&shown(&original, "w=48"), &pixels(&vips.read("read.png")));
            assert!(difference < if format == "gif" { 6.0 } else { 1.0 }, "{format}: {difference}");
        }
    }
}
