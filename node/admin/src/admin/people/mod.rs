//! The records about people. `team` and `sign_in` have their routes, and `tokens::people` in `base` enforces them.

pub(super) mod issued;
pub(super) mod passkeys;
pub(super) mod records;
pub(super) mod sso;
