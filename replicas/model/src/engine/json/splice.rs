//! Splices of text fields: a splice removes and inserts characters at a position. Positions count Unicode code points
//! in the version that the writer saw.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::difference::{Edit, gaps, text_edits};
use super::text::{merge_characters, new_words, with_edits};
use crate::document;
use crate::engine::Error;
use crate::ids::hash_field;
use crate::limits::{SPLICED_BYTES_MAX, TEXT_SPLICES_MAX};

/// The operation that a client sends: `{"splice": [{"path": "/body", "at": 5, "remove": 2, "insert": "abc"}]}`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Operation {
    splice: Vec<TextSplice>,
}

/// One splice of one text field. Its position refers to the text after all earlier splices of the same operation.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TextSplice {
    /// The JSON Pointer of the text field.
    path: String,
    /// The position: the number of characters before the splice.
    pub(super) at: usize,
    /// How many characters are removed there.
    #[serde(default)]
    pub(super) remove: usize,
    /// The text that is inserted there.
    #[serde(default)]
    pub(super) insert: String,
}

impl TextSplice {
    /// The path of the text field, as a list of field names.
    pub(super) fn steps(&self) -> Vec<String> {
        document::steps(&self.path)
    }

    /// Applies the splice to a text.
    ///
    /// # Errors
    /// [`Error::Refused`] when the splice reaches past the end of the text.
    pub(super) fn apply(&self, text: &mut String) -> Result<(), Error> {
        let place =
            place_of(text, self.at).and_then(|start| Some(start..start + place_of(&text[start..], self.remove)?));
        let Some(place) = place else {
            let (path, at, remove, length) = (&self.path, self.at, self.remove, text.chars().count());
            let reason = format!("{path} has {length} characters: the splice cannot remove {remove} at position {at}");
            return Err(Error::Refused { reason });
        };
        text.replace_range(place, &self.insert);
        Ok(())
    }
}

/// The length of the first `characters` characters in bytes; `None` if the text is shorter.
fn place_of(text: &str, characters: usize) -> Option<usize> {
    let mut rest = text.chars();
    if let Some(last) = characters.checked_sub(1) {
        rest.nth(last)?;
    }
    Some(text.len() - rest.as_str().len())
}

/// Reads an operation. Returns its splices, and the document that the writer saw with the splices applied.
///
/// # Errors
/// [`Error::Refused`] when the operation is malformed, names a field that is not a text field, or reaches past the end
/// of a text. [`Error::Limit`] when the spliced texts are too long in total.
pub(super) fn read(
    operation: &Value,
    text: &BTreeSet<String>,
    seen: Option<&Map<String, Value>>,
) -> Result<(Vec<TextSplice>, Map<String, Value>), Error> {
    let refused = |reason| Error::Refused { reason };
    let form = r#"{"splice": [{"path": "/body", "at": 5, "remove": 2, "insert": "abc"}]}"#;
    let unlike = |error| refused(format!("documents of this policy take operations like {form}: {error}"));
    let Operation { splice: splices } = Operation::deserialize(operation).map_err(unlike)?;
    if splices.is_empty() || splices.len() > TEXT_SPLICES_MAX {
        return Err(refused(format!("an operation has 1 to {TEXT_SPLICES_MAX} splices, this one {}", splices.len())));
    }
    let mut spliced = seen.cloned().ok_or_else(|| refused("the document does not exist".to_owned()))?;
    let mut work = 0;
    for splice in &splices {
        let path = &splice.path;
        if !text.contains(path) {
            return Err(refused(format!("{path} is not a text field of the collection")));
        }
        let Some(Value::String(held)) = at(&mut spliced, &splice.steps()) else {
            return Err(refused(format!("the document has no text at {path}: write one there first")));
        };
        work += held.len();
        if work > SPLICED_BYTES_MAX {
            let what = "the texts that an operation splices, each counted for every splice, in bytes";
            return Err(Error::Limit { what, found: work, max: SPLICED_BYTES_MAX });
        }
        splice.apply(held)?;
    }
    Ok((splices, spliced))
}

