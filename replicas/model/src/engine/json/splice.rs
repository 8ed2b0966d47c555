//! Splices of text fields: a splice removes and inserts characters at a position. Positions count Unicode code points
//! in the version that the writer saw.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::difference::text_edits;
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
    merged_texts(versions, present, text, super::text::merge_characters)
}

/// Like [`merged_by_character`], but an inserted word splits no word of `present`.
pub(crate) fn merged_between_words(
    versions: [&Map<String, Value>; 2],
    present: Map<String, Value>,
    text: &[String],
) -> Option<Map<String, Value>> {
    merged_texts(versions, present, text, super::text::merge_between_words)
}

/// Whether a text of the second version has a word more often than that of the first.
pub(crate) fn adds_words(versions: [&Map<String, Value>; 2], text: &[String]) -> bool {
    text.iter().map(|path| document::steps(path)).any(|steps| {
        let [old, new] = versions.map(|fields| text_at(fields, &steps).unwrap_or_default());
        super::text::new_words(old, new).next().is_some()
    })
}

fn merged_texts(
    [seen, wanted]: [&Map<String, Value>; 2],
    mut present: Map<String, Value>,
    text: &[String],
    merge: fn(&str, &str, &str) -> String,
) -> Option<Map<String, Value>> {
    for steps in BTreeSet::from_iter(text).into_iter().map(|path| document::steps(path)) {
        let [old, new] = [seen, wanted].map(|fields| text_at(fields, &steps));
        if old != new {
            let field = at(&mut present, &steps)?;
            *field = merge(old?, field.as_str()?, new?).into();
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

    #[test]
    fn an_inserted_word_splits_no_word_of_a_rewritten_text() {
        let [seen, typed, present] = ["pump-20x pump-16x ", "pump-20x pump-76x pump-16x ", "pump-576x "]
            .map(|text| Map::from_iter([("body".to_owned(), text.into())]));
        let merged = merged_between_words([&seen, &typed], present, &["/body".to_owned()]).unwrap();
        let mut words = Vec::from_iter(merged["body"].as_str().unwrap().split_whitespace());
        words.sort_unstable();
        assert_eq!(words, ["pump-576x", "pump-76x"]);
    }

    #[test]
    fn an_inserted_tag_splits_no_tag_of_a_reordered_text() {
        let tags = |numbers: &[usize]| String::from_iter(numbers.iter().map(|number| format!("<{number}>")));
        let fields = |numbers: &[usize]| Map::from_iter([("body".to_owned(), tags(numbers).into())]);
        let seen = [4, 13, 2, 0, 11];
        for (moved, at) in (1..seen.len()).flat_map(|moved| (0..=seen.len()).map(move |at| (moved, at))) {
            let mut present = seen;
            present.rotate_left(moved);
            let typed = [&seen[..at], &[15], &seen[at..]].concat();
            let text = ["/body".to_owned()];
            let merged = merged_between_words([&fields(&seen), &fields(&typed)], fields(&present), &text).unwrap();
            assert_eq!(merged["body"].as_str().unwrap().replacen("<15>", "", 1), tags(&present), "{merged:?}");
        }
    }

    #[test]
    fn many_edits_fit_into_one_operation() {
        let text =
            |end| (0..=TEXT_SPLICES_MAX).map(|line| format!("kept {line}\n{line}{end}\n")).collect::<Vec<_>>().concat();
        assert!(splices(&text(""), &text("!")).len() > 1);
    }
}
