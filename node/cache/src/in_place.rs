//! Boxes a large future without copying it.

use std::pin::Pin;

/// `Box::pin` makes a future on the stack and copies all of it, although only its arguments are set before the first poll. This
/// function allocates first, so the compiler writes just those.
#[inline(always)]
pub fn pin_in_place<F: Future>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    let place = Box::new_uninit();
    Box::into_pin(Box::write(place, make()))
}
