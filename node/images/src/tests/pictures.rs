//! What a variant shows.

use super::*;

/// The size, and the initials of the colours near the four corners, row by row.
fn described(picture: &Picture) -> String {
    let [width, height] = picture.size;
    let corners = [(1, 1), (width - 2, 1), (1, height - 2), (width - 2, height - 2)].map(|(x, y)| {
        let pixel = picture.pixels[(y * width + x) as usize];
        let known = [('r', RED), ('g', GREEN), ('b', BLUE), ('k', BLACK), ('w', WHITE), ('-', [0; 4])];
        known.iter().find(|(_, colour)| is_near(pixel, *colour, 24)).map_or('?', |(initial, _)| *initial)
    });
    format!("{width}x{height} {}", String::from_iter(corners))
}

fn is_near(pixel: Pixel, expected: Pixel, tolerance: u8) -> bool {
    pixel.iter().zip(expected).all(|(channel, expected)| channel.abs_diff(expected) <= tolerance)
}

/// The quarters, and then white.
fn animation(format: Format) -> Vec<u8> {
    let (frames, mut file) = ([quarters([16, 16]), Picture::filled([16, 16], WHITE)], Vec::new());
    match format {
        Format::Gif => {
            let mut encoder = gif::Encoder::new(&mut file, 16, 16, &[]).unwrap();
            encoder.set_repeat(gif::Repeat::Infinite).unwrap();
            for mut frame in frames {
                encoder.write_frame(&gif::Frame::from_rgba(16, 16, frame.bytes_mut())).unwrap();
            }
        }
        Format::Png => {
            let mut encoder = png::Encoder::new(&mut file, 16, 16);
            encoder.set_color(png::ColorType::Rgba);
            encoder.set_animated(2, 0).unwrap();
            let mut writer = encoder.write_header().unwrap();
            frames.iter().for_each(|frame| writer.write_image_data(frame.bytes()).unwrap());
        }
        _ => {
            let config = webp::WebPConfig { lossless: 1, ..webp::WebPConfig::new().unwrap() };
            let mut encoder = webp::AnimEncoder::new(16, 16, &config);
            for (frame, time) in frames.iter().zip([0, 100]) {
                encoder.add_frame(webp::AnimFrame::from_rgba(frame.bytes(), 16, 16, time));
            }
            file = encoder.encode().to_vec();
        }
    }
    file
}

#[test]
fn each_option_of_geometry_gives_its_size_and_its_part() {
    let original = file(quarters([80, 40]), Format::Png);
    for (options, expected) in [
        ("w=40", "40x20 rgbk"),
        ("h=10", "20x10 rgbk"),
        ("w=160", "80x40 rgbk"),
        ("w=160,h=160,fit=contain", "160x80 rgbk"),
        ("w=160,fit=scale-up", "160x80 rgbk"),
        ("w=20,fit=scale-up", "80x40 rgbk"),
        ("w=20,h=20,fit=cover,g=left", "20x20 rrbb"),
        ("w=60,h=60,fit=cover,g=right", "60x60 ggkk"),
        ("w=60,h=60,fit=crop", "60x40 rgbk"),
        ("w=60,h=60,fit=aspect-crop,g=0x0", "40x40 rrbb"),
        ("w=160,h=80,fit=pad", "160x80 wwww"),
        ("w=40,h=40,fit=pad", "40x40 wwww"),
        ("w=40,h=40,fit=pad,background=blue", "40x40 bbbb"),
        ("w=20,h=60,fit=squeeze", "20x60 rgbk"),
        ("rotate=90,w=20", "20x40 brkg"),
        ("flip=h,rotate=90", "40x80 kgbr"),
        ("trim=0;0;20;40,rotate=270", "20x40 gggg"),
        ("rotate=90,w=20,h=20,fit=cover,g=top", "20x20 brbr"),
        ("?width=0.25", "20x10 rgbk"),
        ("?width=160&height=20", "80x10 rgbk"),
        ("?width=20&height=20&fit=cover", "40x20 rgbk"),
        ("?crop=1:1,offset-x100&width=20", "20x20 ggkk"),
        ("?crop=100,100,x50,y25", "30x15 kkkk"),
        ("?precrop=40,40,x40&crop=100p,50p,y0", "40x20 gggg"),
        ("?orient=v", "80x40 bkrg"),
        ("?pad=0,0,0,10&bg-color=0,0,0,0", "90x40 -g-k"),
        ("?canvas=1:1,offset-y0", "80x80 rgww"),
        ("?canvas=20,60,offset-x100,y0", "20x60 ggww"),
    ] {
        assert_eq!(described(&shown(&original, options)), expected, "{options}");
    }
    assert_eq!(attempt(&original, "trim=20"), Err(ImageError::Outside { width: 80, height: 40 }));
}

