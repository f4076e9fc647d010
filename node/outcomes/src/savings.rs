//! How many responses each feature made, and how many bytes that saved.

use std::sync::OnceLock;

use starling_base::metrics::Counter;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    Images,
    Esi,
    Html,
    Dictionaries,
}

impl Feature {
    pub const ALL: [Self; 4] = [Self::Images, Self::Esi, Self::Html, Self::Dictionaries];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Images => "images",
            Self::Esi => "esi",
            Self::Html => "html",
            Self::Dictionaries => "dictionaries",
        }
    }
}

/// The totals of one feature since the node started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Saved {
    pub feature: Feature,
    pub responses: u64,
    pub bytes: u64,
}

/// A service that uses no feature allocates nothing.
#[derive(Debug, Default)]
pub struct Savings(OnceLock<Box<[[Counter; 2]; Feature::ALL.len()]>>);

impl Savings {
    /// The features that have made a response.
    pub fn totals(&self) -> impl Iterator<Item = Saved> {
        let counted = self.0.get().into_iter().flat_map(|all| Feature::ALL.into_iter().zip(all.iter()));
        counted
            .map(|(feature, [responses, bytes])| Saved {
                feature,
                responses: responses.get(),
                bytes: bytes.get(),
            })
            .filter(|saved| saved.responses > 0)
    }

    pub fn count(&self, feature: Feature, saved_bytes: u64) {
        let [responses, bytes] = &self.0.get_or_init(Box::default)[feature as usize];
        responses.increment();
        bytes.add(saved_bytes);
    }
}
