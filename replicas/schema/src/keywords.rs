//! The keywords of all supported drafts.

const KEYWORDS: &str = "$anchor $comment $defs $dynamicAnchor $id $recursiveAnchor $ref $schema $vocabulary \
    additionalItems additionalProperties allOf anyOf const contains contentEncoding contentMediaType contentSchema \
    default definitions dependencies dependentRequired dependentSchemas deprecated description else enum examples \
    exclusiveMaximum exclusiveMinimum format id if items maxContains maxItems maxLength maxProperties maximum \
    minContains minItems minLength minProperties minimum multipleOf not oneOf pattern patternProperties prefixItems \
    properties propertyNames readOnly required then title type unevaluatedItems unevaluatedProperties uniqueItems \
    writeOnly";

/// By convention, `x-` begins the author's own annotations.
pub(crate) fn is_known(keyword: &str) -> bool {
    keyword.starts_with("x-") || KEYWORDS.split(' ').any(|known| known == keyword)
}