#[test]
fn options_apply_to_the_picture_as_its_orientation_shows_it() {
    let jpeg = file(quarters([128, 128]), Format::Jpeg);
    let expected = ["rgbk", "grkb", "kbgr", "bkrg", "rbgk", "brkg", "kgbr", "gkrb"];
    for (orientation, corners) in (1..).zip(expected) {
        let original = with_segment(&jpeg, 0xe1, &exif(orientation));
        assert_eq!(described(&shown(&original, "w=16,f=png")), format!("16x16 {corners}"), "{orientation}");
        let top = described(&shown(&original, "trim=0;0;70;0,flip=h,w=16,f=png"));
        let mirrored: String = corners[..2].chars().rev().collect();
        assert_eq!(top, format!("16x7 {mirrored}{mirrored}"), "{orientation}");
    }
}

#[test]
fn every_format_becomes_every_other() {
    for from in READABLE {
        let original = file(quarters([64, 64]), from);
        assert_eq!(made(&original, "w=32").1, from);
        for to in READABLE {
            let (bytes, format) = made(&original, &format!("w=32,f={}", to.name()));
            assert_eq!((format, described(&pixels(&bytes)).as_str()), (to, "32x32 rgbk"), "{from} to {to}");
        }
    }
    let (bytes, format) = made(&file(quarters([32, 32]), Format::Png), "w=16,f=avif");
    assert_eq!((format, &bytes[4..12]), (Format::Avif, &b"ftypavif"[..]));
}

#[test]
fn invisible_colours_do_not_bleed_and_a_jpeg_gets_a_background() {
    let original = file(draw([64, 64], |x, _| if x < 31 { RED } else { [0, 255, 0, 0] }), Format::Png);
    for options in ["w=15", "blur=5", "w=15,f=webp"] {
        let picture = shown(&original, options);
        assert!(picture.pixels.iter().any(|pixel| (30..225).contains(&pixel[3])), "{options}");
        assert!(picture.pixels.iter().all(|pixel| pixel[3] == 0 || pixel[1] == 0), "{options}");
    }
    assert_eq!(described(&shown(&original, "f=jpeg")), "64x64 rwrw");
    assert_eq!(described(&shown(&original, "f=jpeg,background=00f")), "64x64 rbrb");
    assert_eq!(described(&shown(&original, "w=32,h=64,fit=pad")), "32x64 ----");
}

#[test]
fn inks_without_a_profile_are_shown_as_browsers_show_them() {
    for colour_type in [jpeg_encoder::ColorType::Cmyk, jpeg_encoder::ColorType::CmykAsYcck] {
        let mut original = Vec::new();
        let inks = [0, 255, 255, 127].repeat(64 * 64);
        jpeg_encoder::Encoder::new(&mut original, 95).encode(&inks, 64, 64, colour_type).unwrap();
        let pixel = shown(&original, "w=8,f=png").pixels[0];
        assert!(is_near(pixel, [128, 0, 0, 255], 3), "{pixel:?}");
    }
}

#[test]
fn the_gamma_of_a_png_is_applied() {
    for (gamma, level) in [(1.0, 186), (0.45455, 128)] {
        let mut original = Vec::new();
        let mut encoder = png::Encoder::new(&mut original, 16, 16);
        encoder.set_source_gamma(png::ScaledFloat::new(gamma));
        encoder.write_header().unwrap().write_image_data(&[128; 256]).unwrap();
        assert_eq!(shown(&original, "w=8").pixels[0], [level, level, level, 255], "{gamma}");
    }
}

