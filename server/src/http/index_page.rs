//! The HTML page at `/`, which lists the routes and the error codes. It is one document without scripts, and loads
//! nothing else.

use blockdb::Code;
use quick_xml::escape::partial_escape;

use super::openapi::path_template;
use super::route::Route;
use crate::requests::problem::problem_title;

const HTML_HEAD: &str = r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<title>BlockDB</title>
<style>
:root { color-scheme: light dark }
body { font: 16px/1.5 system-ui, sans-serif; margin: 2rem auto; max-width: 60rem; padding: 0 1rem }
code, summary { font-family: ui-monospace, monospace; overflow-wrap: anywhere }
details { border-top: 1px solid #8885; padding: .4rem 0 }
summary b { display: inline-block; width: 4.5rem }
td { padding: .2rem 1rem .2rem 0; vertical-align: top }
:target { background: #fd06 }
</style>
<h1>BlockDB</h1>
<p>An append-only document database that can prove its records. This page and the OpenAPI document
at <a href="/openapi.json">/openapi.json</a> are generated from the same table of routes.</p>
"#;

/// Builds the page.
pub fn render(routes: &[Route], has_console: bool) -> String {
    let mut page = HTML_HEAD.to_owned();
    if has_console {
        page.push_str(
            "<p>To look at the records, <a href=\"/console\">open the console</a>.</p>\n",
        );
    }
    page.push_str("<h2>Routes</h2>\n");
    for route in routes {
        let method = &route.method;
        let path = path_template(&route.path);
        page += &format!("<details id=\"{}\"><summary><b>{method}</b>", route.name);
        page += &format!(" {path}</summary><p>{}</p><table>", partial_escape(&*route.summary));
        for param in &route.params {
            let name = &param.name;
            let description = partial_escape(&*param.description);
            page += &format!("<tr><td><code>{name}</code><td>{description}");
        }
        for response in &route.responses {
            let status = response.status;
            let description = partial_escape(&*response.description);
            page += &format!("<tr><td>{status}<td>{description}");
        }
        page.push_str("</table></details>\n");
    }
    page.push_str("<h2>Errors</h2>\n<table>\n");
    for code in Code::ALL.iter().filter(|code| code.http_status() > 0) {
        let status = code.http_status();
        let retry_hint = if code.retryable() { "try again" } else { "" };
        let title = problem_title(*code);
        page += &format!("<tr id=\"{code}\"><td>{status}<td><code>{code}</code>");
        page += &format!("<td>{title}<td>{retry_hint}\n");
    }
    page.push_str("</table>\n</html>\n");
    page
}
