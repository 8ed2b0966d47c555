//! Reads an input as a text with names of files, as a step of a transfer, and as the header `Range`.

use skerry_api::attachments::routes::byte_range;
use skerry_api::attachments::{FileCall, FileReply, FileRequest};
use skerry_model::attachment::Attachment;

/// Runs all three parsers.
///
/// # Panics
/// If one panics, if a name cannot be read again, or if a range leaves its file.
pub fn check(data: &[u8]) {
    Attachment::named_in(data).for_each(|name| assert_eq!(name.to_string().parse(), Ok(name)));
    assert!(byte_range(&String::from_utf8_lossy(data), 100).is_none_or(|range| range.end <= 100));
    drop(FileReply::decode(data));
    if let Ok(FileCall::File { file, request: FileRequest::Offer(list, _), .. }) = FileCall::decode(data)
        && list.verify(&file.name).is_ok()
    {
        drop(list.verify_part(&file.name, data.len() % 3, data));
    }
}
