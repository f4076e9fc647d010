//! The PoP's traffic by slice: a prefix, or a prefix and provider. With DNS-only steering, all traffic counts as one
//! prefix.

use super::{PopReport, Prefix, Settings, headroom::Part};

/// The parts of the PoP's demand.
#[derive(Clone, Debug)]
pub(super) struct Slices<'a> {
    settings: &'a Settings,
    /// In the unit of the capacity, by slice; rounded up, so that what is booked is never less than what moves.
    pub demand: Vec<u64>,
}

impl<'a> Slices<'a> {
    /// Traffic per slice is not measured. Unshed slices are assumed to carry equal shares, and shed ones nothing,
    /// unless all are shed.
    pub fn new(settings: &'a Settings, pop: &PopReport, levels: &[u8]) -> Self {
        let slices = settings.drains() * settings.slices_of_prefix();
        let is_plain = |slice: usize| levels.get(slice).is_none_or(|level| *level == 0);
        let plain = (0..slices).filter(|slice| is_plain(*slice)).count();
        let part = pop.demand().div_ceil(if plain == 0 { slices } else { plain } as u64);
        let demand = |slice| if plain == 0 || is_plain(slice) { part } else { 0 };
        Self { settings, demand: (0..slices).map(demand).collect() }
    }

    /// The prefix of a slice.
    pub fn prefix(&self, slice: usize) -> Prefix {
        self.settings.prefixes()[slice / self.settings.slices_of_prefix()]
    }

    /// A slice as a part to be shed.
    pub fn part(&self, slice: usize) -> Part<'a> {
        let provider = self.settings.providers().get(slice % self.settings.slices_of_prefix());
        (provider.map(|provider| provider.name.as_str()), self.demand[slice])
    }

    /// All slices, as parts to be shed.
    pub fn all(&self) -> Vec<Part<'a>> {
        (0..self.demand.len()).map(|slice| self.part(slice)).collect()
    }

    /// All slices of a prefix, as parts to be shed.
    pub fn parts(&self, prefix: usize) -> Vec<Part<'a>> {
        let width = self.settings.slices_of_prefix();
        (prefix * width..(prefix + 1) * width).map(|slice| self.part(slice)).collect()
    }
}
