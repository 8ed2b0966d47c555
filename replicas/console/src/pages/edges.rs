//! The edges of a cluster, and the enrolment of a new one.

use axum::http::Method;
use maud::{Markup, PreEscaped, html};
use qrcode::render::svg;
use qrcode::{EcLevel, QrCode};
use skerry_api::bodies::{Cluster, Replica, ReplicaKind, TokenCreated};
use skerry_api::selectors::{AllReplicas, TokenRequest, WithSelectors};
use skerry_channel::enrolment::{EdgeNames, EnrolmentToken, check_cores};
use skerry_model::Origin;
use skerry_model::env::{Clock as _, SystemClock};
use skerry_model::problem::Problem;

use crate::api::{Api, internal, malformed};
use crate::html::{Form, age, age_ms, button, count, done, duration, joined, table, text, time};
use crate::limits::{LISTED_MAX, SILENCE_WARNING_MS};
use crate::links::Action;

pub(super) fn page(api: &Api, prefix: &str) -> Result<Markup, Problem> {
    let AllReplicas { replicas: mut edges } = api.get("/v1/replicas")?;
    edges.retain(|edge| edge.kind == ReplicaKind::Edge && edge.name.as_str().starts_with(prefix));
    edges.sort_by_key(|edge| (stranded(edge) == 0, silent_since(edge).is_none()));
    let may_block = api.may(Method::POST, "/v1/replicas/any/block");
    let mut columns = vec!["Edge", "Last contact", "Lag", "Unsent", "Stranded", "Release", "Rights"];
    columns.extend(may_block.then_some("Action"));
    let may_enrol = api.may(Method::POST, "/v1/tokens");
    Ok(html! {
        h1 { "Edges" }
        section class="card" {
            @if edges.len() > LISTED_MAX || !prefix.is_empty() {
                form class="row" role="search" {
                    input type="hidden" name="page" value="edges";
                    label { "Names that begin with" input name="prefix" type="search" value=(prefix); }
                    button { "Show" }
                }
            }
            @if edges.is_empty() {
                p class="quiet" { "No edges." }
            } @else {
                (table(&columns, html! { @for edge in edges.iter().take(LISTED_MAX) { (row(edge, may_block)) } }))
                p class="quiet" {
                    "The numbers are from the last contact. Edges that need you come first."
                    @if edges.len() > LISTED_MAX {
                        " Search to see " (count(edges.len() - LISTED_MAX, "more edge")) "."
                    }
                }
            }
        }
        @if may_enrol { (enrolment()) }
    })
}

pub(super) fn stranded(edge: &Replica) -> u64 {
    edge.report.as_ref().map_or(0, |report| report.stranded)
}

/// The last contact of an edge that has been silent for unusually long.
pub(super) fn silent_since(edge: &Replica) -> Option<i64> {
    edge.last_contact.filter(|last| !edge.blocked && age_ms(*last) >= SILENCE_WARNING_MS)
}

pub(super) fn contact(edge: &Replica) -> Markup {
    html! {
        @match edge.last_contact {
            Some(last) => { (age(last)) " ago" small { (time(last)) } }
            None => "none since the nodes started",
        }
    }
}

fn row(edge: &WithSelectors<Replica>, may_block: bool) -> Markup {
    let name = edge.name.clone();
    html! {
        tr data-key=(name) {
            th scope="row" {
                (name)
                @if edge.blocked { " " span class="badge danger" { "blocked" } }
                @if silent_since(edge).is_some() { " " span class="badge warning" { "silent" } }
                @if let Some(user) = &edge.user { small { (text(user)) } }
            }
            td { (contact(edge)) }
            td {
                @match (edge.lag_ms, edge.last_contact) {
                    (Some(..1_000), _) => "none",
                    (Some(lag_ms), _) => (duration(lag_ms)),
                    (None, Some(_)) => "copying",
                    (None, None) => "–",
                }
            }
            @if let Some(report) = &edge.report {
                td { (report.unsent) }
                td { @if report.stranded > 0 { span class="badge warning" { (report.stranded) } } @else { "0" } }
                td { (text(&report.version)) }
            } @else {
                @for _ in 0..3 { td { "–" } }
            }
            td { @match &edge.may { Some(may) => code { (text(&edge.words(may))) }, None => "not enrolled" } }
            @if may_block {
                td {
                    @if edge.blocked { (button(&Action::Unblock { edge: name }, "Unblock", &[])) }
                    @else { (button(&Action::Block { edge: name }, "Block", &[])) }
                }
            }
        }
    }
}

