//! A card that a node has.

use crate::device::Device;
use serde::{Deserialize, Serialize};

/// A function that can be lent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Card {
    pub kind: Device,
    /// Its PCI address, and for a GPU those of the other functions in its slot and IOMMU group, such as its sound.
    pub functions: Vec<String>,
    pub numa: Option<u32>,
}
