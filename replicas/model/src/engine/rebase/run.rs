//! Merges consecutive writes of one writer in one temporary document. Each by itself, a write could not tell the values of its
//! predecessors from equal ones of others. It would remove their items, and blend their records with its own.

use serde_json::Value;

use super::temporary::Branch;
use super::{Fields, LateWrite, Merged, Mode, Present, Rebased, others, rebase};
use crate::document;
use crate::engine::json::{LastWrites, into_fields, lookup, set, spliced};
use crate::engine::{Error, Write};
use crate::limits::RUN_WRITES_MAX;
use crate::policy::{Candidate, Chooser, Conflict};

/// The automatic rebase of one writer's writes to one document, in their order.
#[derive(Default)]
pub struct Run(Option<Progress>);

struct Progress {
    branch: Branch,
    /// The present document before the first write, and the times of its values.
    others: Fields,
    times: Option<LastWrites>,
    /// What the last write has left for its writer, and in the present document.
    seen: Fields,
    left: Fields,
    /// The losers that the writes so far have listed.
    listed: Vec<Conflict>,
}

impl Run {
    /// The base of a write that continues this run. `None` while there is nothing to merge with.
    #[must_use]
    pub fn seen(&self) -> Option<&Fields> {
        self.0.as_ref().map(|progress| &progress.seen)
    }

    /// Like [`rebase`]. A write that does not continue the run begins a new one.
    ///
    /// # Errors
    /// The errors of [`rebase`].
    pub fn rebase(&mut self, original: &LateWrite<'_>, present: &Present<'_>) -> Result<Option<Rebased>, Error> {
        let earlier = self.0.take().filter(|progress| progress.is_continued_by(original, present));
        let write = Mode::Automatic.write_of(original);
        let late = LateWrite { write: &write, ..*original };
        // A resolver of whole documents would decide, and ask, about each earlier write again.
        let merges_documents = matches!(present.chooser, Chooser::Document(..));
        let mut progress = match (&write, present.content, earlier) {
            (Write::Put(_) | Write::Patch(_) | Write::Operation(_), _, Some(mut progress)) => {
                progress.branch.add(&late, present.chooser)?;
                progress
            }
            (Write::Put(_) | Write::Patch(_), Some(content), None) if content != late.seen && !merges_documents => {
                Progress::begin(&late, present, content)?
            }
            _ => return rebase(original, present, Mode::Automatic),
        };
        progress.seen = progress.branch.content()?;
        let rebased = match write {
            Write::Operation(_) => progress.splice(&late, present)?,
            _ => progress.merge(&late, present)?,
        };
        self.0 = Some(progress);
        Ok(rebased)
    }
}

impl Progress {
    fn begin(late: &LateWrite<'_>, present: &Present<'_>, content: &Fields) -> Result<Self, Error> {
        Ok(Self {
            branch: Branch::of(late, present.engine, present.chooser)?,
            others: content.clone(),
            times: present.times(),
            seen: late.seen.clone(),
            left: content.clone(),
            listed: Vec::new(),
        })
    }

    fn is_continued_by(&self, late: &LateWrite<'_>, present: &Present<'_>) -> bool {
        self.branch.writes < RUN_WRITES_MAX
            && self.seen == *late.seen
            && present.content == Some(&self.left)
            && present.history.is_some() == self.times.is_some()
    }

    fn splice(&mut self, late: &LateWrite<'_>, present: &Present<'_>) -> Result<Option<Rebased>, Error> {
        let rebased = rebase(late, present, Mode::Automatic)?;
        if let Some(Rebased { write: Write::Operation(splices), .. }) = &rebased {
            self.left = spliced(splices, present.text, &self.left)?;
        }
        Ok(rebased)
    }

    fn merge(&mut self, late: &LateWrite<'_>, present: &Present<'_>) -> Result<Option<Rebased>, Error> {
        let viewed = others::merge_in_time((late, &self.branch), (&mut self.others, self.times.as_ref()), present)?;
        let Merged { content, late: mut merge } = Merged::of(viewed)?;
        let mut content = Value::from(content);
        // Splices were merged in another way, which this write must not undo.
        let [before, after, left] = [late.seen, &self.seen, &self.left].map(|fields| Value::Object(fields.clone()));
        for path in present.text.iter().map(|path| document::steps(path)) {
            let is_untouched = lookup(&before, &path) == lookup(&after, &path) && lookup(&content, &path).is_some();
            if let Some(text) = lookup(&left, &path).filter(|_| is_untouched) {
                set(&mut content, &path, Some(text.clone()));
            }
        }
        let listed = std::mem::replace(&mut self.listed, merge.losers.clone());
        merge.losers.retain(|losers| listed.iter().all(|known| !is_same_loss(known, losers, present.text)));
        self.left = into_fields(content).expect("an edit of a document leaves one");
        Merged { content: Some(self.left.clone()), late: merge }.written(late, present, Mode::Automatic)
    }
}

/// A candidate of a text also has the later edits of its other lines.
fn is_same_loss(one: &Conflict, other: &Conflict, text: &[String]) -> bool {
    let is_same = |(own, theirs): (&Candidate, &Candidate)| {
        own.origin == theirs.origin
            && own.time == theirs.time
            && (own.value == theirs.value || text.contains(&one.path))
    };
    one.path == other.path
        && one.candidates.len() == other.candidates.len()
        && one.candidates.iter().zip(&other.candidates).all(is_same)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::engine::json::{JsonEngine, JsonSettings};

    #[test]
    fn without_times_each_write_wins_although_the_clock_has_gone_back() {
        let engine = JsonEngine::new(JsonSettings { template: None, text: Vec::new() }).unwrap();
        let writer = "van".parse().unwrap();
        let mut run = Run::default();
        let mut seen = json!({ "price": 1 });
        let mut content = json!({ "price": 2 });
        for (patch, time_ms) in [(json!({ "note": 1 }), 2_000), (json!({ "price": 3 }), 1_000)] {
            let write = Write::Patch(patch.clone());
            let late = LateWrite { write: &write, seen: seen.as_object().unwrap(), writer: &writer, time_ms };
            let present = Present {
                content: content.as_object(),
                deleted: None,
                history: None,
                engine: &engine,
                chooser: Chooser::Lww,
                text: &[],
                has_had_base: true,
            };
            assert_eq!(run.rebase(&late, &present).unwrap().unwrap().write, write);
            json_patch::merge(&mut seen, &patch);
            json_patch::merge(&mut content, &patch);
        }
    }
}