pub(super) fn block(api: &Api, edge: Origin) -> Result<Markup, Problem> {
    let blocked: WithSelectors<Replica> = api.post(&format!("/v1/replicas/{edge}/block"), &())?.json()?;
    Ok(done(html! {
        div class="row" {
            strong { "The core now refuses " (edge) "." } (button(&Action::Unblock { edge }, "Undo", &[]))
        }
        @if let Some(user) = &blocked.user {
            p {
                "The token on the device still works. Block its user with "
                code { "skerry user block" } ": " code { (text(user)) }
            }
        } @else if blocked.enrolled.is_none() {
            p { "The token on the device still works. Revoke it with " code { "skerry token revoke" } "." }
        }
    }))
}

pub(super) fn unblock(api: &Api, edge: &Origin) -> Result<Markup, Problem> {
    api.post(&format!("/v1/replicas/{edge}/unblock"), &())?;
    Ok(done(html! { p { "Edge " (edge) " may sync again." } }))
}

fn enrolment() -> Markup {
    html! {
        section class="card" {
            h2 { "Enrol a new edge" }
            form class="stack" action=(Action::Enrol) method="post" {
                div class="row" {
                    label { "Name" input name="name" required placeholder="shop-3"; }
                    label { "Rights" input name="rights" required placeholder="write:items read:prices"; }
                    button { "Create a token" }
                }
                details {
                    summary { "How the edge reaches the core" }
                    div class="stack" {
                        label { "URLs, if not those of the nodes or of this page" input name="cores"; }
                        label {
                            "Your own authority for HTTPS, in PEM format, if it is not that of the cluster"
                            textarea name="authority" rows="3" spellcheck="false" {}
                        }
                    }
                }
                div class="result" aria-live="polite" {}
            }
        }
    }
}

pub(super) fn enrol(api: &Api, form: &Form) -> Result<Markup, Problem> {
    let (names, created_ms): (EdgeNames, _) = (form.parsed("name")?, SystemClock.now_ms());
    let may = form.text("rights").split_whitespace().map(str::parse).collect::<Result<_, _>>().map_err(malformed)?;
    let (cores, authority) = (core_urls(api, form)?, authority(api, form)?);
    check_cores(&cores, authority.as_deref()).map_err(malformed)?;
    let (name, enrol) = (names.token_name(created_ms), Some(names.clone()));
    let wanted = TokenRequest { name, may, days: None, secret: None, enrol, uses: None, replace_key: false };
    let created: TokenCreated = api.post("/v1/tokens", &wanted)?.json()?;
    let token = EnrolmentToken {
        cores,
        authority,
        names,
        created_ms,
        replaces_key: false,
        secret: created.secret.parse().map_err(internal)?,
    };
    let word = token.reveal();
    Ok(html! {
        div class="enrolment" data-kept {
            @match QrCode::with_error_correction_level(&word, EcLevel::L) {
                Ok(code) => div role="img" aria-label="The token as a QR code" {
                    (PreEscaped(code.render::<svg::Color>().build()))
                },
                Err(_) => p { "The token is too long for a QR code." },
            }
            div class="stack" {
                p { "Run this on the device, or scan the code. The token works once, and cannot be shown again." }
                pre { "skerry-edge enrol --data ./edge " span class="secret" { (word) } }
                p class="quiet" {
                    "The edge will connect to " (text(&joined(&token.cores))) "."
                    @if let Some(expires) = created.token.expires { " The token expires on " (time(expires)) "." }
                }
            }
        }
    })
}

/// The URLs in the form, or else those of the nodes. Behind a proxy that terminates TLS, the URL of this page.
fn core_urls(api: &Api, form: &Form) -> Result<Vec<String>, Problem> {
    if !form.text("cores").is_empty() {
        return Ok(form.text("cores").split_whitespace().map(str::to_owned).collect());
    }
    let nodes: Vec<_> = api.get::<Cluster>("/v1/cluster")?.members.into_iter().map(|member| member.http).collect();
    let page = form.text("console").trim_end_matches('/');
    let is_proxied = page.starts_with("https:") && !nodes.iter().any(|node| node.starts_with("https:"));
    Ok(if is_proxied { vec![page.to_owned()] } else { nodes })
}

fn authority(api: &Api, form: &Form) -> Result<Option<String>, Problem> {
    match (form.text("authority"), api.core().and_then(|core| core.authority.as_ref())) {
        ("", None) => Ok(None),
        ("", Some(file)) => std::fs::read_to_string(file).map(Some).map_err(internal),
        (pasted, _) => Ok(Some(pasted.to_owned())),
    }
}
