//! The services of the node's own file.

use std::{collections::HashSet, sync::Arc};

use parking_lot::Mutex;
use starling_edge::{ALL, ServiceSettings};
use tokio::sync::Notify;

use super::registry::Registry;

/// The services of the node's own file, which may be read again.
#[derive(Clone)]
pub struct FileServices {
    pub(super) registry: Arc<Mutex<Registry>>,
    pub(super) changed: Arc<Notify>,
}

impl FileServices {
    pub fn names(&self) -> HashSet<String> {
        self.registry.lock().file().keys().cloned().collect()
    }

    #[doc(hidden)]
    pub fn settings(&self) -> Vec<ServiceSettings> {
        self.registry.lock().file().values().map(|settings| ServiceSettings::clone(settings)).collect()
    }

    /// Explains each of the file's services that the mesh has deleted, or else each that it has redefined.
    pub fn overridden(&self, is_deleted: bool) -> Vec<String> {
        let what = if is_deleted { "deleted" } else { "set" };
        let explain = |name: &String| {
            if name == ALL {
                return "the file's [[rules]] were replaced at run time; `starling rules reset` returns to the file".to_owned();
            }
            format!(
                "the file's service {name} was {what} at run time; `starling services reset {name}` returns to the file"
            )
        };
        self.registry.lock().overridden(is_deleted).map(explain).collect()
    }

    /// Replaces the file's services. They are served as soon as they are built.
    #[doc(hidden)]
    pub fn reload(&self, services: Vec<ServiceSettings>) {
        self.registry.lock().replace_file(services);
        self.changed.notify_one();
    }
}
