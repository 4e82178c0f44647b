//! Keeps the server's certificate and trusted roots current while it runs.

use std::path::Path;
use std::sync::Arc;

use dsi_transport::tls::ServerConfig;
use tokio::sync::watch;

use crate::clock::Clock;
use crate::identity::ca::{Ca, follows};
use crate::identity::credentials::LOOK;
use crate::store::{GroupStore, Store as _};

/// Tracks the cluster's roots and the issuing CA in the directory, renews the server's certificate when it is due, and
/// uses the results for new connections.
pub(crate) async fn keep(
    directory: &Path,
    clock: &Clock,
    current: &watch::Sender<Arc<Ca>>,
    answering: &watch::Sender<Arc<ServerConfig>>,
    store: &GroupStore,
) {
    let refresh = |decided: &[u8]| {
        let mut ca = Ca::read(directory)?;
        if ca.is_under(decided) && follows(decided, &ca.credentials.roots_der) {
            ca.credentials.trust_roots(directory, decided)?;
        }
        let renewed = ca.renew(directory, clock);
        if ca.certificates() != current.borrow().certificates() {
            let (answers, calls) = ca.credentials.configs(clock)?;
            answering.send_replace(answers);
            store.call_with(calls);
            current.send_replace(Arc::new(ca));
        }
        renewed
    };
    let (mut news, mut logged) = (store.news(), None);
    loop {
        let decided = store.state().roots().to_vec();
        let fault = refresh(&decided).err().map(|error| error.to_string());
        if let Some(fault) = fault.as_ref().filter(|_| fault != logged) {
            tracing::error!(
                fault,
                "failed to update the server's certificates; keeping the current ones and retrying"
            );
        }
        logged = fault;
        let changed = async {
            while store.state().roots() == decided {
                if news.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        // Check again after a change of the cluster's root CAs or after the timeout, whichever comes first.
        let _ = tokio::time::timeout(LOOK, changed).await;
    }
}
