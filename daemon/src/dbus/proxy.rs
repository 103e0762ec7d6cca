//! The client side of `org.trimtab1` under the paths that it had in this crate. New code uses trimtab-client.

pub use trimtab_client::bus::{BadBus, Bus};
pub use trimtab_client::proxy::*;
pub use trimtab_client::records::*;
pub use trimtab_client::{Client, ClientError, HistoryQuery, Objects};
