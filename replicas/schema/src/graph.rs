//! The subschemas of a schema, and the values to which each applies the others. The keywords of all drafts count, so the
//! graph has at least the edges that the validator follows.

use std::collections::{BTreeMap, BTreeSet};

use jsonschema::Draft;
use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};
use skerry_model::document::pointer;

use crate::limits::{EXPANSION_DEPTH_MAX, EXPANSION_MAX, PATTERNS_MAX, SUBSCHEMAS_MAX, UNKNOWN_KEYWORDS_MAX};
use crate::{Error, keywords};

/// Subschemas by their number. The root has the number 0.
pub(crate) struct Graph {
    pub(crate) subschemas: Vec<Subschema>,
    pub(crate) pattern_count: usize,
    /// Whether some subschema [repeats](Subschema::repeats) others.
    pub(crate) has_repeats: bool,
    /// JSON Pointers into the schema.
    pub(crate) unknown_keywords: Vec<String>,
    /// JSON Pointers of known keywords that check nothing, each with the reason.
    pub(crate) ignored_keywords: Vec<(String, &'static str)>,
}

#[derive(Default)]
pub(crate) struct Subschema {
    /// The steps of its own rules.
    pub(crate) steps: u64,
    /// Whether a rule reads the value with all its parts.
    pub(crate) reads_all: bool,
    /// Whether it has `anyOf` or `oneOf`. Their errors contain the errors of all branches, each with a copy of its value.
    pub(crate) has_alternatives: bool,
    /// Whether it has an `unevaluated…` keyword, which evaluates the subschemas beside it again.
    pub(crate) repeats: bool,
    pub(crate) same_value: Vec<usize>,
    pub(crate) fields: BTreeMap<String, usize>,
    pub(crate) other_fields: Vec<usize>,
    pub(crate) all_fields: Vec<usize>,
    pub(crate) names: Vec<usize>,
    pub(crate) items: Vec<usize>,
}

impl Graph {
    pub(crate) fn of(root: &Value) -> Result<Self, Error> {
        let mut builder = GraphBuilder { root, found: Vec::new(), numbers: BTreeMap::new(), patterns: BTreeSet::new() };
        builder.number(String::new(), root);
        let mut subschemas = Vec::new();
        while let Some((at, value)) = builder.found.get(subschemas.len()).cloned() {
            subschemas.push(builder.read(&at, value)?);
            within("subschemas", builder.found.len() as u64, SUBSCHEMAS_MAX as u64)?;
        }
        within("patterns", builder.patterns.len() as u64, PATTERNS_MAX as u64)?;
        for number in 0..subschemas.len() {
            builder.expansion(&subschemas, number, &mut Vec::new())?;
        }
        let has_repeats = subschemas.iter().any(|subschema| subschema.repeats);
        Ok(Self {
            subschemas,
            pattern_count: builder.patterns.len(),
            has_repeats,
            unknown_keywords: builder.unknown_keywords(),
            ignored_keywords: builder.ignored_keywords(),
        })
    }
}

struct GraphBuilder<'a> {
    root: &'a Value,
    /// The JSON Pointer and the content of each subschema.
    found: Vec<(String, &'a Value)>,
    numbers: BTreeMap<String, usize>,
    patterns: BTreeSet<&'a str>,
}

impl<'a> GraphBuilder<'a> {
    fn number(&mut self, at: String, value: &'a Value) -> usize {
        *self.numbers.entry(at).or_insert_with_key(|at| {
            self.found.push((at.clone(), value));
            self.found.len() - 1
        })
    }

    /// The subschemas of a keyword that has one, or a list of them.
    fn listed(&mut self, at: String, value: &'a Value) -> Vec<usize> {
        let Value::Array(items) = value else { return vec![self.number(at, value)] };
        items.iter().enumerate().map(|(index, item)| self.number(format!("{at}/{index}"), item)).collect()
    }

    fn named(&mut self, at: &str, value: &'a Value) -> BTreeMap<String, usize> {
        let fields = value.as_object().into_iter().flatten();
        fields.map(|(name, field)| (name.clone(), self.number(format!("{at}{}", pointer(&[name])), field))).collect()
    }

