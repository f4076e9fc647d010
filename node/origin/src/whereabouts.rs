//! Where the bytes of an object are, so that a request for more of them goes there.

use std::sync::Arc;

use starling_proto::FieldList;

#[derive(Clone, Debug, Default)]
pub struct Whereabouts {
    /// The URL of the origin that had the object. Another one may have other validators for it.
    pub origin: Option<Arc<str>>,
    /// The fields of the redirects that led from there to the bytes, in their order. They are followed again without asking for them.
    pub redirects: Vec<FieldList>,
    /// The servers that have failed to send it, the latest last. They are asked only if no other is left.
    pub avoided: Vec<Arc<str>>,
}

impl Whereabouts {
    /// Notes that this server has refused the object, or broken it off.
    pub fn avoid(&mut self, server: &Arc<str>) {
        // The origin may know another storage than the one that keeps failing.
        if self.avoided.contains(server) {
            self.redirects.clear();
        }
        self.avoided.retain(|known| known != server);
        self.avoided.push(Arc::clone(server));
    }
}
