//! The eight ways to mirror and turn a picture.

/// A mirroring from left to right, if any, and then quarter turns clockwise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Orientation {
    pub mirrored: bool,
    pub turns: u8,
}

impl Orientation {
    pub const UPRIGHT: Self = Self { mirrored: false, turns: 0 };

    /// What shows a picture upright whose Exif tag `Orientation` has this value.
    pub fn from_exif(value: u16) -> Option<Self> {
        let turns = *[0, 0, 2, 2, 3, 1, 1, 3].get(usize::from(value).checked_sub(1)?)?;
        Some(Self { mirrored: matches!(value, 2 | 4 | 5 | 7), turns })
    }

    pub fn then(self, next: Self) -> Self {
        let turns = if next.mirrored { 4 - self.turns } else { self.turns };
        Self { mirrored: self.mirrored != next.mirrored, turns: (turns + next.turns) % 4 }
    }

    pub fn inverse(self) -> Self {
        if self.mirrored { self } else { Self { mirrored: false, turns: (4 - self.turns) % 4 } }
    }

    /// The width and height that a picture of this size gets.
    pub fn size<T>(self, [width, height]: [T; 2]) -> [T; 2] {
        if self.turns % 2 == 1 { [height, width] } else { [width, height] }
    }
}
