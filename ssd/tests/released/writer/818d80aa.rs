// The part of the writer that is specific to 818d80aa.

use support::{Cluster, bundle, until};

const MORE_POLICIES: &[(&str, &str)] = &[];
const MORE_ACTIVE: &str = "";

async fn add_more(_: &Cluster) {}

async fn start(cluster: &mut Cluster) {
    cluster.start_server().await;
}

async fn stop(cluster: &mut Cluster) {
    cluster.stop_server().await;
}
