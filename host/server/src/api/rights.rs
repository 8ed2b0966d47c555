//! What each route of a core node needs. A route that is not named here needs the right `admin`.

use axum::http::{Method, Uri};
use skerry_api::access::{Needed, of_shared_routes, part_in_query, segments};
use skerry_channel::rights::Right;
use skerry_channel::subscription::Entry;
use skerry_model::problem::Problem;

pub(super) fn needed(method: &Method, uri: &Uri) -> Result<Needed, Problem> {
    let decoded = segments(uri)?;
    let path: Vec<&str> = decoded.iter().map(AsRef::as_ref).collect();
    if let Some(needed) = of_shared_routes(method, uri, &path)? {
        return Ok(needed);
    }
    Ok(Needed::Right(match (method.is_safe(), &path[..]) {
        // A new edge, and a browser with a ticket, prove themselves in the body.
        (false, ["v1", "enrol"] | ["v1", "console", "session"]) => return Ok(Needed::Nothing),
        (false, ["v1", "console", "ticket"]) | (true, ["v1", "restores"] | ["v1", "collections", _, "restore"]) => {
            return Ok(Needed::Credentials);
        }
        // These routes check themselves which documents an entry names.
        (_, ["v1", "stranded-documents", ..]) => return Ok(Needed::Credentials),
        (
            true,
            ["v1", "cluster"]
            | ["v1", "cluster", "maintenance" | "clock"]
            | ["v1", "attachments", "store"]
            | ["v1", "replicas"]
            | ["v1", "replicas", _]
            | ["v1", "collections", _, "size"],
        ) => Right::Monitor,
        (false, ["v1", "link"]) | (_, ["v1", "link", "frames", _]) => Right::Peer,
        (false, ["v1", "collections", name, "restore"]) => {
            Right::Write(Some(Entry { collection: name.parse()?, prefix: String::new() }))
        }
        (true, ["v1", "collections", name, "erased"]) => {
            Right::Read(Some(Entry { collection: name.parse()?, prefix: String::new() }))
        }
        (true, ["v1", "collections", name, "expiry" | "settings"]) => return Ok(Needed::Some(Some(name.parse()?))),
        (true, ["v1", "changes" | "conflicts"]) => Right::Read(part_in_query(uri, None)?),
        (true, ["v1", "plugins"] | ["v1", "sync", "events"]) => Right::Read(None),
        // Edges run the plugins of their collections.
        (true, ["v1", "plugins", _]) => return Ok(Needed::Some(None)),
        // These routes check themselves which documents a message names.
        (_, ["v1", "sync"] | ["v1", "sync", "frames", _]) | (true, ["v1", "sync", "automerge"]) => {
            return Ok(Needed::Some(None));
        }
        _ => Right::Admin,
    }))
}