#[test]
fn effects_change_tone_and_edges() {
    let grey = |level| [level, level, level, 255];
    let edge = file(draw([40, 4], |x, _| grey(if x < 20 { 100 } else { 200 })), Format::Png);
    for (options, expected) in [
        ("brightness=0.5", [50, 50, 100]),
        ("contrast=2", [73, 73, 255]),
        ("gamma=2", [39, 39, 157]),
        ("sharpen=3", [100, 51, 200]),
        ("blur=4", [100, 142, 200]),
        ("?blur=10p", [100, 142, 200]),
        ("blur=250", [150, 150, 150]),
    ] {
        let row = shown(&edge, options).pixels;
        let levels = [row[0], row[19], row[39]];
        assert!((0..3).all(|at| is_near(levels[at], grey(expected[at]), 2)), "{options}: {levels:?}");
    }
    assert_eq!(shown(&file(quarters([8, 8]), Format::Png), "saturation=0").pixels[0], grey(54));
}

#[test]
fn a_placeholder_has_the_shape_of_its_variant_and_few_bytes() {
    let original = file(photograph([300, 200]), Format::Jpeg);
    for (options, size) in [("placeholder", [32, 21]), ("placeholder,w=90,h=180,fit=cover,f=jpeg", [16, 32])]
    {
        let (bytes, _) = made(&original, options);
        assert_eq!(pixels(&bytes).size, size);
        assert!(bytes.len() < 500, "{options}: {}", bytes.len());
    }
}

#[test]
fn a_larger_file_of_the_same_picture_is_not_sent_unless_its_format_is_needed() {
    let coarse = made(&file(photograph([96, 96]), Format::Png), "f=jpeg,q=20").0;
    for options in ["q=99", "f=webp,q=99", "w=500,q=99"] {
        assert_eq!(attempt(&coarse, options), Ok(Transformed::Unchanged), "{options}");
    }
    for options in ["f=png", "w=95,q=99", "flip=h,q=99", "sharpen=1,q=99"] {
        assert!(made(&coarse, options).0.len() > coarse.len(), "{options}");
    }
}

#[test]
fn no_response_has_the_metadata_of_its_original() {
    let coarse = made(&file(photograph([96, 64]), Format::Png), "f=jpeg,q=20").0;
    let mut jpeg = with_segment(&with_segment(&coarse, 0xed, SECRET), 0xe1, &exif(6));
    jpeg.extend(SECRET);
    assert_eq!(position(&made(&jpeg, "w=8").0, SECRET), None);
    let (passed, _) = made(&jpeg, "f=webp,q=99");
    assert_eq!((position(&passed, SECRET), pixels(&passed)), (None, pixels(&coarse)));
    assert_eq!(shown(&passed, "f=png"), shown(&jpeg, "f=png"));

    for format in [Format::Png, Format::Gif, Format::Webp] {
        let clean = animation(format);
        let (length, mut marked) = (SECRET.len() as u8, clean.clone());
        let (at, part) = match format {
            Format::Png => (33, [&[0, 0, 0, length], b"tEXt", SECRET, &[0; 4]].concat()),
            Format::Gif => (clean.len() - 1, [&[b'!', 0xfe, length], SECRET, &[0]].concat()),
            _ => (clean.len(), [b"XMP ", &[length, 0, 0, 0], SECRET, &[0]].concat()),
        };
        marked.splice(at..at, part);
        if format == Format::Webp {
            let size = marked.len() as u32 - 8;
            marked[4..8].copy_from_slice(&size.to_le_bytes());
            marked[20] |= 0b100;
        }
        assert_eq!(made(&marked, "w=8"), (clean, format));
    }
}

#[test]
fn an_animation_passes_unless_a_still_is_asked_for() {
    for format in [Format::Gif, Format::Png, Format::Webp] {
        let original = animation(format);
        assert_eq!(attempt(&original, "w=8,f=webp"), Ok(Transformed::Unchanged), "{format}");
        assert_eq!(pixels(&made(&original, "w=8,blur=200").0).size, [8, 8], "{format}");
        for options in ["anim=false", "?frame=1", "f=jpeg,q=100"] {
            let (bytes, _) = made(&original, options);
            assert!(!Container::read(&bytes).unwrap().unwrap().is_animated);
            assert_eq!(described(&pixels(&bytes)), "16x16 rgbk", "{format} {options}");
        }
    }
}

#[test]
fn a_file_in_no_readable_format_stays_unchanged() {
    for original in
        [&b""[..], b"<svg xmlns='http://www.w3.org/2000/svg'/>", b"\0\0\0\x1cftypavif", b"RIFF\0\0\0\0WAVE"]
    {
        assert_eq!(attempt(original, "w=8,f=png"), Ok(Transformed::Unchanged));
    }
}
