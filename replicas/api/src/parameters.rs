//! Refuses the query parameters that a change must not ignore. Most routes outside the documents ignore unknown ones.

use axum::http::{Method, Uri};
use skerry_model::problem::{Problem, ProblemKind};

/// These names ask for less than the whole change. They are compared without `-`, `_` and case.
const LIMITING: [&str; 3] = ["dryrun", "preview", "history"];

/// Refuses a change with a parameter that should limit it, but would have no effect.
pub(crate) fn check_change(method: &Method, uri: &Uri) -> Result<(), Problem> {
    let Some(query) = uri.query().filter(|_| !method.is_safe()) else { return Ok(()) };
    let path = uri.path();
    // The deployment of a plugin has a dry run, and checks its parameters itself.
    if method == Method::PUT && path.starts_with("/v1/plugins/") {
        return Ok(());
    }
    let mut names = query.split('&').filter_map(|parameter| parameter.split('=').next());
    let refused = names.find(|name| LIMITING.contains(&name.replace(['-', '_'], "").to_ascii_lowercase().as_str()));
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
    fn an_erasure_refuses_only_the_parameters_that_should_limit_it() {
        assert!(!is_taken("POST /v1/collections/c/documents/k/erase?history=true"));
        assert!(!is_taken("POST /v1/collections/c/erase-history?preview"));
        assert!(is_taken("POST /v1/collections/c/erase?trace=1"));
        assert!(is_taken("DELETE /v1/collections/c?"));
    }
}
