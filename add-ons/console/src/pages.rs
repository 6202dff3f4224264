//! The files of the console. They are built from `add-ons/console/web/` and committed, so that `cargo build` needs no Node.

/// The path of the console. The paths of its files begin with it.
pub const BASE_PATH: &str = "/console";

/// The media type of pages.
pub const HTML_MEDIA_TYPE: &str = "text/html; charset=utf-8";

/// The Content-Security-Policy of the console. Documents are hostile text, so a page runs only the server's own
/// script, and connects only to this server.
pub const CONSOLE_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src 'self' data:; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'";

/// One file of the console.
#[derive(Clone, Copy, Debug)]
pub struct StaticFile {
    /// The path at which a server offers it.
    pub path: &'static str,
    /// Its media type.
    pub media_type: &'static str,
    /// Its content.
    pub text: &'static str,
}

/// All files.
pub const STATIC_FILES: [StaticFile; 3] = [
    StaticFile {
        path: BASE_PATH,
        media_type: HTML_MEDIA_TYPE,
        text: include_str!("../pages/index.html"),
    },
    StaticFile {
        path: "/console/console.js",
        media_type: "text/javascript; charset=utf-8",
        text: include_str!("../pages/console.js"),
    },
    StaticFile {
        path: "/console/console.css",
        media_type: "text/css; charset=utf-8",
        text: include_str!("../pages/console.css"),
    },
];
