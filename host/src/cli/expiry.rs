//! `skerry collection set-expiry`.

use std::pin::pin;
use std::time::Duration;

use clap::Args;
use futures::TryStreamExt as _;
use serde_json::json;
use skerry_api::cli::transfer::bulk::{count_example, counter};
use skerry_api::cli::transfer::matches::Matches;
use skerry_api::cli::{Output, complete, patiently};
use skerry_api::client::Client;
use skerry_api::lifecycle::ExpiryRule;
use skerry_api::sample::{FieldUse, Sample};
use skerry_model::CollectionName;
use skerry_model::env::{Clock as _, SystemClock};
use skerry_query::ExpiryTimes;

use super::bulk::Error;

const DAY_SECONDS: u64 = 24 * 60 * 60;

/// Delete each document some time after the moment in one of its fields
#[derive(Debug, Clone, Args)]
pub(super) struct SetExpiry {
    /// Name of the collection
    #[arg(add = complete::collections())]
    collection: CollectionName,
    /// The field with a time in RFC 3339, such as 2027-01-01T14:00:00+01:00. Documents with any other value stay
    #[arg(long, value_name = "PATH")]
    field: String,
    /// How long a document stays after that time, such as 30d, 12h or 0s
    #[arg(long, value_name = "DURATION", value_parser = skerry_api::duration::parse)]
    after: Duration,
    /// Also delete the documents about which a resolver has an open question, as a legal deadline may demand
    #[arg(long)]
    even_with_questions: bool,
    /// Change nothing: count the documents that would be deleted now, and show the first ones
    #[arg(long)]
    dry_run: bool,
}

impl SetExpiry {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let Self { collection, field, after, even_with_questions, dry_run } = self;
        let rule = ExpiryRule {
            field: field.clone(),
            after_seconds: after.as_secs().saturating_add((after.subsec_nanos() > 0).into()),
            even_with_questions: *even_with_questions,
        };
        Sample::take(client, collection).await.warn(field, FieldUse::Time, output);
        if !dry_run {
            patiently("changing", client.set_expiry(collection, Some(&rule))).await?;
            return Ok(output.show(&rule, |rule| format!("documents of {collection} are deleted {}", describe(rule)))?);
        }
        output.note(&format!("documents of {collection} would be deleted {}", describe(&rule)));
        let (deadline, all) = (rule.at(SystemClock.now_ms())?, json!({}));
        let mut pages = pin!(Matches { client, collection }.pages(&all, Some(std::slice::from_ref(field))));
        let (bar, mut later, mut never) = (counter(), 0_u64, 0_u64);
        while let Some(page) = pages.try_next().await? {
            for found in page {
                match deadline.has_passed(&found.view, ExpiryTimes::AnyOffset) {
                    Some(true) => count_example(&bar, output, || format!("{}: {}", found.key, found.view)),
                    Some(false) => later += 1,
                    None => never += 1,
                }
            }
        }
        let now = bar.position();
        bar.finish_and_clear();
        let text = format!("would delete {now} now and {later} later; {never} without a time would stay");
        Ok(output.show(&json!({ "would_delete": now, "later": later, "never": never }), |_| text)?)
    }
}

pub(super) fn describe(ExpiryRule { field, after_seconds, even_with_questions }: &ExpiryRule) -> String {
    let after = match (after_seconds / DAY_SECONDS, after_seconds % DAY_SECONDS) {
        (days @ 1.., 0) => format!("{days}d"),
        _ => humantime::format_duration(Duration::from_secs(*after_seconds)).to_string(),
    };
    format!("{after} after {field}{}", if *even_with_questions { ", even with open questions" } else { "" })
}
