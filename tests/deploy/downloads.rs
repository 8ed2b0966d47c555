//! The conditions of a download, and downloads by web pages of other sites.

use reqwest::header::HeaderMap;
use serde_json::json;

use super::guarded::Guarded;

const ROOF: &str = "/v1/collections/items/documents/roof";

/// A node with one attached file. Also returns a token, and the path of the file.
fn with_file() -> (Guarded, String, String) {
    let core = Guarded::start();
    let token = core.token("me", "write");
    let stored = core.send(core.request("POST", &format!("{ROOF}/attachments"), Some(&token)).body("tiles"));
    let name = stored["attachment"].as_str().unwrap();
    core.send(core.request("PUT", ROOF, Some(&token)).json(&json!({ "photo": name })));
    let path = format!("{ROOF}/attachments/{name}");
    (core, token, path)
}

fn head(core: &Guarded, request: reqwest::RequestBuilder) -> (u16, HeaderMap) {
    let answer = core.runtime.block_on(async { request.send().await }).unwrap();
    (answer.status().as_u16(), answer.headers().clone())
}

#[test]
fn a_download_checks_both_conditions() {
    let (core, token, path) = with_file();
    let get = || core.request("GET", &path, Some(&token));
    let tag = head(&core, get()).1["etag"].to_str().unwrap().to_owned();
    let other = "\"other\"";
    for (if_match, if_none_match, status) in
        [(&*tag, other, 200), ("*", other, 200), (other, other, 412), (&tag, &tag, 304), (other, &tag, 412)]
    {
        let request = get().header("if-match", if_match).header("if-none-match", if_none_match);
        assert_eq!(head(&core, request).0, status, "{if_match} {if_none_match}");
    }
    let elsewhere = core.request("GET", &path.replace("/roof/", "/door/"), Some(&token));
    assert_eq!(head(&core, elsewhere.header("if-match", other)).0, 404);
}

#[test]
fn a_picture_or_link_of_another_site_needs_only_a_ticket() {
    let (core, token, path) = with_file();
    let ticket = core.ticket(&token);
    let from_page = |path: &str| head(&core, core.request("GET", path, None).header("sec-fetch-site", "cross-site"));
    let (status, headers) = from_page(&format!("{path}{ticket}&filename=Dach%20%C3%B6%22%3B.gif"));
    assert_eq!(status, 200);
    assert_eq!(headers["content-disposition"], "attachment; filename*=UTF-8''Dach%20%C3%B6%22%3B.gif");
    assert_eq!(from_page(&format!("{path}{ticket}&filename=a%0D%0Ab")).0, 400);
    assert_eq!(from_page(&format!("{path}?ticket=forged")).0, 401);
    assert_eq!(from_page(&path).0, 403);
    assert_eq!(from_page(&format!("/v1/changes{ticket}")).0, 403);
}
