//! The versions of a document: who wrote each one and why, how two of them differ, and the way back to one.

use axum::http::Method;
use maud::{Markup, html};
use serde_json::Value;
use skerry_api::bodies::PastVersion;
use skerry_api::issuers::{HistoryWithUsers, VersionWithUser};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, ETag};

use super::{conflicts, edit};
use crate::api::{Api, document_path, encoded, if_found, json, parameter};
use crate::html::{Form, button, count, done, sentence, time};
use crate::limits::VERSIONS_MAX;
use crate::links::{Action, DocumentLink, Page, SeenDocument, ValueLink, ValueSource};
use crate::values;

/// The present document, for a visitor who may restore a version.
#[derive(Clone, Copy)]
pub(super) struct Writable<'a> {
    pub(super) seen: &'a SeenDocument,
    pub(super) has_conflicts: bool,
}

pub(super) fn section(api: &Api, link: &DocumentLink, writable: Option<Writable<'_>>) -> Result<Markup, Problem> {
    let content = match if_found(content(api, link, writable)) {
        Ok(Some(content)) => content,
        Ok(None) => return Ok(html! {}),
        Err(problem) if problem.kind == ProblemKind::PastHorizon => html! { p { (sentence(&problem.detail)) } },
        Err(problem) => return Err(problem),
    };
    Ok(html! {
        section class="card versions" data-key="versions" {
            div class="row" {
                h2 { "Versions" }
                @if link.until.is_some() { a href=(Page::document(&link.at)) data-stays { "Back to the newest" } }
            }
            (content)
        }
    })
}

fn content(api: &Api, link: &DocumentLink, writable: Option<Writable<'_>>) -> Result<Markup, Problem> {
    let list = VersionList::read(api, link)?;
    let is_selected = |version: &VersionWithUser| link.version.as_ref().is_none_or(|etag| *etag == version.etag);
    let selected = list.versions.iter().position(is_selected).ok_or_else(gone)?;
    let (version, after) = read(api, &link.at, &list.versions[selected].etag)?;
    let against = link.against.as_ref().or_else(|| list.before(selected).map(|before| &before.etag));
    let against = against.map(|etag| read(api, &link.at, etag)).transpose()?;
    let pinned =
        DocumentLink { until: Some(list.versions[0].etag.clone()), version: None, against: None, at: link.at.clone() };
    let select = |version: &ETag, against: Option<&ETag>| {
        Page::Document(DocumentLink { version: Some(version.clone()), against: against.cloned(), ..pinned.clone() })
    };
    let restorable = writable.filter(|now| link.until.is_some() && now.seen.etag.as_ref() != Some(&version.etag));
    let last = list.versions.len() - 1;
    Ok(html! {
        @if last > 0 {
            input type="range" min="0" max=(last) value=(last - selected) aria-label="Version, from old to new"
                aria-valuetext={ (list.cause(selected)) ", " (version.author()) };
        }
        div class="past" {
            div class="stack" {
                p {
                    strong { (list.cause(selected)) } " · " (version.author()) small { (time(version.time)) }
                    @if let (Some((other, _)), Some(_)) = (&against, &link.against) {
                        small { "Compared with " (time(other.time)) }
                    }
                }
                @if let Some(reason) = &version.fallback { p { (conflicts::fallback_badge()) " " (sentence(reason)) } }
                (values::differences(against.as_ref().and_then(|(_, before)| before.as_ref()), after.as_ref()))
                @if after.is_some() {
                    div class="row" {
                        @if let Some(present) = restorable { (restore_button(present, &version.etag)) }
                        @let whole = ValueLink::new(&link.at, ValueSource::Past { version: version.etag.clone() });
                        a href=(Page::Value(whole)) { "Show the whole version" }
                    }
                }
            }
            ol {
                @for (index, listed) in list.versions.iter().enumerate() {
                    li data-key=(listed.etag.0) aria-current=[(index == selected).then_some("true")] {
                        div {
                            a href=(select(&listed.etag, None)) data-stays data-slider=(last - index) {
                                (list.cause(index))
                            }
                            " · " (listed.author()) small { (time(listed.time)) }
                            @if listed.fallback.is_some() { (conflicts::fallback_badge()) }
                        }
                        @if index != selected {
                            a href=(select(&version.etag, Some(&listed.etag))) data-stays { "Compare" }
                        }
                    }
                }
                @if let Older::Kept(older) = &list.older {
                    @let next = DocumentLink { until: Some(older.etag.clone()), ..pinned.clone() };
                    li { a href=(Page::Document(next)) data-stays { "Older versions" } }
                }
            }
        }
    })
}

