//! Released methods that the node does not use. Programs that call them keep working.

use starling_edge::Edge;

use crate::{Changed, Deployment, Edit, FunctionError, Functions, Parts};

impl Functions {
    /// The edge knows all functions when this returns, so that no request passes one that would refuse it.
    pub fn new(parts: Parts, edge: Edge) -> Self {
        Self::with_dir(parts, edge, None)
    }

    /// Loads the version on this node, and commits it only if that works.
    #[starling_base::boxed]
    pub async fn deploy(
        self,
        service: String,
        name: String,
        deployment: Deployment,
    ) -> Result<Changed, FunctionError> {
        self.change(format!("{service}/{name}"), Edit::Deploy(Box::new(deployment)), None).await
    }

    /// Makes a kept version the current one; by default the one before it.
    #[starling_base::boxed]
    pub async fn roll_back(self, key: String, number: Option<u64>) -> Result<Changed, FunctionError> {
        self.change(key, Edit::RollBack(number), None).await
    }

    /// Deletes its versions and secrets. The key-value data belongs to the service, and stays.
    #[starling_base::boxed]
    pub async fn delete(self, key: String) -> Result<Changed, FunctionError> {
        self.change(key, Edit::Delete, None).await
    }
}
