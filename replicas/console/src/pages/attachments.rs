//! The files that a document names. The script fetches them with the visitor's token, and draws pictures on a canvas, where nothing runs.

use std::collections::BTreeSet;

use maud::{Markup, html};
use skerry_model::attachment::Attachment;
use skerry_model::request::Address;

use crate::api::document_path;
use crate::limits::{FILES_SHOWN_MAX, PICTURE_BYTES_MAX, PICTURES_MAX};

/// Empty if the JSON names no file.
pub(super) fn section(at: &Address, json: &[u8]) -> Markup {
    let mut seen = BTreeSet::new();
    let names = Vec::from_iter(Attachment::named_in(json).filter(|name| seen.insert(*name)));
    html! {
        @if !names.is_empty() {
            section class="card" data-key="attachments" {
                h2 { "Attachments" }
                @for (position, name) in names.iter().take(FILES_SHOWN_MAX).enumerate() {
                    @let short = &name.hash()[..12];
                    div class="attachment" data-key=(name) data-file={ "." (document_path(at)) "/attachments/" (name) } {
                        @if position < PICTURES_MAX && name.size() <= PICTURE_BYTES_MAX { div class="result" data-picture=(short) {} }
                        div class="row spread" {
                            span { code { (short) "…" } " " (name.size()) " bytes" }
                            button type="button" data-download=(short) { "Download" }
                        }
                    }
                }
                @if names.len() > FILES_SHOWN_MAX { p class="quiet" { "And " (names.len() - FILES_SHOWN_MAX) " more." } }
            }
        }
    }
}
