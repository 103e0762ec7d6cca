//! `org.trimtab1.Guest`. Its properties are the fields of [`GuestRecord`].

use super::Shared;
use super::doc::{ExportedInterface, Values, to_values};
use super::request::{QUICK, ask};
use crate::handle::Request;
use trimtab_base::units::GuestId;
use trimtab_client::proxy::Error;
use trimtab_client::records::{GuestRecord, Property};
use zbus::message::Header;
use zbus::{Connection, interface};

/// The D-Bus object of one guest.
pub(super) struct Guest {
    shared: Shared,
    id: GuestId,
}

impl Guest {
    pub(super) fn new(shared: Shared, id: GuestId) -> Self {
        Self { shared, id }
    }

    /// `None` in the moment between the end of the guest and the removal of its object.
    fn record(&self) -> Option<GuestRecord> {
        self.shared.handle.view.borrow().guests.get(&self.id).map(GuestRecord::rounded)
    }
}

impl ExportedInterface for Guest {
    const DOC: &'static str = "One active libvirt domain. A property that the guest does not have is missing from GetAll; \
        Get answers org.trimtab1.Error.NotFound for it, and PropertiesChanged lists it as invalidated when it disappears.";
    const PROPERTIES: &'static [Property] = GuestRecord::PROPERTIES;

    fn values(&self) -> Values {
        // Signals and GetManagedObjects reach every user.
        self.record().map(|it| to_values(&GuestRecord { figure: None, ..it })).unwrap_or_default()
    }

    fn not_found(&self, property: &str) -> Error {
        Error::NotFound(match self.shared.handle.view.borrow().guests.get(&self.id) {
            Some(guest) => format!("guest {} has no {property} at the moment", guest.name),
            None => format!("guest {} is gone", self.id),
        })
    }
}

#[interface(name = "org.trimtab1.Guest")]
impl Guest {
    // Documented in `GuestRecord`.
    #[zbus(property)]
    async fn figure(
        &self,
        #[zbus(connection)] connection: &Connection,
        #[zbus(header)] header: Option<Header<'_>>,
    ) -> Result<Values, Error> {
        let (figure, header) =
            self.record().and_then(|it| it.figure).zip(header).ok_or_else(|| self.not_found("Figure"))?;
        self.shared.auth.allow_secrets(connection, &header).await?;
        Ok(to_values(&figure))
    }

    // Documented in `GuestRecord`.
    #[zbus(property)]
    async fn why_nothing(&self, #[zbus(header)] header: Option<Header<'_>>) -> Result<String, Error> {
        // zbus passes a header only when a client reads this object directly.
        let why = match header {
            Some(_) => ask(&self.shared.handle, QUICK, |reply| Request::WhyNothing(self.id, reply)).await?,
            None => None,
        };
        why.ok_or_else(|| Error::NotFound("nothing holds it back, or something is being tried".to_owned()))
    }
}