/// A document with the splices of an operation. `text` has the JSON Pointers of the text fields.
///
/// # Errors
/// [`Error::Refused`] when the operation does not fit the document.
#[doc(hidden)]
pub fn spliced(operation: &Value, text: &[String], seen: &Map<String, Value>) -> Result<Map<String, Value>, Error> {
    read(operation, &text.iter().cloned().collect(), Some(seen)).map(|(_, spliced)| spliced)
}

/// The operation that turns the texts of `seen` into those of `wanted`. `text` has the JSON Pointers of the text fields.
/// `None` if a field is a text in only one of the documents, or if none differs.
#[must_use]
pub fn splices_between(seen: &Map<String, Value>, wanted: &Map<String, Value>, text: &[String]) -> Option<Value> {
    let mut splices = Vec::new();
    for path in BTreeSet::from_iter(text) {
        let [old, new] = [seen, wanted].map(|fields| text_at(fields, &document::steps(path)));
        if old == new {
            continue;
        }
        // Neighbouring edits are joined only as far as the limits of an operation require.
        let most = (TEXT_SPLICES_MAX.min(SPLICED_BYTES_MAX / (old?.len() + new?.len())) / text.len()).max(1);
        let [old, new] = [old?, new?].map(|text| Vec::from_iter(text.chars()));
        let edits = text_edits(&old, &new);
        for joined in edits.chunks(edits.len().div_ceil(most)) {
            let (first, last) = (joined.first()?, joined.last()?);
            let (remove, insert) =
                (last.old.end - first.old.start, String::from_iter(&new[first.new.start..last.new.end]));
            splices.push(json!({ "path": path, "at": first.new.start, "remove": remove, "insert": insert }));
        }
    }
    (!splices.is_empty()).then(|| json!({ "splice": splices }))
}

/// How many characters an operation inserts, and how many it removes. `None` if it has no splices.
#[doc(hidden)]
#[must_use]
pub fn spliced_lengths(operation: &Value) -> Option<(usize, usize)> {
    let Operation { splice: splices } = Operation::deserialize(operation).ok()?;
    let inserted = splices.iter().map(|splice| splice.insert.chars().count()).sum();
    let removed = splices.iter().fold(0, |sum: usize, splice| sum.saturating_add(splice.remove));
    Some((inserted, removed))
}

/// The splices that turn `seen` into `wanted`, if the two differ only in their texts.
#[doc(hidden)]
#[must_use]
pub fn as_splices(seen: &Map<String, Value>, wanted: &Map<String, Value>, text: &[String]) -> Option<Value> {
    splices_between(seen, wanted, text).filter(|splices| spliced(splices, text, seen).is_ok_and(|it| it == *wanted))
}

/// `present` with the characters that `wanted` has inserted into the texts of `seen`, and without those that it has removed.
/// Unlike a merge by lines, this brings back no text that `present` lacks. `None` if an edited text is missing somewhere.
#[must_use]
pub fn merged_by_character(
    versions: [&Map<String, Value>; 2],
    present: Map<String, Value>,
    text: &[String],
) -> Option<Map<String, Value>> {
    merged_texts(versions, present, text, |_, [seen, wanted, present]| merge_characters(seen, present, wanted))
}

/// How typed edits are [merged by their context](merged_by_context).
#[derive(Clone, Copy)]
pub(crate) struct TypedEdits<'a> {
    /// The splices, if they are known.
    pub(crate) operation: Option<&'a Value>,
    /// Whether an edit brings its line back if others have removed that.
    pub(crate) revives: bool,
}

/// Like [`merged_by_character`], but an edit stays whole, and follows its line or the characters around it if others have moved them.
pub(crate) fn merged_by_context(
    versions: [&Map<String, Value>; 2],
    TypedEdits { operation, revives }: TypedEdits<'_>,
    present: Map<String, Value>,
    text: &[String],
) -> Option<Map<String, Value>> {
    let splices = operation.and_then(|it| Operation::deserialize(it).ok()).map(|it| it.splice);
    merged_texts(versions, present, text, |path, texts| {
        let splices = splices.as_ref().map(|all| Vec::from_iter(all.iter().filter(|splice| splice.path == path)));
        with_edits(texts, splices.map(|it| edits_of(&it, texts[0].chars().count())), revives)
    })
}

