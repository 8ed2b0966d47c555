//! Computes what readers see of a document: decides its conflicts by a built-in order or with a resolver. If the
//! resolver fails, the built-in order decides instead.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::ancestor::Ancestors;
use super::walk::{ConflictSite, Order, Reader, Walked};
use crate::document::{self, View};
use crate::engine::{Error, Open, OpenConflicts, Viewed};
use crate::limits::CONFLICTS_MAX;
use crate::policy::{Choice, Chooser, Conflict, ConflictSet, PluginError, Resolution, Resolver};

/// The conflicts that the resolver decides: from the index in [`Walked::places`] to the index in the resolver's
/// conflict set.
type AskedConflicts = BTreeMap<usize, usize>;

/// A document that was read, with the decisions about its conflicts.
struct Decided<'a> {
    walked: Walked,
    wanted: AskedConflicts,
    /// The resolver's answer; `None` without a resolver, or if it failed.
    resolution: Option<Resolution>,
    /// Why the resolver did not decide, and whether that is its own fault.
    fallback: Option<(String, bool)>,
    resolver: Option<&'a dyn Resolver>,
}

/// The view of a document that exists.
///
/// # Errors
/// [`Error::Document`] when the document is too large or too deep. [`Error::Unavailable`] when the resolver cannot run
/// at the moment.
pub(super) fn view(reader: Reader<'_>, chooser: Chooser<'_>) -> Result<Viewed, Error> {
    decide(reader, chooser)?.view()
}

/// The first [`CONFLICTS_MAX`] open conflicts of a document that exists, and what the view shows for them.
///
/// # Errors
/// The same as [`view`].
pub(super) fn open(reader: Reader<'_>, chooser: Chooser<'_>) -> Result<OpenConflicts, Error> {
    let decided = decide(reader, chooser)?;
    // If the resolver's answer gives no valid document, the view uses the built-in order, and so does this list.
    let is_shown = decided.view()?.fallback.is_none();
    let open: Vec<usize> = decided.open_places().take(CONFLICTS_MAX).collect();
    let Decided { walked, wanted, resolution, .. } = decided;
    let resolution = resolution.filter(|_| is_shown);
    let choice = |at: usize| resolution.as_ref()?.choices.get(*wanted.get(&at)?).cloned();
    let set = conflict_set(reader, open.iter().map(|&at| &walked.places[at]), true);
    let conflicts = set.conflicts.into_iter().zip(&open).map(|(conflict, &at)| {
        let choice = choice(at);
        Open { conflict, by_plugin: choice.is_some(), shown: walked.chosen(at, choice) }
    });
    let mut conflicts: Vec<_> = conflicts.collect();
    conflicts.sort_by(|one, other| one.conflict.path.cmp(&other.conflict.path));
    let notes = resolution.map(|resolution| resolution.notes.into_iter().collect()).unwrap_or_default();
    Ok(OpenConflicts { conflicts, notes })
}

fn decide<'a>(reader: Reader<'_>, chooser: Chooser<'a>) -> Result<Decided<'a>, Error> {
    let walked = reader.walk(chooser.into())?;
    let by_order = |walked, wanted| Decided { walked, wanted, resolution: None, fallback: None, resolver: None };
    let Chooser::Resolver(resolver) = chooser else { return Ok(by_order(walked, AskedConflicts::new())) };
    let mut covered: Vec<_> = (0..walked.places.len()).collect();
    covered.retain(|&at| resolver.wants().covers(&walked.places[at].path));
    covered.sort_by(|&one, &other| walked.places[one].path.cmp(&walked.places[other].path));
    let wanted: AskedConflicts = covered.iter().enumerate().map(|(position, &at)| (at, position)).collect();
    if wanted.is_empty() {
        return Ok(by_order(walked, wanted));
    }
    if wanted.len() > CONFLICTS_MAX {
        let reason = format!("there are {} conflicts, and a resolver decides at most {CONFLICTS_MAX}", wanted.len());
        return Ok(Decided { fallback: Some((reason, false)), ..by_order(walked, wanted) });
    }
    let conflicts = conflict_set(reader, covered.iter().map(|&at| &walked.places[at]), resolver.wants().ancestor);
    let (resolution, fallback) = match resolver.resolve(&conflicts) {
        Ok(resolution) => match fits(&walked, &wanted, &resolution) {
            Ok(()) => (Some(resolution), None),
            Err(reason) => (None, Some((fallback(resolver, &reason), true))),
        },
        Err(PluginError::Refused { reason }) => (None, Some((fallback(resolver, &reason), false))),
        Err(PluginError::Plugin { reason, .. }) => (None, Some((fallback(resolver, &reason), true))),
        Err(error @ PluginError::Host { .. }) => return Err(Error::Unavailable { reason: error.to_string() }),
    };
    Ok(Decided { walked, wanted, resolution, fallback, resolver: Some(resolver) })
}

