//! The program as users start it: built binary, real launcher, real MPI library. A file per family; one test program.

mod accept;
mod compare;
mod corruption;
mod driver;
mod fabric;
mod field;
mod field_io;
mod growth;
mod harm;
mod hpcc;
mod hpcc_ranks;
mod io;
mod io_faults;
mod launch;
mod limits;
mod links;
mod mdtest;
mod nodes;
mod npb;
mod npb_cfd;
mod osu;
mod outputs;
mod pictures;
mod quick;
mod slurm;
mod threads;