/// Closing a conflict cannot be undone, so that takes two clicks.
fn restore_button(present: Writable<'_>, ETag(version): &ETag) -> Markup {
    let restore = |label| button(&Action::Restore(present.seen.clone()), label, &[("version", version)]);
    html! {
        @if present.has_conflicts {
            details { summary { "Restore this version" } p { (edit::CLOSES_CONFLICTS) } (restore("Restore it anyway")) }
        } @else {
            (restore("Restore this version"))
        }
    }
}

/// One page of versions, the newest first.
struct VersionList {
    versions: Vec<VersionWithUser>,
    older: Older,
}

/// What comes before the oldest version of a page.
enum Older {
    Nothing,
    Deleted,
    Kept(VersionWithUser),
}

impl VersionList {
    fn read(api: &Api, link: &DocumentLink) -> Result<Self, Problem> {
        let as_of = parameter("as_of", link.until.as_ref().map(|until| until.0.as_str()));
        let HistoryWithUsers { versions, cursor } = history(api, &link.at, &format!("limit={VERSIONS_MAX}{as_of}"))?;
        let Some(cursor) = cursor else { return Ok(Self { versions, older: Older::Nothing }) };
        let older = history(api, &link.at, &format!("limit=1&cursor={}", encoded(&cursor)))?.versions.pop();
        Ok(Self { versions, older: older.map_or(Older::Deleted, Older::Kept) })
    }

    fn before(&self, index: usize) -> Option<&PastVersion> {
        let older = if let Older::Kept(older) = &self.older { Some(older) } else { None };
        self.versions.get(index + 1).or(older).map(|listed| &listed.version)
    }

    /// The log does not store why a version was written. This follows from the version before it.
    fn cause(&self, index: usize) -> String {
        let version = &self.versions[index];
        match self.before(index) {
            _ if version.deleted => "Deleted".to_owned(),
            None if matches!(self.older, Older::Deleted) => "Oldest kept version".to_owned(),
            Some(before) if before.deleted && version.conflicts > 0 => "Kept against a delete".to_owned(),
            None | Some(PastVersion { deleted: true, .. }) => "Created".to_owned(),
            Some(before) if before.conflicts < version.conflicts => {
                format!("Opened {}", count(version.conflicts - before.conflicts, "conflict"))
            }
            Some(before) if before.conflicts > version.conflicts => {
                format!("Settled {}", count(before.conflicts - version.conflicts, "conflict"))
            }
            Some(before) if before.plugin != version.plugin && version.conflicts > 0 => {
                "Decided by a new rule".to_owned()
            }
            Some(_) => "Changed".to_owned(),
        }
    }
}

fn history(api: &Api, at: &Address, query: &str) -> Result<HistoryWithUsers, Problem> {
    api.get(&format!("{}/history?{query}", document_path(at)))
}

/// A version, and its content unless it deleted the document.
pub(super) fn read(api: &Api, at: &Address, etag: &ETag) -> Result<(VersionWithUser, Option<Value>), Problem> {
    let found = history(api, at, &format!("limit=1&values=true&as_of={}", encoded(&etag.0)))?.versions.pop();
    let mut listed = found.filter(|found| found.etag == *etag).ok_or_else(gone)?;
    let content = listed.version.value.take().map(Value::Object);
    Ok((listed, content))
}

fn gone() -> Problem {
    Problem::new(
        ProblemKind::PastHorizon,
        "this version is no longer kept: `skerry restore` can get it from the archive",
    )
}

pub(super) fn restore(api: &Api, seen: &SeenDocument, form: &Form) -> Result<Markup, Problem> {
    let (_, content) = read(api, &seen.at, &ETag(form.parsed("version")?))?;
    let undo = edit::write(api, seen, Method::PUT, &document_path(&seen.at), json(&content))?;
    let newest = Page::document(&seen.at);
    Ok(done(html! { div class="row" data-next=(newest) { strong { "Restored as a new version." } (undo) } }))
}