/// The edits that consecutive splices make together. They must fit into a text of this length.
fn edits_of(splices: &[&TextSplice], length: usize) -> Vec<Edit> {
    let mut old_positions = Vec::from_iter((0..length).map(Some));
    for TextSplice { at, remove, insert, .. } in splices {
        old_positions.splice(*at..at + remove, insert.chars().map(|_| None));
    }
    let kept = Vec::from_iter(old_positions.iter().enumerate().filter_map(|(new, old)| Some(((*old)?, new))));
    let whole = Edit { old: 0..length, new: 0..old_positions.len() };
    gaps(&whole, &kept).filter(|gap| !gap.old.is_empty() || !gap.new.is_empty()).collect()
}

/// Whether a text of the second version has a word more often than that of the first.
pub(crate) fn adds_words(versions: [&Map<String, Value>; 2], text: &[String]) -> bool {
    text.iter().map(|path| document::steps(path)).any(|steps| {
        let [old, new] = versions.map(|fields| text_at(fields, &steps).unwrap_or_default());
        new_words(old, new).next().is_some()
    })
}

/// `merge` gets the JSON Pointer of each edited text, and its seen, wanted and present value.
fn merged_texts(
    [seen, wanted]: [&Map<String, Value>; 2],
    mut present: Map<String, Value>,
    text: &[String],
    merge: impl Fn(&str, [&str; 3]) -> String,
) -> Option<Map<String, Value>> {
    for path in BTreeSet::from_iter(text) {
        let steps = document::steps(path);
        let [old, new] = [seen, wanted].map(|fields| text_at(fields, &steps));
        if old != new {
            let field = at(&mut present, &steps)?;
            *field = merge(path, [old?, new?, field.as_str()?]).into();
        }
    }
    Some(present)
}

/// The value at a path that leads only through objects. There are no text fields inside arrays.
fn at<'v>(fields: &'v mut Map<String, Value>, steps: &[String]) -> Option<&'v mut Value> {
    let (first, rest) = steps.split_first()?;
    rest.iter().try_fold(fields.get_mut(first)?, |value, step| value.as_object_mut()?.get_mut(step))
}

/// The string at a path that leads only through objects.
pub(super) fn text_at<'v>(fields: &'v Map<String, Value>, steps: &[String]) -> Option<&'v str> {
    let (first, rest) = steps.split_first()?;
    rest.iter().try_fold(fields.get(first)?, |value, step| value.as_object()?.get(step))?.as_str()
}

