//! The summary of many figures.

/// The mean and the tail of some figures.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Distribution {
    pub count: usize,
    pub mean: f64,
    pub p50: u64,
    pub p99: u64,
    pub max: u64,
}

impl Distribution {
    pub fn of(mut figures: Vec<u64>) -> Self {
        figures.sort_unstable();
        let Some(max) = figures.last().copied() else { return Self::default() };
        let rank = |permille: usize| figures[(figures.len() * permille / 1_000).min(figures.len() - 1)];
        let mean = figures.iter().map(|figure| *figure as f64).sum::<f64>() / figures.len() as f64;
        Self { count: figures.len(), mean, p50: rank(500), p99: rank(990), max }
    }
}
