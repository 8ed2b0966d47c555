//! The keywords and formats that each draft of JSON Schema checks.

use jsonschema::Draft;
use serde_json::Value;

/// The keywords of all drafts, and annotations, which check nothing in any of them.
const COMMON: &str = "$anchor $comment $defs $dynamicAnchor $id $recursiveAnchor $ref $schema $vocabulary additionalProperties \
    allOf anyOf contentEncoding contentMediaType contentSchema default definitions dependencies deprecated description enum \
    examples exclusiveMaximum exclusiveMinimum format id items maxItems maxLength maxProperties maximum minItems minLength \
    minProperties minimum multipleOf not oneOf pattern patternProperties properties required title type uniqueItems \
    additionalItems";
const ANNOTATIONS: &str = "$comment $defs $id $schema default definitions deprecated description examples id title";
/// Annotations that an author may mistake for checks.
const ACCESS_ANNOTATIONS: &str = "readOnly writeOnly";
/// The keywords that came with a draft. The first row has those of draft 6.
const KEYWORDS_SINCE: [&str; 4] = [
    "const contains propertyNames",
    "if then else",
    "dependentRequired dependentSchemas maxContains minContains unevaluatedItems unevaluatedProperties",
    "prefixItems",
];
const COMMON_FORMATS: &str = "date date-time email hostname ipv4 ipv6 regex time uri uuid";
const FORMATS_SINCE: [&str; 4] =
    ["json-pointer uri-reference uri-template", "iri iri-reference relative-json-pointer", "duration", ""];

fn has(words: &str, word: &str) -> bool {
    words.split(' ').any(|known| known == word)
}

/// By convention, `x-` begins the author's own annotations.
pub(crate) fn is_known(keyword: &str) -> bool {
    keyword.starts_with("x-")
        || has(COMMON, keyword)
        || has(ACCESS_ANNOTATIONS, keyword)
        || KEYWORDS_SINCE.iter().any(|keywords| has(keywords, keyword))
}

/// Why a known keyword of a subschema checks nothing in this draft. `None` if it works.
pub(crate) fn why_ignored(draft: Draft, keyword: &str, subschema: &Value) -> Option<&'static str> {
    const TOO_OLD: &str = "the draft in $schema does not have it";
    let rows = match draft {
        Draft::Draft4 => 0,
        Draft::Draft6 => 1,
        Draft::Draft7 => 2,
        Draft::Draft201909 => 3,
        _ => 4,
    };
    let is_later = |table: [&str; 4], word| table[rows..].iter().any(|words| has(words, word));
    match (keyword, &subschema[keyword]) {
        (_, Value::Bool(true)) if has(ACCESS_ANNOTATIONS, keyword) => Some("it is only an annotation"),
        _ if is_later(KEYWORDS_SINCE, keyword) => Some(TOO_OLD),
        ("format", Value::String(format)) if is_later(FORMATS_SINCE, format) => Some(TOO_OLD),
        ("format", Value::String(format))
            if !has(COMMON_FORMATS, format) && !FORMATS_SINCE.iter().any(|formats| has(formats, format)) =>
        {
            Some("this format is unknown")
        }
        _ if rows < 3 && keyword != "$ref" && subschema.get("$ref").is_some() => {
            let is_rule = is_known(keyword) && !keyword.starts_with("x-") && !has(ANNOTATIONS, keyword);
            is_rule.then_some("the draft in $schema ignores keywords beside $ref")
        }
        _ => None,
    }
}

/// RFC 9562, section 4. The validator checks this format only from draft 2019-09 on.
pub(crate) fn is_uuid(text: &str) -> bool {
    let is_group =
        |(group, length): (&str, usize)| group.len() == length && group.bytes().all(|byte| byte.is_ascii_hexdigit());
    text.len() == 36 && text.split('-').zip([8, 4, 4, 4, 12]).all(is_group)
}
