//! The files of a site that say how it is served: `_redirects`, `_headers` and `.assetsignore`.

pub mod assets;
mod ignored;
pub mod pushed;
pub mod settings;
mod syntax;

pub use self::ignored::IgnoredFiles;
