//! Gives a service's origins their way to connectors.

use starling_origin::connector::Connectors;

use crate::service::Service;

impl Service {
    /// Lets its own pools dial in its name. Those of the rules for all services belong to no service, and get no connector.
    pub(crate) fn use_connectors(&self, connectors: &Connectors) {
        for pool in self.rules.own().pools().chain([&self.pool]) {
            pool.use_connectors(&self.name, connectors);
        }
        if let Some(unstaged) = &self.unstaged {
            unstaged.use_connectors(connectors);
        }
    }
}
