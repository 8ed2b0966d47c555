//! An object around the list of documents, such as `{"count": 2, "items": […]}`.

use serde_json::Value;
use skerry_model::document;

use super::frame::{Parsed, Visit, each_item, expect, skip_value, take_value, unexpected};
use crate::error::listed;
use crate::limits::{SHOWN_MAX, WRAPPER_DEPTH_MAX};
use crate::scanner::Scanner;
use crate::{Error, Keys};

/// Fields that describe a list, so that no data is lost with them.
const ABOUT_LISTS: [&str; 10] =
    ["count", "total_rows", "offset", "limit", "page", "next", "previous", "bookmark", "last_seq", "pending"];

/// The path of the list of documents, if the text is one object that is a wrapper. An object with a key is never one.
pub(super) fn find_list(text: &mut Scanner<'_>, keys: &Keys) -> Result<Option<String>, Error> {
    let key_field = if *keys == Keys::Exported { Some("key") } else { keys.field() };
    let (mut lists, mut empty_list, mut has_key, mut has_data) = (Vec::new(), None, false, false);
    let first_line = text.line;
    let walked = each_leaf(text, &mut Vec::new(), &mut |text, path| {
        // The second form is a line of an export.
        has_key |=
            key_field == Some(&path[0]) || matches!(path, [value, name] if value == "value" && key_field == Some(name));
        if text.peek(0)? != Some(b'[') {
            has_data |= !ABOUT_LISTS.contains(&&*path[0]);
            return skip_value(text);
        }
        let first = text.find(1, |byte| !byte.is_ascii_whitespace())?;
        match text.peek(first)? {
            Some(b'{') if lists.len() <= SHOWN_MAX => lists.push(path.join(".")),
            Some(b']') => empty_list = Some(path.join(".")),
            _ => has_data = true,
        }
        each_item(text, *b"[]", &mut skip_value)
    });
    if lists.is_empty() && !has_data {
        lists.extend(empty_list);
    }
    match walked {
        Err(error @ Error::Io(_)) => return Err(error),
        _ if has_key || lists.is_empty() => return Ok(None),
        // The damage of a first line among JSON lines shows in the next two.
        Err(_) if text.line <= first_line + 2 && has_further_line(text)? => return Ok(None),
        walked => walked?,
    }
    if text.skip_space()?.is_some() {
        return Ok(None);
    }
    // Without a key field, an order with its lines looks like a wrapper.
    if lists.len() > 1 || (has_data && key_field.is_none()) {
        return Err(Error::UncertainList { lists: listed(lists) });
    }
    Ok(lists.pop())
}

fn has_further_line(text: &mut Scanner<'_>) -> Result<bool, Error> {
    if text.column > 0 {
        text.skip_to_line(text.line + 1)?;
    }
    Ok(text.skip_space()?.is_some())
}

/// Visits the items of the list at a path in the next object.
pub(super) fn each_listed(text: &mut Scanner<'_>, list: &str, visit: Visit<'_>) -> Result<(), Error> {
    let (line, mut is_found) = (text.line, false);
    each_leaf(text, &mut Vec::new(), &mut |text, path| {
        if (path.join(".") != list && document::pointer(path) != list) || text.peek(0)? != Some(b'[') {
            return skip_value(text);
        }
        is_found = true;
        each_item(text, *b"[]", visit)
    })?;
    if is_found { Ok(()) } else { Err(Error::NoList { line, name: list.to_owned() }) }
}

type VisitLeaf<'a> = &'a mut dyn FnMut(&mut Scanner<'_>, &[String]) -> Result<(), Error>;

/// Visits the values in nested objects, each with its path.
fn each_leaf(text: &mut Scanner<'_>, path: &mut Vec<String>, visit: VisitLeaf<'_>) -> Result<(), Error> {
    each_item(text, *b"{}", &mut |text| {
        let Parsed { line, value, .. } = take_value(text)?;
        match value {
            Ok(Value::String(name)) => path.push(name),
            Ok(_) => return Err(Error::Broken { line, source: unexpected(text, "the name of a field") }),
            Err(source) => return Err(Error::Broken { line, source }),
        }
        expect(text, b':')?;
        let is_object = text.skip_space()? == Some(b'{');
        let first = text.find(1, |byte| !byte.is_ascii_whitespace())?;
        if is_object && text.peek(first)? != Some(b'}') && path.len() < WRAPPER_DEPTH_MAX {
            each_leaf(text, path, visit)?;
        } else {
            visit(text, path)?;
        }
        path.pop();
        Ok(())
    })
}
