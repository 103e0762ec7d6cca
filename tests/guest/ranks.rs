//! MPI ranks as a host sees them: threads that compute a little and then spin until the others are there, too.
//!
//! `ranks N` runs N of them and keeps the number of finished rounds in /tmp/ranks.

use std::hint::{black_box, spin_loop};
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use std::{env, fs, thread};

/// Steps of work between two rounds: about half a millisecond under emulation, well below a time slice.
const STEPS: u32 = 10_000;

static ARRIVED: AtomicU64 = AtomicU64::new(0);

fn rank(ranks: u64) {
    let mut x = 1.0_f64;
    for round in 1.. {
        for _ in 0..STEPS {
            x = black_box(x * 1.000_000_1 + 1e-9);
        }
        ARRIVED.fetch_add(1, SeqCst);
        while ARRIVED.load(SeqCst) < round * ranks {
            spin_loop();
        }
    }
}

fn main() {
    let ranks = env::args().nth(1).and_then(|text| text.parse().ok()).expect("usage: ranks N");
    for _ in 0..ranks {
        thread::spawn(move || rank(ranks));
    }
    loop {
        thread::sleep(Duration::from_millis(100));
        fs::write("/tmp/ranks.new", format!("{}\n", ARRIVED.load(SeqCst) / ranks)).expect("/tmp is there");
        fs::rename("/tmp/ranks.new", "/tmp/ranks").expect("it was written");
    }
}
