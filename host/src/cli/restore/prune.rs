//! `skerry backup prune`.

use jiff::{Span, Timestamp};
use skerry_api::cli::{Output, plain, values};
use skerry_api::client::Client;
use skerry_model::Scn;

use super::{Error, Source, millis, utc_of};
use crate::archive::restore::{Archive, PruneMode, PruneScope};
use crate::shard::limits::CLOCK_GAP_TRUSTED;
use crate::shard::transaction::later;

/// Deletes everything from an archive that is needed only for moments before this time. Returns how many objects there were.
pub(in crate::cli) async fn prune(
    source: &Source,
    client: &Client,
    keep: Span,
    mode: PruneMode,
    output: Output,
) -> Result<u64, Error> {
    let (all, running) = source.timelines(client).await?;
    let local = values::now();
    // The clock of this machine may be wrong, and an archive alone cannot tell that from an idle cluster.
    let trusted = match running {
        Some(_) => {
            client.retention_time().await?.map(|it| Scn::at_millis(u64::try_from(it.retention_time).unwrap_or(0)))
        }
        None => all.iter().filter_map(Archive::last).max().map(|last| later(last, CLOCK_GAP_TRUSTED)),
    };
    let local_ms = millis(local.timestamp());
    let now_ms = trusted.map_or(local_ms, |trusted| trusted.millis().min(local_ms));
    if local_ms - now_ms > 60 * 60 * 1_000 {
        output.note(&format!(
            "--keep counts back from {}, because no later time is confirmed",
            utc_of(Scn::at_millis(now_ms))
        ));
    }
    let present = Timestamp::from_millisecond(i64::try_from(now_ms).unwrap_or(i64::MAX)).map_err(|_| Error::Keep)?;
    let since =
        present.to_zoned_datetime(local.time_zone().clone()).checked_sub(keep.abs()).map_err(|_| Error::Keep)?;
    let scope = match running {
        None => PruneScope::Archive,
        Some(timeline) if all.iter().all(|archive| archive.timeline() == timeline) => PruneScope::Beside(timeline),
        Some(timeline) => match client.roll_call().await?.rival {
            Some(rival) => {
                output.warn(&plain(&format!("the other timelines are not pruned, because {rival}")));
                PruneScope::Only(timeline)
            }
            None => PruneScope::Beside(timeline),
        },
    };
    let url = source.url(client).await?;
    let pruned = Archive::prune_within(&all, &url, Scn::end_of_millis(millis(since.timestamp())), scope, mode).await?;
    if let Some(list) = pruned.damaged_list {
        output.warn(&format!(
            "no attachments are pruned while the list {list} is damaged or lost: it goes with its backup"
        ));
    }
    Ok(pruned.objects)
}
