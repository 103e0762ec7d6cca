//! The source's own look at a target's verdict, since an older daemon there may allow or advise what loses data.

use super::reasons::{OFFER, is_harmless};
use super::report::{Inventory, Passage};

/// What older daemons advise, at the cost of a saved state, a TPM or UEFI variables.
const HARMFUL: [&str; 3] = [": virsh managedsave-remove", ": remove that", ": rename that file"];

/// Returns the verdict on which the source acts.
///
/// # Errors
/// Why the guest stays.
pub fn review(guest: &Inventory, verdict: Result<Passage, String>) -> Result<Passage, String> {
    let passage = verdict.map_err(|why| without_harmful_advice(&why))?;
    let old = passage.copies.iter().find(|copy| !copy.is_new).map(|copy| &copy.path);
    let may_be_shared = guest.nvram.as_ref().is_some_and(|it| !it.sight.is_local());
    match old.or(passage.nvram.as_ref().filter(|_| may_be_shared)) {
        Some(path) => Err(format!("trimtabd there would overwrite {path}: upgrade it")),
        None => Ok(passage),
    }
}

fn without_harmful_advice(why: &str) -> String {
    let offered = why.split(OFFER.0).skip(1).filter_map(|rest| Some(rest.split_once(OFFER.1)?.0));
    let offers = offered.filter(|token| !is_harmless(token)).map(|token| [OFFER.0, token, OFFER.1].concat());
    offers.chain(HARMFUL.map(str::to_owned)).fold(why.to_owned(), |why, advice| why.replace(&advice, ""))
}
