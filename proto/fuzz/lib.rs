//! Properties that all fuzz targets check.

use std::fmt::Debug;

use starling_proto::wire::{self, Message};

/// Checks that a decoded message round-trips without growing. `-malloc_limit_mb` catches allocations caused by false
/// lengths.
pub fn decodes<M: Message + PartialEq + Debug>(bytes: &[u8]) -> Option<M> {
    let message = wire::decode::<M>(bytes).ok()?;
    let again = wire::encode(&message).expect("what was read can be written");
    assert!(again.len() <= bytes.len(), "{} bytes became {}", bytes.len(), again.len());
    assert_eq!(wire::decode::<M>(&again).as_ref(), Ok(&message));
    Some(message)
}
