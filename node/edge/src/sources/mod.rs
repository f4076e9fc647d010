//! What makes a response that no cache has: a recipe, a function, or the bucket and the origin.

mod choice;
mod derive;
mod render;
