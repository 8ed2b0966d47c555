//! The report of `skerry backup verify` that backups have damaged or lost objects of files. A listing shows only sizes, so a cluster
//! reads its copies again only after such a report.

use skerry_api::attachments::Answer;
use skerry_model::ClusterId;

use super::FileFolder;
use crate::archive::restore::{self, Archive};
use crate::archive::store;

fn name(cluster: ClusterId) -> String {
    format!("{cluster}/damaged-files")
}

impl Archive {
    /// Asks the cluster to copy the damaged files again. `now_ms` tells this report from earlier ones.
    #[doc(hidden)]
    pub async fn report_damaged_files(&self, now_ms: u64) -> Result<(), restore::Error> {
        Ok(self.store().put(&name(self.cluster()), now_ms.to_string().into()).await?)
    }

    /// Withdraws that report.
    #[doc(hidden)]
    pub async fn report_sound_files(&self) -> Result<(), restore::Error> {
        Ok(self.store().delete(&name(self.cluster())).await?)
    }
}

/// The time of the last report, in milliseconds since 1970.
pub(super) async fn reported_ms(backups: &FileFolder, cluster: ClusterId) -> Answer<Option<u64>> {
    match backups.root.get(&name(cluster)).await {
        Err(store::Error::Missing { .. } | store::Error::Encryption(_) | store::Error::TooLarge { .. }) => Ok(None),
        read => Ok(Some(String::from_utf8_lossy(&backups.checked(read)?).parse().unwrap_or(0))),
    }
}
