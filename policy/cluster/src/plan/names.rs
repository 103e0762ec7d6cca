//! Host name matching: `b` matches `b.x.org` if that is unambiguous.

/// The result of looking up a host name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The index of the only match.
    One(usize),
    /// Several hosts in different domains match.
    Ambiguous,
    /// No host matches.
    NotFound,
}

/// Looks up a host by its exact name, or else by its short name.
pub fn find<'a>(name: &str, hosts: impl Iterator<Item = &'a str> + Clone) -> Lookup {
    if let Some(at) = hosts.clone().position(|host| host == name) {
        return Lookup::One(at);
    }
    let mut alike = hosts.enumerate().filter(|(_, host)| could_match(name, host)).map(|(at, _)| at);
    match (alike.next(), alike.next()) {
        (None, _) => Lookup::NotFound,
        (Some(at), None) => Lookup::One(at),
        (Some(_), Some(_)) => Lookup::Ambiguous,
    }
}

/// Whether the names are equal, or one is the other with a domain appended.
pub fn could_match(name: &str, host: &str) -> bool {
    let begins = |long: &str, short: &str| long.strip_prefix(short).is_some_and(|rest| rest.starts_with('.'));
    name == host || !name.is_empty() && !host.is_empty() && (begins(name, host) || begins(host, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_name_is_a_host_where_that_is_clear() {
        let find = |name, hosts: &[&'static str]| find(name, hosts.iter().copied());
        assert_eq!(find("b", &["a.x.org", "b.x.org"]), Lookup::One(1));
        assert_eq!(find("b.x.org", &["a", "b"]), Lookup::One(1));
        assert_eq!(find("b", &["b.x.org", "b"]), Lookup::One(1), "the whole name comes first");
        assert_eq!(find("b", &["b.x.org", "b.y.org"]), Lookup::Ambiguous);
        assert_eq!(find("b.y.org", &["b.x.org"]), Lookup::NotFound);
        assert_eq!(find("b", &["bb", "ab", "b-1"]), Lookup::NotFound);
    }
}
