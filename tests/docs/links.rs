//! Checks the relative links of all Markdown files, and the book's table of contents. Links with a scheme are not
//! followed. All paths are relative to the root of the repository.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use libtest_mimic::Failed;
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::BOOK;

struct Link {
    /// Counted from 1.
    line: usize,
    destination: String,
}

/// Fails with a list of all broken links in the Markdown files that git tracks.
pub(crate) fn check_targets(root: &Path) -> Result<(), Failed> {
    let listed = Command::new("git").args(["ls-files", "-z", "*.md"]).current_dir(root).output()?;
    if !listed.status.success() || listed.stdout.is_empty() {
        return Err(format!("git lists no Markdown files: {}", String::from_utf8_lossy(&listed.stderr)).into());
    }
    let names = String::from_utf8(listed.stdout)?;
    let mut problems = Vec::new();
    // git also lists a deleted file until the deletion is staged.
    for page in names.split_terminator('\0').filter(|page| root.join(page).exists()) {
        for Link { line, destination } in relative_links(&fs::read_to_string(root.join(page))?) {
            if let Err(problem) = check_target(root, Path::new(page), &destination) {
                problems.push(format!("{page}:{line}: {destination}: {problem}"));
            }
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(problems.join("\n").into()) }
}

/// mdBook silently leaves out a page that SUMMARY.md does not list.
pub(crate) fn check_summary(root: &Path) -> Result<(), Failed> {
    let summary = Path::new(BOOK).join("SUMMARY.md");
    let links = relative_links(&fs::read_to_string(root.join(&summary))?);
    let listed: BTreeSet<_> = links.iter().filter_map(|link| resolve(&summary, &link.destination)).collect();
    let mut missing = super::pages(root, Path::new(BOOK));
    missing.retain(|page| *page != summary && !listed.contains(page));
    if missing.is_empty() { Ok(()) } else { Err(format!("{} lacks {missing:?}", summary.display()).into()) }
}

fn check_target(root: &Path, page: &Path, destination: &str) -> Result<(), &'static str> {
    let (path, anchor) = destination.split_once('#').unwrap_or((destination, ""));
    let target = resolve(page, path).ok_or("the link leaves the repository")?;
    if page.starts_with(BOOK) && !target.starts_with(BOOK) {
        return Err("the link leaves the book's folder");
    }
    if !root.join(&target).exists() {
        return Err("the file does not exist");
    }
    if anchor.is_empty() || !super::is_markdown(&target) {
        return Ok(());
    }
    let text = fs::read_to_string(root.join(&target)).map_err(|_| "the file cannot be read")?;
    if anchors(&text).contains(anchor) { Ok(()) } else { Err("no heading has this anchor") }
}

/// The file that `path` names on `page`. `None` if it is outside the repository.
fn resolve(page: &Path, path: &str) -> Option<PathBuf> {
    if path.is_empty() {
        return Some(page.to_owned());
    }
    if path.starts_with('/') {
        return None;
    }
    path.split('/').try_fold(page.parent()?.to_owned(), |folder, name| match name {
        "" | "." => Some(folder),
        ".." => folder.parent().map(Path::to_owned),
        _ => Some(folder.join(name)),
    })
}

/// Includes images.
fn relative_links(text: &str) -> Vec<Link> {
    let mut links = Vec::new();
    for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
        if let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) = event
            && !dest_url.contains(':')
        {
            let line = text[..range.start].matches('\n').count() + 1;
            links.push(Link { line, destination: dest_url.into_string() });
        }
    }
    links
}

/// The anchors of the headings, as GitHub and mdBook make them. A repeated heading gets `-1`, `-2` and so on.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut heading = String::new();
    for event in Parser::new_ext(text, Options::ENABLE_TABLES) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(words) | Event::Code(words) => heading.push_str(&words),
            Event::End(TagEnd::Heading(_)) => {
                let mut plain = heading.to_lowercase().replace(' ', "-");
                plain.retain(|character| character.is_alphanumeric() || matches!(character, '-' | '_'));
                let (mut anchor, mut repeats) = (plain.clone(), 0);
                while !anchors.insert(anchor) {
                    repeats += 1;
                    anchor = format!("{plain}-{repeats}");
                }
            }
            _ => {}
        }
    }
    anchors
}
