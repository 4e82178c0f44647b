//! Passes the module's requests for keys on to the server. The module repeats them, so nothing is kept here.

use std::time::Duration;
use std::{io, thread};

use dsi_api::v1::{Contacts, from_manager};
use dsi_netlink::{KeyRequests, NetlinkError};

use crate::runtime::service_link::ServiceLink;
use crate::runtime::supervisor::{self, Service};

/// How often the thread checks for a new module, or tries to subscribe.
const POLL: Duration = Duration::from_millis(250);

/// Starts the thread that forwards the module's key requests. The thread ends with the manager's driver.
pub(crate) fn start(link: ServiceLink, service: Service) -> io::Result<()> {
    let thread = thread::Builder::new().name("key-requests".into());
    thread.spawn(move || {
        while link.state.has_changed().is_ok() {
            match service.guard(|| forward(&link, &service)) {
                Some(Ok(())) => {}
                Some(Err(error)) => {
                    tracing::debug!(%error, "cannot receive the module's requests for keys");
                    thread::sleep(POLL);
                }
                None => thread::sleep(supervisor::PAUSE),
            }
        }
    })?;
    Ok(())
}

/// Forwards key requests as long as the same module is loaded. The subscription ends without an error when the module
/// is unloaded.
fn forward(link: &ServiceLink, service: &Service) -> Result<(), NetlinkError> {
    service.progress().report();
    let module = link.state.borrow().module;
    let mut requests = KeyRequests::open()?;
    while link.state.has_changed().is_ok() && link.state.borrow().module == module {
        service.progress().report();
        if let Some(snids) = requests.next(POLL)? {
            link.server
                .send(from_manager::Body::Contacts(Contacts { snids }));
        }
    }
    Ok(())
}