/// A digest of the texts that an operation splices, as they are in a document. If two documents give different digests,
/// the positions in the operation refer to different characters. `None` if the operation has no splices or there is no
/// document.
#[must_use]
pub fn texts(operation: &Value, fields: Option<&Map<String, Value>>) -> Option<[u8; 32]> {
    let Operation { splice: splices } = Operation::deserialize(operation).ok()?;
    let fields = fields?;
    let mut hasher = blake3::Hasher::new();
    let paths: BTreeSet<_> = splices.iter().map(TextSplice::steps).collect();
    for steps in paths {
        hash_field(&mut hasher, text_at(fields, &steps).unwrap_or_default().as_bytes());
    }
    Some(*hasher.finalize().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn splices(old: &str, new: &str) -> Vec<(usize, usize, String)> {
        let [seen, wanted] = [old, new].map(|text| Map::from_iter([("body".to_owned(), text.into())]));
        let text = ["/body".to_owned()];
        let operation = splices_between(&seen, &wanted, &text).unwrap();
        let (splices, spliced) = read(&operation, &text.into(), Some(&seen)).unwrap();
        assert_eq!(spliced, wanted);
        splices.into_iter().map(|splice| (splice.at, splice.remove, splice.insert)).collect()
    }

    #[test]
    fn the_text_between_two_edits_is_not_spliced() {
        assert_eq!(splices("öl and two ropes", "öle and two rope"), [(2, 0, "e".to_owned()), (16, 1, String::new())]);
    }

    /// The `present` text after a splice of `seen`. Unless the splice `is_known`, only its result is.
    fn rebased([seen, present]: [&str; 2], (at, remove, insert): (usize, usize, &str), is_known: bool) -> String {
        let [seen, present] = [seen, present].map(|text| Map::from_iter([("body".to_owned(), text.into())]));
        let text = ["/body".to_owned()];
        let operation = json!({ "splice": [{ "path": "/body", "at": at, "remove": remove, "insert": insert }] });
        let typed = spliced(&operation, &text, &seen).unwrap();
        let edits = TypedEdits { operation: is_known.then_some(&operation), revives: false };
        let merged = merged_by_context([&seen, &typed], edits, present, &text).unwrap();
        merged["body"].as_str().unwrap().to_owned()
    }

    #[test]
    fn an_inserted_word_splits_no_word_of_a_rewritten_text() {
        for is_known in [false, true] {
            let merged = rebased(["pump-20x pump-16x ", "pump-576x "], (9, 0, "pump-76x "), is_known);
            let mut words = Vec::from_iter(merged.split_whitespace());
            words.sort_unstable();
            assert_eq!(words, ["pump-576x", "pump-76x"]);
        }
        assert_eq!(rebased(["pump pump ", "a "], (5, 0, "is "), true), "is a ");
        assert_eq!(rebased(["called a ", "called called "], (7, 0, "at "), true), "called at called ");
        assert_eq!(rebased(["pump pump", "valve"], (4, 0, " is"), true), "valve is");
    }

    #[test]
    fn a_removed_word_takes_no_characters_of_a_similar_word() {
        for is_known in [false, true] {
            for present in ["seal pump-117x ", "seal pump-1287x "] {
                assert_eq!(rebased(["seal pump-128x ", present], (5, 10, ""), is_known), present);
            }
            assert_eq!(rebased(["seal pump ", "seal new pump valve "], (5, 5, ""), is_known), "seal new valve ");
        }
    }

    /// Inserts the last passage between the others, while another writer rotates them.
    #[track_caller]
    fn check_rotations(passages: [&str; 6], is_known: bool) {
        let [seen @ .., inserted] = passages;
        for (moved, at) in (1..seen.len()).flat_map(|moved| (0..=seen.len()).map(move |at| (moved, at))) {
            let mut present = seen;
            present.rotate_left(moved);
            let splice = (seen[..at].concat().chars().count(), 0, inserted);
            let merged = rebased([&seen.concat(), &present.concat()], splice, is_known);
            let with_passage = |at| [&present[..at], &[inserted], &present[at..]].concat().concat();
            assert!((0..=seen.len()).any(|at| with_passage(at) == merged), "{merged}");
        }
    }

    #[test]
    fn an_insertion_splits_no_passage_of_a_reordered_text() {
        let tags = ["<4>", "<13>", "<2>", "<0>", "<11>", "<15>"];
        check_rotations(tags, false);
        check_rotations(tags, true);
        check_rotations(["w4", "w13", "w2", "w0", "w11", "w15"], true);
        check_rotations(["泵已换", "泵盖已开", "阀已换", "泵轴已查", "管已接", "泵壳已洗"], true);
    }

    /// The search for differences takes this insertion for `3w2` inside the removed passage.
    #[test]
    fn an_insertion_stays_whole_beside_a_removed_passage_that_begins_like_it() {
        assert_eq!(rebased(["w27w9w20", "w27w9"], (5, 0, "w23"), true), "w27w9w23");
        assert_eq!(rebased(["w27w9w20", "w27w9"], (5, 3, "w23"), true), "w27w9w23");
    }

    #[test]
    fn a_replacement_follows_its_sentence_within_a_line() {
        let texts = ["一号房：未完成。二号房：未完成。", "二号房：未完成。一号房：未完成。"];
        assert_eq!(rebased(texts, (4, 1, "已"), true), "二号房：未完成。一号房：已完成。");
    }

    #[test]
    fn consecutive_splices_are_joined() {
        let splice = |at, remove, insert: &str| TextSplice { path: String::new(), at, remove, insert: insert.into() };
        let joined = edits_of(&[&splice(1, 0, "xy"), &splice(2, 2, ""), &splice(4, 0, "z")], 4);
        assert_eq!(joined, [Edit { old: 1..2, new: 1..2 }, Edit { old: 4..4, new: 4..5 }]);
    }

    #[test]
    fn many_edits_fit_into_one_operation() {
        let text =
            |end| (0..=TEXT_SPLICES_MAX).map(|line| format!("kept {line}\n{line}{end}\n")).collect::<Vec<_>>().concat();
        assert!(splices(&text(""), &text("!")).len() > 1);
    }
}
