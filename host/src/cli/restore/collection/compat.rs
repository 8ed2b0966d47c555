//! Restores the settings of a collection in a cluster before format 17. Such a cluster cannot exempt a restore from the schema and the
//! rule, so they come after the documents. The id of the restore tells the next run that they are still missing.

use skerry_api::client::{self, Client};
use skerry_api::settings::Settings;
use skerry_model::{CollectionName, Nonce};

use super::Error;
use crate::shard::format::Format;

/// The first bytes of such an id.
const NEEDS_SETTINGS: &[u8] = b"settings";

pub(super) fn needs_settings(id: Nonce) -> bool {
    id.as_bytes().starts_with(NEEDS_SETTINGS)
}

pub(super) fn needing_settings(id: Nonce) -> Nonce {
    let mut bytes = *id.as_bytes();
    bytes[..NEEDS_SETTINGS.len()].copy_from_slice(NEEDS_SETTINGS);
    Nonce::from_bytes(bytes)
}

pub(super) async fn is_older(client: &Client) -> Result<bool, client::Error> {
    let format = client.cluster().await?.format;
    Ok(serde_json::from_str::<Format>(&format).is_ok_and(|format| format < Format::CUSTODY))
}

/// Creates the collection with its indexes, and begins its restore.
pub(super) async fn begin(client: &Client, name: &CollectionName, settings: &Settings, id: Nonce) -> Result<(), Error> {
    client.put_collection(name, &settings.options).await?;
    client.begin_restore(name, id).await?;
    // An earlier run may have set them already.
    if settings.schema.is_some() {
        client.remove_schema(name).await?;
    }
    if settings.rule.is_some() {
        client.remove_rule(name).await?;
    }
    for index in &settings.indexes {
        client.create_index(name, index).await?;
    }
    Ok(())
}

/// Sets the rest once the documents are back. An expiry cannot be paused there, so it is left out. Such a cluster has no reviewers.
pub(super) async fn finish(client: &Client, name: &CollectionName, settings: &Settings) -> Result<(), Error> {
    let Settings { options: _, indexes: _, rule, schema, expiry: _, reviewers: _ } = settings;
    if let Some(plugin) = rule {
        client.set_rule(name, plugin).await?;
    }
    if let Some(schema) = schema {
        client.set_schema(name, schema).await?;
    }
    Ok(())
}
