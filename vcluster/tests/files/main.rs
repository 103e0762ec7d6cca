//! What trimtab-vc reads, unpacks and removes.

mod archive;
mod fuzz;
mod purge;
mod rc;
