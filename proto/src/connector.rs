//! What a node asks of a connector.

/// Each scheme of such an origin, with that of the server behind the connector.
pub const SCHEMES: [(&str, &str); 3] =
    [("connector", "http"), ("connector+https", "https"), ("connector+h2c", "h2c")];

/// The connection that a service needs.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct Wanted {
    pub connector: String,
    pub service: String,
    /// `http`, `https` or `h2c`.
    pub scheme: String,
}
