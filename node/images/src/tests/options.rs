//! Both styles of URL, the canonical list, and what depends on the client.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::Union;

use super::*;

const CHROME: &str = "image/avif,image/webp,image/apng,image/svg+xml,image/*,*/*;q=0.8";

#[test]
fn the_options_of_loaders_become_one_canonical_list() {
    for (sent, canonical) in [
        ("w=400,h=300,fit=cover,g=auto,q=80,f=auto", "width=400,height=300,fit=cover,format=auto,quality=80"),
        ("width=640,f=auto,fit=cover", "width=640,fit=contain,format=auto"),
        ("width=384,quality=undefined,format=jpg", "width=384,format=jpeg"),
        ("width%3D400%2Cformat%3DWEBP", "width=400,format=webp"),
        ("dpr=1.5,width=412.4,%20height=0,", "width=618"),
        ("height=auto,metadata=none,scq=50,compression=fast,onerror=redirect", "onerror=redirect"),
        ("background=%23f80,quality=low", "background=ff8800ff,quality=50"),
        ("background=rgba(1,2,3,.5),anim=false", "background=01020380,anim=false"),
        ("background=rgb%28240%2040%20145%29", "background=f02891ff"),
        ("w=9,h=9,fit=crop,gravity=0.25x1", "width=9,height=9,fit=crop,gravity=0.25x1"),
        (
            "w=9,h=9,fit=(mode=cover,upscale=generate),g=%28x=0.2%2Cy=1%29",
            "width=9,height=9,fit=cover,gravity=0.2x1",
        ),
        ("border=(color=rgb(0,0,0),width=2),trim=(top=3),w=5", "width=5,trim=3;0;0;0"),
        ("rotate=90,flip=v", "flip=h,rotate=270"),
        ("trim.left=5,trim.width=20", "trim=0;0;0;5,crop=20;100p;x0;y0"),
        ("brightness=1,gamma=0,saturation=0,blur=0", "saturation=0"),
        ("placeholder,f=auto", "anim=false,placeholder=true,format=webp,quality=40"),
        ("?placeholder", "anim=false,placeholder=true,format=webp,quality=40"),
        ("?width=200&dpr=2&auto=avif,webp&quality=85,75", "width=400,format=auto,quality=85,auto-quality=75"),
        ("?width=0.5&format=pjpg&auto=webp&enable=upscale", "width=50p,fit=contain,format=jpeg,auto=webp"),
        ("?width=4&height=3", "width=4,height=3,fit=squeeze,upscale=false"),
        ("?crop=16%3A9%2Csmart&orient=r&format=webpll", "crop=16:9,rotate=90,format=webp,quality=100"),
        (
            "?optimize=medium&bg-color=255,255,255&fit=bounds&height=300&width=240&canvas=240:300",
            "width=240,height=300,canvas=240:300,background=ffffffff",
        ),
    ] {
        assert_eq!(options(sent).to_string(), canonical, "{sent}");
    }
    assert_eq!(Options::automatic(), options("format=auto"));
}

#[test]
fn a_query_keeps_its_other_parameters_as_they_were() {
    let rest = |query| Options::from_query(query).map(|reading| reading.rest);
    assert_eq!(
        rest("v=a%2Fb+c&width=5&enable=upscale&X-Sig=Ab==&flag").unwrap(),
        "v=a%2Fb+c&X-Sig=Ab==&flag"
    );
    assert_eq!(rest("width=5").unwrap(), "");
    assert_eq!([rest(""), rest("v=1&enable=x&linewidth=5&bw=1")], [None, None]);
}

#[test]
fn an_option_that_is_of_no_use_is_named_and_changes_nothing() {
    #[rustfmt::skip]
    let of_list = [
        "widht=4", "w=-1", "w=1e9", "w=inf", "q=101", "dpr=0", "f=json", "blur=-1", "trim=border", "trim.border.keep=2",
        "trim.left=x", "g=face", "g.x=2", "zoom=0.5", "background=%ff", "rotate=45", "segment=foreground", "metadata=keep",
        "upscale=generate", "wbreakpoints=1;x", "border.width=2", "compression=fast", "scq=50", "onerror=x",
    ];
    #[rustfmt::skip]
    let of_query = [
        "fit=pad", "crop=0:1", "crop=5", "crop=1,1,é", "orient=9", "pad=1,2,3,4,5", "canvas=:", "quality=50,x", "frame=2",
        "format=jxl", "format=mp4", "bw=atkinson", "trim-color=fff,t0.5", "optimize=medium", "resize-filter=nearest",
    ];
    for (start, items) in [("w=5,h=5,fit=crop,", &of_list[..]), ("?width=5&quality=9&", &of_query)] {
        for item in items {
            let Reading { options: left, skipped, rest, .. } = read(&format!("{start}{item}"));
            let name = item.split('=').next().unwrap();
            assert_eq!((left, &*skipped.to_string(), &*rest), (options(start), name, ""), "{item}");
        }
    }
    let many: String = (0..500).map(|at| format!("a%22%0d%0a{at}{}=1,", "é".repeat(99))).collect();
    let named = read(&many).skipped.to_string();
    assert!(named.starts_with("a___0__") && named.len() < 200, "{named}");
}

#[test]
fn the_values_that_the_vendors_document_have_their_effect() {
    for (sent, canonical) in [
        ("?fit=bounds&height=&width=&blur=50p", "blur=50p"),
        ("?blur=0.5p", "blur=0.5p"),
        ("?blur=0.5&quality=0", "blur=1,quality=1"),
        ("?blur=1000", "blur=250"),
        ("?crop=1:1&precrop=9,9,safe", "precrop=9;9,crop=1:1"),
        ("?precrop=1:1", "crop=1:1"),
        ("background=RebeccaPurple,metadata=none", "background=663399ff"),
        ("width=auto,w=300", "width=300"),
    ] {
        let reading = read(sent);
        assert_eq!((&*reading.options.to_string(), reading.skipped.is_empty()), (canonical, true), "{sent}");
    }
}

