//! Serves the files of the console. They contain no data, so they need no token, and each node answers itself.

use axum::Router;
use axum::http::HeaderValue;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use axum::routing::get;
use blockdb::proof::hash_leaf;
use blockdb::unstable::text::hex;
use blockdb_console::pages::{CONSOLE_POLICY, HTML_MEDIA_TYPE, STATIC_FILES, StaticFile};

/// The checker is a page that verifies proofs in the browser. It must work as a single file, so it contains
/// its own content security policy. Only a header can forbid frames.
const CHECKER_POLICY: &str = "frame-ancestors 'none'";

/// The routes of the files.
pub fn router() -> Router {
    let text = blockdb_evidence::checker_page();
    let checker = StaticFile { path: "/console/checker.html", media_type: HTML_MEDIA_TYPE, text };
    let pages = STATIC_FILES
        .into_iter()
        .map(|page| (page, CONSOLE_POLICY))
        .chain([(checker, CHECKER_POLICY)]);
    pages.fold(Router::new(), |router, (page, policy)| {
        let etag = format!("\"{}\"", hex(&hash_leaf(page.text.as_bytes())[..16]));
        let headers = [
            (CONTENT_TYPE, HeaderValue::from_static(page.media_type)),
            (CONTENT_SECURITY_POLICY, HeaderValue::from_static(policy)),
            (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
            (X_FRAME_OPTIONS, HeaderValue::from_static("DENY")),
            (REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
            // After an upgrade, a browser must not combine old and new files.
            (CACHE_CONTROL, HeaderValue::from_static("no-cache")),
            (ETAG, HeaderValue::try_from(etag).expect("hexadecimal digits in quotes")),
        ];
        router.route(page.path, get(move || std::future::ready((headers, page.text))))
    })
}
