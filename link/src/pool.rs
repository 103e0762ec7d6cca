//! A pool of outgoing connections, opened on demand and closed when idle.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Idle time after which a connection is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pool size. A daemon sends to about 20 hosts in 5 s.
const CAPACITY: usize = 64;

/// Open connections by address. Dropping a `T` must close it.
pub(crate) struct Pool<T>(BTreeMap<SocketAddr, Open<T>>);

struct Open<T> {
    connection: T,
    dialled: Instant,
    /// End of the latest use; in the future while a request is pending.
    used: Instant,
}

impl<T> Pool<T> {
    pub(crate) fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Returns the connection to `to` and marks it busy until `until`. Calls `dial` if there is none, or if `needs_redial`
    /// rejects its dial time. A full pool evicts the least recently used connection, unless all wait for answers.
    pub(crate) fn get<E>(
        &mut self,
        to: SocketAddr,
        (now, until): (Instant, Instant),
        needs_redial: impl FnOnce(Instant) -> bool,
        dial: impl FnOnce() -> Result<T, E>,
    ) -> Result<&T, E> {
        self.0.retain(|_, open| now.saturating_duration_since(open.used) < IDLE_TIMEOUT);
        if self.0.get(&to).is_some_and(|open| open.used <= now && needs_redial(open.dialled)) {
            self.0.remove(&to);
        }
        if !self.0.contains_key(&to) && self.0.len() >= CAPACITY {
            let idle = self.0.iter().filter(|(_, open)| open.used <= now);
            let oldest = idle.min_by_key(|(_, open)| open.used).map(|(to, _)| *to);
            oldest.map(|oldest| self.0.remove(&oldest));
        }
        let open = match self.0.entry(to) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(new) => new.insert(Open { connection: dial()?, dialled: now, used: until }),
        };
        open.used = until.max(open.used);
        Ok(&open.connection)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct World {
        pool: Pool<u16>,
        begin: Instant,
        dialled: u32,
        /// Connections opened before this time need a redial.
        doubted: Instant,
    }

    impl World {
        fn new() -> Self {
            let begin = Instant::now();
            Self { pool: Pool::new(), begin, dialled: 0, doubted: begin }
        }

        fn send(&mut self, port: u16, at_s: u64, busy_s: u64) {
            let at = |s| self.begin + Duration::from_secs(s);
            let dial = || {
                self.dialled += 1;
                Ok::<_, ()>(port)
            };
            let to = SocketAddr::from(([10, 0, 0, 1], port));
            assert_eq!(
                self.pool.get(to, (at(at_s), at(at_s + busy_s)), |dialled| dialled < self.doubted, dial),
                Ok(&port)
            );
        }
    }

    #[test]
    fn what_is_used_stays_open_and_what_is_not_goes() {
        let mut world = World::new();
        for at in [0, 9, 18] {
            world.send(1, at, 0);
        }
        assert_eq!(world.dialled, 1);
        world.send(1, 28, 5);
        assert_eq!(world.dialled, 2);
        world.send(2, 42, 0);
        assert_eq!(world.pool.0.len(), 2, "an answer was waited for until 33");
        world.send(2, 43, 0);
        assert_eq!((world.pool.0.len(), world.dialled), (1, 3));
        world.doubted = world.begin + Duration::from_secs(43);
        world.send(2, 44, 5);
        assert_eq!(world.dialled, 4, "made anew");
        world.doubted = world.begin + Duration::from_secs(45);
        world.send(2, 46, 0);
        assert_eq!(world.dialled, 4, "an answer is waited for");
    }

    #[test]
    fn no_request_is_cut_off_to_make_room() {
        let mut world = World::new();
        (0..200).for_each(|number| world.send(number % 100, 0, 3));
        assert_eq!(world.dialled, 100);
    }

    #[test]
    fn the_one_idle_longest_makes_room() {
        let mut world = World::new();
        for port in 0..64 {
            world.send(port, 0, 0);
        }
        for port in [0, 2, 3, 64] {
            world.send(port, 1, 0);
        }
        assert_eq!((world.pool.0.len(), world.dialled), (CAPACITY, 65));
        world.send(1, 2, 0);
        assert_eq!(world.dialled, 66, "1 had gone");
    }
}
