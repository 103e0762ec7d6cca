//! Maps the errors of a D-Bus call to the exit statuses of trimtabctl.

use crate::ClientError;
use crate::proxy::Error;
use trimtab_cli::exit::{Failure, Kind};

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let kind = match &error {
            ClientError::NoBus { .. } | ClientError::Away { .. } | ClientError::Hung { .. } => Kind::Away,
            ClientError::Daemon(Error::NotFound(_)) => Kind::NotFound,
            ClientError::Daemon(Error::NotAuthorized(_)) => Kind::NotAuthorized,
            ClientError::Daemon(Error::InvalidArgs(_)) => Kind::Usage,
            ClientError::Daemon(Error::Unfinished(_)) => Kind::Unfinished,
            ClientError::Daemon(Error::Failed(_) | Error::Conflict(_) | Error::ZBus(_)) => Kind::Failed,
        };
        let mut message = error.to_string();
        if matches!(error, ClientError::Away { .. } | ClientError::Hung { .. }) {
            message.push_str("\nTry: systemctl status trimtabd");
        }
        Self { kind, message }
    }
}
