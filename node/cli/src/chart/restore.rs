//! Restores a scheduled backup into a new release.

use std::path::Path;

use crate::args::NodeArgs;
use crate::backup::{self, listing};
use crate::client::Api;
use crate::endpoint::Endpoint;
use crate::exit::{Exit, Failure};
use crate::{cluster, out};

/// The job runs again whenever its template changes, so a cluster that is already restored is not an error.
pub(super) async fn run(node: NodeArgs, server_name: Option<String>, file: &Path) -> Result<(), Failure> {
    let header = match backup::header_of(file) {
        Ok(header) => header,
        Err(error) => {
            let available = listing::table(&listing::list(backup::folder_of(file))?);
            let what =
                format!("{}: {error}. Set backup.restore to one of these:\n{available}", file.display());
            return Err(Failure::new(Exit::Usage, what));
        }
    };
    let endpoint = Endpoint::from(node).with_server_name(server_name);
    match cluster::fetch(&Api::new(endpoint.clone())).await?.cluster_id {
        None => {
            cluster::init_from_backup(endpoint, file, cluster::RestoreAs::Successor).await?;
            out::print("the backup is restored\n")
        }
        Some(id) if header.shares_lineage(&id) => out::print(&format!(
            "nothing was restored: cluster {id} is running, and continues the cluster of this backup\n"
        )),
        Some(id) => Err(Failure::new(
            Exit::Unsafe,
            format!(
                "nothing was restored: the release runs the unrelated cluster {id}. Uninstall it, delete its data-* \
                 volume claims, and install it with backup.restore"
            ),
        )),
    }
}