    fn read(&mut self, at: &str, value: &'a Value) -> Result<Subschema, Error> {
        // A list stands for required fields, under `dependencies`.
        let steps = value.as_array().map_or(0, Vec::len) as u64;
        let mut new = Subschema { steps, ..Subschema::default() };
        for (keyword, value) in value.as_object().into_iter().flatten() {
            let (at, keyword) = (format!("{at}/{keyword}"), keyword.as_str());
            new.steps += steps_of(keyword, value);
            new.reads_all |= matches!(keyword, "uniqueItems" | "const" | "enum");
            new.has_alternatives |= matches!(keyword, "anyOf" | "oneOf");
            new.repeats |= matches!(keyword, "unevaluatedProperties" | "unevaluatedItems");
            match keyword {
                "$ref" => new.same_value.push(self.target(&at, value)?),
                "$dynamicRef" | "$recursiveRef" => return Err(invalid(&at, "this keyword is not supported: use $ref")),
                // If it were ignored, a validator from MongoDB would seem to work and check no type.
                "bsonType" => return Err(invalid(&at, "this keyword of MongoDB is not supported: use type")),
                "allOf" | "anyOf" | "oneOf" | "not" | "if" | "then" | "else" => {
                    new.same_value.extend(self.listed(at, value))
                }
                "dependentSchemas" | "dependencies" => new.same_value.extend(self.named(&at, value).into_values()),
                "properties" => new.fields = self.named(&at, value),
                "additionalProperties" | "unevaluatedProperties" => new.other_fields.extend(self.listed(at, value)),
                "propertyNames" => new.names = self.listed(at, value),
                "items" | "prefixItems" | "additionalItems" | "unevaluatedItems" | "contains" => {
                    new.items.extend(self.listed(at, value));
                }
                "patternProperties" => {
                    self.patterns.extend(value.as_object().into_iter().flat_map(Map::keys).map(String::as_str));
                    new.all_fields.extend(self.named(&at, value).into_values());
                }
                "pattern" => self.patterns.extend(value.as_str()),
                _ => {}
            }
        }
        Ok(Subschema { steps: new.steps.max(1), ..new })
    }

    fn unknown_keywords(&self) -> Vec<String> {
        let unknown = self.found.iter().flat_map(|(at, value)| {
            let names = value.as_object().into_iter().flat_map(Map::keys);
            names.filter(|name| !keywords::is_known(name)).map(move |name| format!("{at}{}", pointer(&[name])))
        });
        unknown.take(UNKNOWN_KEYWORDS_MAX).collect()
    }

    fn ignored_keywords(&self) -> Vec<(String, &'static str)> {
        let draft = Draft::default().detect(self.root);
        let ignored = self.found.iter().flat_map(|(at, value)| {
            let names = value.as_object().into_iter().flat_map(Map::keys);
            names.filter_map(move |name| {
                Some((format!("{at}{}", pointer(&[name])), keywords::why_ignored(draft, name, value)?))
            })
        });
        ignored.take(UNKNOWN_KEYWORDS_MAX).collect()
    }

    /// The subschema that the reference at `at` names.
    fn target(&mut self, at: &str, reference: &Value) -> Result<usize, Error> {
        let has_own_base = |(end, _): (usize, &str)| {
            let id = |keyword| self.root.pointer(&at[..end])?.get(keyword)?.as_str();
            ["$id", "id"].into_iter().filter_map(id).any(|id| !id.starts_with('#'))
        };
        if at.match_indices('/').skip(1).any(has_own_base) {
            return Err(invalid(at, "a reference is not supported inside a subschema with an $id of its own"));
        }
        let fragment = reference.as_str().and_then(|reference| reference.strip_prefix('#'));
        let target = fragment.map(|fragment| percent_decode_str(fragment).decode_utf8_lossy().into_owned());
        let Some((value, target)) = target.and_then(|target| Some((self.root.pointer(&target)?, target))) else {
            return Err(invalid(
                at,
                "a reference must name a part of this schema, as in #/$defs/price; nothing is fetched",
            ));
        };
        Ok(self.number(target, value))
    }

    /// Counts the subschemas that one applies to its own value. `above` are the subschemas that have led to it.
    fn expansion(&self, subschemas: &[Subschema], number: usize, above: &mut Vec<usize>) -> Result<u64, Error> {
        if above.contains(&number) {
            return Err(invalid(
                &self.found[number].0,
                "its references form a cycle that never reaches a field or an item",
            ));
        }
        above.push(number);
        within("levels of subschemas for one value", above.len() as u64, EXPANSION_DEPTH_MAX as u64)?;
        let (subschema, mut count) = (&subschemas[number], 1);
        for next in &subschema.same_value {
            count += self.expansion(subschemas, *next, above)? << u8::from(subschema.repeats);
            within("subschemas for one value", count, EXPANSION_MAX)?;
        }
        above.pop();
        Ok(count)
    }
}

fn steps_of(keyword: &str, value: &Value) -> u64 {
    match keyword {
        "title" | "description" | "default" | "examples" | "$comment" | "$defs" | "definitions" => 0,
        // Each name can become an error.
        "required" | "dependentRequired" => 1 + value.to_string().len() as u64 / 4,
        "enum" | "const" | "not" | "pattern" => 1 + value.to_string().len() as u64 / 64,
        "properties" => 1 + value.as_object().map_or(0, Map::len) as u64 / 8,
        _ => 1,
    }
}

fn within(what: &'static str, found: u64, max: u64) -> Result<(), Error> {
    if found > max { Err(Error::Limit { what, max }) } else { Ok(()) }
}

fn invalid(at: &str, reason: &str) -> Error {
    Error::Invalid { at: at.to_owned(), reason: reason.to_owned() }
}
