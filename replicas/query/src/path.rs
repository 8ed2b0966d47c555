//! Paths such as `lines.sku`, and the values that they reach in a document.

use std::borrow::Cow;
use std::fmt::{self, Write};
use std::sync::Arc;

use skerry_model::problem::Problem;

use crate::json::{self, Json, JsonType};
use crate::search::Search;
use crate::{limits, malformed, quoted, words};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Path {
    /// `$key`.
    Key,
    /// Field names as JSON strings, so that they compare with the bytes of a view.
    Fields(Vec<Vec<u8>>),
    /// `$folded(name)`, only in an order.
    Folded(Box<Path>),
    /// The order of a search without `sort`.
    Relevance(Arc<Search>),
}

/// Gets each value that a path reaches, or `None` for a missing field. It returns true to stop.
pub(crate) type Visitor<'v> = dyn FnMut(Option<Json<'_>>) -> bool + 'v;

impl Path {
    /// The whole document.
    pub(crate) const ROOT: Self = Self::Fields(Vec::new());

    /// Dots separate names. A backslash takes the special meaning from the next character.
    pub(crate) fn parse(text: &str) -> Result<Self, Problem> {
        // Printing a path can add escapes, and the result must still be within the limit.
        let escapes = text.matches('\\').count() - text.matches(r"\\").count();
        limits::check("a path", text.len() - escapes, limits::PATH_BYTES_MAX, "bytes")?;
        let refuse = |reason: &str| malformed(format!("the path {} {reason}", quoted(text)));
        if text == "$key" {
            return Ok(Self::Key);
        }
        if text.starts_with('$') && text.ends_with(')') {
            return Err(refuse(
                "cannot stand here: $folded is for sorts and indexes, $words for indexes, $day for groups, and $number for selectors",
            ));
        }
        if text.starts_with('$') {
            return Err(refuse(
                "is not $key: name a field without $, or write \\$ for a field name that begins with $",
            ));
        }
        let (mut names, mut name, mut characters) = (Vec::new(), String::new(), text.chars());
        loop {
            match characters.next() {
                Some('\\') => name.push(characters.next().ok_or_else(|| refuse("ends with a backslash"))?),
                Some('[') if characters.as_str().starts_with(']') => {
                    return Err(refuse("has [], which belongs only at the end of a field of an index, or in a group"));
                }
                Some('.') | None if name.is_empty() => {
                    return Err(refuse("has an empty field name: write \\. for a dot within a name"));
                }
                Some('.') => names.push(json::string(&std::mem::take(&mut name))),
                Some(character) => name.push(character),
                None => break,
            }
        }
        names.push(json::string(&name));
        Ok(Self::Fields(names))
    }

    /// Whether `visit` returns true for a value at this path. The path passes through arrays of objects.
    pub(crate) fn any(&self, key: &str, root: Json<'_>, visit: &mut Visitor<'_>) -> bool {
        match self {
            Self::Key | Self::Folded(_) | Self::Relevance(_) => visit(Some(Json(&self.value(key, root)))),
            Self::Fields(names) => reach(root, names, visit),
        }
    }

    /// Visits all that an equality can match: each value at this path and its elements, and null for a missing field.
    pub(crate) fn for_each(&self, key: &str, root: Json<'_>, visit: &mut dyn FnMut(Json<'_>)) {
        self.any(key, root, &mut |value| {
            let value = value.unwrap_or(Json::NULL);
            visit(value);
            for element in value.elements() {
                visit(element);
            }
            false
        });
    }

    /// The value to sort by. If the path passes through an array, it is the array of all values that the path reaches.
    pub(crate) fn value<'a>(&self, key: &str, root: Json<'a>) -> Cow<'a, [u8]> {
        let names = match self {
            Self::Fields(names) => names,
            Self::Key => return json::string(key).into(),
            Self::Relevance(search) => return json::string(&search.relevance(key, root).unwrap_or_default()).into(),
            Self::Folded(path) => {
                let value = path.value(key, root);
                let is_text = Json(&value).kind() == JsonType::String;
                return if is_text { json::string(&words::fold(&Json(&value).text())).into() } else { value };
            }
        };
        let mut value = root;
        for name in names {
            if value.kind() == JsonType::Array {
                let mut array = vec![b'['];
                reach(root, names, &mut |value| {
                    json::separate(&mut array);
                    array.extend_from_slice(value.unwrap_or(Json::NULL).0);
                    false
                });
                array.push(b']');
                return array.into();
            }
            value = value.field(name).unwrap_or(Json::NULL);
        }
        value.0.into()
    }
}

/// The names in a path such as `closed.at`.
///
/// # Errors
/// When the text is not the path of a field.
pub fn field_names(text: &str) -> Result<Vec<String>, Problem> {
    match Path::parse(text)? {
        Path::Fields(names) => Ok(names.iter().map(|name| Json(name).text().into_owned()).collect()),
        _ => Err(malformed(format!("{} is not the path of a field", quoted(text)))),
    }
}

/// The inverse of [`field_names`].
#[must_use]
pub fn field_path(names: &[String]) -> String {
    Path::Fields(names.iter().map(|name| json::string(name)).collect()).to_string()
}

/// The path in a text such as `$folded(name)`.
pub(crate) fn argument<'t>(text: &'t str, function: &str) -> Option<&'t str> {
    text.strip_prefix(function)?.strip_prefix('(')?.strip_suffix(')')
}

fn reach(value: Json<'_>, names: &[Vec<u8>], visit: &mut Visitor<'_>) -> bool {
    let Some((name, rest)) = names.split_first() else { return visit(Some(value)) };
    if value.kind() == JsonType::Array {
        return value.elements().any(|element| element.kind() == JsonType::Object && reach(element, names, visit));
    }
    match value.field(name) {
        Some(field) => reach(field, rest, visit),
        None => visit(None),
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = match self {
            Self::Fields(names) => names,
            Self::Key => return f.write_str("$key"),
            Self::Relevance(_) => return f.write_str("$search"),
            Self::Folded(path) => return write!(f, "$folded({path})"),
        };
        for (depth, name) in names.iter().enumerate() {
            if depth > 0 {
                f.write_char('.')?;
            }
            for (at, character) in Json(name).text().char_indices() {
                if matches!(character, '.' | '\\' | ']') || (depth + at == 0 && matches!(character, '$' | '-')) {
                    f.write_char('\\')?;
                }
                f.write_char(character)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_path_is_read_again_after_it_was_printed() {
        for character in ["]", r"\\", r"\."] {
            let names = field_names(&character.repeat(limits::PATH_BYTES_MAX)).unwrap();
            assert_eq!(field_names(&field_path(&names)), Ok(names));
            assert!(field_names(&character.repeat(limits::PATH_BYTES_MAX + 1)).is_err());
        }
    }
}
