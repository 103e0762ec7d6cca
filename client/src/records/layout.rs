//! The host's cores, and the guests on them.

use super::define::record;

record! {
    /// Where the busy guests run, and where a layout puts them.
    pub struct LayoutRecord {
        /// The number of the layout's decision, while it is in force.
        pub decision: Option<u64>,
        /// Why no layout is planned.
        pub why_none: Option<String>,
        /// The usable cores, by socket, node and cache.
        pub cores: Vec<CoreRecord>,
    }
}

record! {
    /// One physical core.
    pub struct CoreRecord {
        /// Its socket.
        pub socket: u32,
        /// Its NUMA node.
        pub node: u32,
        /// Its last-level cache, named after the first CPU in it.
        pub cache: u32,
        /// The CPU numbers of its threads.
        pub cpus: Vec<u32>,
        /// The names of the busy guests of which a vCPU was last seen on it.
        pub now: Vec<String>,
        /// The names of the guests whose vCPUs the layout lets use it.
        pub planned: Vec<String>,
        /// Whether the layout leaves it to emulator, I/O and vhost threads.
        pub sidecore: bool,
    }
}
