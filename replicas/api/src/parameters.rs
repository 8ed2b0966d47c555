//! Refuses the query parameters that a change must not ignore. Most routes outside the documents ignore unknown ones.

use axum::http::{Method, Uri};
use skerry_model::problem::{Problem, ProblemKind};

/// Refuses a change that asks for a dry run which its route lacks. A change that cannot be undone takes no parameter at all.
pub(crate) fn check_change(method: &Method, uri: &Uri) -> Result<(), Problem> {
    let Some(query) = uri.query().filter(|_| !method.is_safe()) else { return Ok(()) };
    let path = uri.path();
    let names = query.split('&').filter_map(|parameter| parameter.split('=').next());
    let mut names = names.filter(|name| !matches!(*name, "" | "ticket"));
    let is_dry_run = |name: &&str| name.replace(['-', '_'], "").eq_ignore_ascii_case("dryrun");
    let refused = match (method, &path.split('/').skip(1).collect::<Vec<_>>()[..]) {
        (&Method::PUT, ["v1", "plugins", _]) => None,
        (&Method::DELETE, ["v1", "collections", _])
        | (_, ["v1", "collections", _, "erase" | "erase-history"])
        | (_, ["v1", "collections", _, "documents", _, "erase" | "erase-history"]) => names.next(),
        _ => names.find(is_dry_run),
    };
    refused.map_or(Ok(()), |name| {
        let detail = format!("{method} {path} has no parameter {name:?}, so nothing was changed");
        Err(Problem::new(ProblemKind::Malformed, detail))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_taken(request: &str) -> bool {
        let (method, uri) = request.split_once(' ').unwrap();
        check_change(&method.parse().unwrap(), &uri.parse().unwrap()).is_ok()
    }

    #[test]
    fn a_dry_run_is_refused_where_it_would_be_a_real_run() {
        assert!(!is_taken("PUT /v1/collections/c/expiry?dry_run=true"));
        assert!(!is_taken("DELETE /v1/tokens/ann?a=1&dryRun"));
        assert!(is_taken("PUT /v1/plugins/stock?dry_run=true"));
        assert!(is_taken("DELETE /v1/tokens/ann?a=1"));
        assert!(is_taken("GET /v1/collections/c?dry_run=true"));
    }

    #[test]
    fn a_change_that_cannot_be_undone_takes_no_parameter() {
        assert!(!is_taken("POST /v1/collections/c/documents/k/erase?history=true"));
        assert!(!is_taken("POST /v1/collections/c/erase-history?preview"));
        assert!(!is_taken("DELETE /v1/collections/c?if_empty=true"));
        assert!(is_taken("POST /v1/collections/c/erase?"));
        assert!(is_taken("PUT /v1/collections/c/documents/erase?wait=synced"));
    }
}
