//! The rules for known applications.

pub struct Preset {
    pub name: &'static str,
    /// The level of rules that a node needs to know the name.
    pub level: u8,
    /// Its rules, as TOML.
    pub rules: &'static str,
}

/// New presets go at the end, since the released `PRESETS` takes the first rows.
pub const ALL_PRESETS: &[Preset] = &[
    Preset { name: "drupal", level: 1, rules: include_str!("drupal.toml") },
    Preset { name: "magento", level: 1, rules: include_str!("magento.toml") },
    Preset { name: "mediawiki", level: 1, rules: include_str!("mediawiki.toml") },
    Preset { name: "nextjs", level: 1, rules: include_str!("nextjs.toml") },
    Preset { name: "wordpress", level: 1, rules: include_str!("wordpress.toml") },
    Preset { name: "debian", level: 2, rules: include_str!("debian.toml") },
    Preset { name: "huggingface", level: 2, rules: include_str!("huggingface.toml") },
    Preset { name: "pypi", level: 2, rules: include_str!("pypi.toml") },
    Preset { name: "registry", level: 2, rules: include_str!("registry.toml") },
    Preset { name: "tiles", level: 2, rules: include_str!("tiles.toml") },
    Preset { name: "video", level: 2, rules: include_str!("video.toml") },
    Preset { name: "auto", level: 3, rules: include_str!("auto.toml") },
    Preset { name: "forge", level: 3, rules: include_str!("forge.toml") },
];
