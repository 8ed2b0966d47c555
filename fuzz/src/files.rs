//! Files that somebody imports: tables and JSON, in any encoding, also in gzip.

use std::cell::RefCell;
use std::io::{self, Cursor, Write};

use skerry_files::{CsvWriter, Event, ExistingFields, Format, Input, Keys, Options, Record};
use skerry_model::DocumentKey;
use skerry_model::document::View;

const MEMORY_BYTES_MAX: usize = 512 << 20;
/// Only the first small documents are kept, so that they fit in a table.
const DOCUMENTS_MAX: usize = 50;
const DOCUMENT_BYTES_MAX: usize = 1_000;

/// Reads the file with each source of keys, and exports its documents as CSV.
///
/// # Panics
/// If a reader panics or takes too much memory, or if the export gives other documents.
pub fn check(file: &[u8]) {
    drop(skerry_files::json_text(file));
    for (keys, format) in [
        (Keys::Exported, None),
        (Keys::Field("id".to_owned()), None),
        (Keys::Generated(None), None),
        (Keys::Generated(Some("k".to_owned())), Some(Format::Csv)),
    ] {
        let found =
            crate::within_memory(MEMORY_BYTES_MAX, || read(file, &Options { keys, format, ..Options::default() }));
        let (mut writer, mut table) = (CsvWriter::default(), Vec::new());
        for (key, view) in &found {
            writer.add(key.as_str(), &view.object().expect("a view is JSON")).expect("the documents are small");
        }
        writer.finish(&mut |part| table.write_all(part)).expect("a vector takes every byte");
        assert_eq!(read(&table, &Options::default()), found);
        patch_each_other(&found);
    }
}

/// Converts each document to the types of the first one, as `import --patch` does.
fn patch_each_other(found: &[(DocumentKey, View)]) {
    let documents = Vec::from_iter(found.iter().map(|(_, view)| view.object().expect("a view is JSON")));
    let existing = ExistingFields::of(&documents).for_patches();
    for mut patch in documents.clone() {
        let _may_be_refused = existing.convert(&mut patch, documents.first());
    }
}

fn read(file: &[u8], options: &Options) -> Vec<(DocumentKey, View)> {
    let found = RefCell::new(Vec::new());
    let _may_be_refused = skerry_files::read(Input::pipe(Cursor::new(file.to_vec())), options, &|event| {
        if let Event::Record(Record { content, .. }) = event {
            found.borrow_mut().push(content.ok().and_then(|(key, document)| {
                Some((key, View::of(&document).ok().filter(|view| view.bytes().len() <= DOCUMENT_BYTES_MAX)?))
            }));
        }
        if found.borrow().len() < DOCUMENTS_MAX { Ok(()) } else { Err(io::Error::other("enough")) }
    });
    found.into_inner().into_iter().flatten().collect()
}
