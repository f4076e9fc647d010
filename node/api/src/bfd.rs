//! The state of a BFD session.

/// The session state (RFC 5880 section 6.2).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "BfdState")]
pub enum State {
    /// Administratively down.
    AdminDown = 0,
    /// Packets are not arriving in at least one direction.
    #[default]
    Down = 1,
    /// The peer's packets are arriving.
    Init = 2,
    /// Packets are arriving in both directions.
    Up = 3,
}
