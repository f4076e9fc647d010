//! The test of the recipients of alerts.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AlertTest {
    pub deliveries: Vec<TestDelivery>,
}

#[derive(Serialize, Deserialize, schemars::JsonSchema)]
pub struct TestDelivery {
    /// An address, or the server of a webhook.
    pub recipient: String,
    /// Why its server has not taken the test.
    pub error: Option<String>,
}
