//! The JSON that several handlers share, or that the rest of the node produces. Any other body lies beside its handler.

pub(super) mod certificates;
pub(super) mod doctor;
pub(super) mod keys;
pub(super) mod purges;
pub(super) mod routes;
pub(super) mod status;
pub(super) mod trial;
