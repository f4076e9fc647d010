//! What several handlers share beside the types of `starling_api`.

pub(super) mod doctor;
pub(super) mod keys;
pub(super) mod trial;
