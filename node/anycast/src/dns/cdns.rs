//! The choice between this mesh and other CDNs, which comes before that of a PoP.

use ipnet::IpNet;

pub trait CdnChooser: Send + Sync {
    /// Whether any name has several CDNs.
    fn is_active(&self) -> bool;

    /// `name` is in lower case, without the last dot. `client` is the client's subnet if `is_subnet`, and else the address of
    /// its resolver. The result is `None` if the name has one CDN only.
    fn choose(&self, name: &str, client: IpNet, is_subnet: bool) -> Option<Cdn>;
}

pub enum Cdn {
    Own,
    /// The target of its CNAME, without the last dot.
    Other(String),
}