#[test]
fn an_automatic_width_follows_the_viewport_or_else_the_device() {
    let screens = [
        (Some(280), false),
        (Some(500), false),
        (Some(960), true),
        (Some(1500), true),
        (None, true),
        (None, false),
    ];
    for (list, widths) in [
        ("width=auto", [320, 768, 960, 1200, 768, 1200]),
        ("width=auto,wbreakpoints=320;768,wmobile=480,wdesktop=1280", [320, 768, 768, 768, 480, 1280]),
        ("width=(mode=auto,mobile=600,desktop=1400,breakpoints=(400,800))", [400, 800, 800, 800, 600, 1400]),
        ("w=(m=auto,mb=600,dt=1400,bp=(400,800)),dpr=2", [800, 1600, 1600, 1600, 1200, 2800]),
    ] {
        for ((viewport_width, is_mobile), width) in screens.into_iter().zip(widths) {
            let reading = Options::from_list(list, Screen { viewport_width, is_mobile });
            assert_eq!(reading, Reading { is_by_screen: true, ..read(&format!("w={width}")) }, "{list}");
        }
    }
}

#[test]
fn the_format_is_the_first_preferred_one_that_accept_names() {
    let both = [Format::Webp, Format::Avif];
    for (sent, accept, preferred, resolved, varies) in [
        ("f=auto", CHROME, &both[..], "format=webp,quality=70", true),
        ("f=auto", CHROME, &[Format::Avif, Format::Webp], "format=avif,quality=70", true),
        ("f=auto", "image/webp;q=0.0, IMAGE/AVIF ; q=0.01", &both, "format=avif,quality=70", true),
        ("f=auto", "image/*,*/*,image/webpx", &both, "quality=70", true),
        ("f=auto", CHROME, &[], "quality=70", false),
        ("f=png,q=9", CHROME, &both, "format=png,quality=9", false),
        ("?auto=avif&format=jpg&quality=80,60", CHROME, &both, "format=avif,quality=60", true),
        ("?auto=avif&format=jpg&quality=80,60", "image/webp", &both, "format=jpeg,quality=80", true),
    ] {
        let mut options = options(sent);
        assert_eq!(options.resolve(accept.as_bytes(), preferred, 70, &[]), varies, "{sent} {accept}");
        assert_eq!(options.to_string(), resolved, "{sent} {accept}");
    }
}

#[test]
fn a_width_is_rounded_up_and_its_box_keeps_its_shape() {
    for (sent, resolved) in [
        ("w=320", "width=320"),
        ("w=200,dpr=2,h=150", "width=640,height=480"),
        ("w=2000,h=1", "width=640,height=1"),
        ("?width=160&canvas=160,200", "width=320,canvas=320;400"),
        ("h=77", "height=77"),
    ] {
        let mut options = options(sent);
        options.resolve(b"", &[], 85, &[640, 320]);
        assert_eq!(options.to_string(), format!("{resolved},quality=85"));
    }
}

/// Options that either style accepts, with lengths that suit a small picture.
pub(super) fn any_options() -> impl Strategy<Value = Options> {
    #[rustfmt::skip]
    const NAMES: [&str; 32] = [
        "precrop", "width", "width", "height", "height", "dpr", "fit", "fit", "gravity", "upscale", "enable", "trim", "trim.width",
        "crop", "pad", "canvas", "rotate", "flip", "orient", "background", "bg-color", "blur", "sharpen", "brightness",
        "gamma", "saturation", "anim", "placeholder", "format", "auto", "quality", "onerror",
    ];
    #[rustfmt::skip]
    const VALUES: [&str; 38] = [
        "0", "1", "3", "7", "0.37", "2.5", "90", "33.33p", "120p", "-100", "true", "auto", "cover", "crop", "pad", "bounds",
        "squeeze", "aspect-crop", "outside", "scale-up", "0.07x0.9999", "upscale", "16:9", "1.91:1;offset-x12.34", "5;0.5;x2;y10p",
        "1;2;3", "h", "v", "r", "fa08", "a2", "jpeg", "png", "gif", "webp", "webp;avif", "80%2C60", "redirect",
    ];
    let read = |text: &str, is_query| match is_query {
        true => Options::from_query(text),
        false => Some(read(text)),
    };
    Union::new([false, true].map(|is_query| {
        let items = NAMES.iter().flat_map(|name| VALUES.map(|value| format!("{name}={value}")));
        let valid: Vec<_> =
            items.filter(|item| read(item, is_query).is_some_and(|one| one.skipped.is_empty())).collect();
        prop::collection::vec(select(valid), 0..8).prop_map(move |items| {
            read(&items.join(if is_query { "&" } else { "," }), is_query).unwrap_or_default().options
        })
    }))
}

proptest! {
    #[test]
    fn the_canonical_list_reads_back_to_the_same_options(mut options in any_options(), width in 1..20_000_u32) {
        for _ in 0..2 {
            let list = options.to_string();
            prop_assert!(list.bytes().all(|byte| byte.is_ascii_graphic() && !b"/%?#".contains(&byte)), "{}", list);
            prop_assert_eq!(read(&list), Reading { options: options.clone(), ..Reading::default() }, "{}", list);
            options.resolve(CHROME.as_bytes(), &[Format::Webp, Format::Avif], 85, &[width]);
        }
    }
}
