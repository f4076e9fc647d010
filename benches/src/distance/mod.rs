//! Large files over long links, beside nginx.
//!
//! | file | what it does |
//! | --- | --- |
//! | `rows` | the table: what is compared, and the targets |
//! | `site` | a network of namespaces with its servers |
//! | `tunnel` | a connector or `ssh -R` between the origin and the node |
//! | `work` | what the clients do, and the figure that results |
//! | `transfer` | one request, in any version of HTTP |

mod rows;
mod site;
mod transfer;
mod tunnel;
mod work;

pub use self::{
    rows::{Row, Trial, rows},
    site::Programs,
    work::measure,
};