impl Decided<'_> {
    /// The view with the resolver's decisions. If they give no valid document, that is the resolver's fault and the
    /// built-in order decides.
    fn view(&self) -> Result<Viewed, Error> {
        let fallback = match (&self.resolution, self.resolver) {
            (Some(resolution), Some(resolver)) => match self.resolved(resolution) {
                Ok(view) => return Ok(self.viewed(view, None)),
                Err(error) => Some((fallback(resolver, &error.to_string()), true)),
            },
            _ => self.fallback.clone(),
        };
        Ok(self.viewed(to_view(self.walked.settle(&|_| None))?, fallback))
    }

    fn resolved(&self, resolution: &Resolution) -> Result<View, Error> {
        let choose = |at: usize| resolution.choices.get(*self.wanted.get(&at)?).cloned();
        let mut fields = self.walked.settle(&choose);
        for (name, note) in &resolution.notes {
            if !fields.contains_key(name) {
                fields.insert(name.clone(), note.clone());
            }
        }
        to_view(fields)
    }

    fn viewed(&self, view: View, fallback: Option<(String, bool)>) -> Viewed {
        let (fallback, failed) = fallback.map_or((None, false), |(reason, failed)| (Some(reason), failed));
        let conflicts = u32::try_from(self.open_places().count()).unwrap_or(u32::MAX);
        Viewed { view: Some(view), conflicts, fallback, failed }
    }

    /// The open conflicts. If all candidates are equal, the conflict counts only if the resolver should decide it.
    fn open_places(&self) -> impl Iterator<Item = usize> {
        let is_open = |at: &usize| self.wanted.contains_key(at) || !self.walked.places[*at].agrees();
        (0..self.walked.places.len()).filter(is_open)
    }
}

/// The first [`CONFLICTS_MAX`] open conflicts, with their ancestors.
///
/// # Errors
/// [`Error::Document`] when the document is too large or too deep.
pub(super) fn conflicts(reader: Reader<'_>) -> Result<ConflictSet, Error> {
    let mut places = reader.walk(Order::Lww)?.places;
    places.truncate(CONFLICTS_MAX);
    places.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(conflict_set(reader, places.iter(), true))
}

fn conflict_set<'p>(reader: Reader<'_>, places: impl Iterator<Item = &'p ConflictSite>, ancestor: bool) -> ConflictSet {
    let mut ancestors = Ancestors::new(reader);
    let conflicts = places.map(|place| Conflict {
        path: place.path.clone(),
        ancestor: if ancestor { ancestors.of(place) } else { None },
        candidates: place.candidates.clone(),
    });
    ConflictSet { conflicts: conflicts.collect() }
}

/// The message for readers when a resolver did not decide.
fn fallback(resolver: &dyn Resolver, reason: &str) -> String {
    format!("plugin {}: {reason}", resolver.digest())
}

/// Checks that the resolver made one choice for each conflict and chose only candidates that exist.
fn fits(walked: &Walked, wanted: &AskedConflicts, resolution: &Resolution) -> Result<(), String> {
    if resolution.choices.len() != wanted.len() {
        return Err(format!("it made {} choices for {} conflicts", resolution.choices.len(), wanted.len()));
    }
    for (&at, &position) in wanted {
        let place = &walked.places[at];
        if let Choice::Candidate(index) = &resolution.choices[position]
            && *index as usize >= place.candidates.len()
        {
            let (path, candidates) = (&place.path, place.candidates.len());
            return Err(format!("it chose candidate {index} of {candidates} at {path}"));
        }
    }
    Ok(())
}

/// # Errors
/// [`Error::Document`] when the fields are not a valid document.
pub(super) fn to_view(fields: Map<String, Value>) -> Result<View, Error> {
    let fields = document::check(Value::Object(fields))?;
    Ok(View::of(&fields)?)
}
