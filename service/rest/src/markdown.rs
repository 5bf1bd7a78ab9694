//! Renders the Markdown pages in `docs` as HTML documents for browsers.

use pulldown_cmark::html::push_html;
use pulldown_cmark::{Event, Parser, Tag, TagEnd};

/// The style sheet. It suits small screens and dark mode, and loads nothing external.
const STYLE: &str = "\
:root{color-scheme:light dark;--text:#1c2128;--soft:#59636e;--ground:#fff;--box:#f3f5f7;--line:#d8dee4;--link:#0b61c4}\
@media(prefers-color-scheme:dark){:root{--text:#e4e8ec;--soft:#9aa4af;--ground:#14181d;--box:#1f252c;--line:#343c45;--link:#6cb0ff}}\
body{max-width:46rem;margin:3rem auto;padding:0 1.25rem;font:1rem/1.6 system-ui,sans-serif;color:var(--text);background:var(--ground)}\
h1{margin:0;font-size:1.9rem;line-height:1.25}\
h1+p{margin:.4rem 0 1.6rem;padding-bottom:1rem;color:var(--soft);border-bottom:1px solid var(--line)}\
h2{margin:2rem 0 .5rem;font-size:1.15rem}\
p,ul,pre{margin:.5rem 0}ul{padding-left:1.3rem}li{margin:.3rem 0}\
code{padding:.1em .35em;border-radius:4px;background:var(--box);font:.88em/1.5 ui-monospace,monospace;overflow-wrap:anywhere}\
pre{padding:.9rem 1.1rem;border:1px solid var(--line);border-radius:6px;background:var(--box);overflow-x:auto}\
pre code{padding:0;background:none;overflow-wrap:normal}\
a{color:var(--link);text-underline-offset:.15em}";

/// Renders a page as a complete HTML document. Links to other pages lose their `.md`.
pub(super) fn document(title: &str, markdown: &str) -> String {
    let mut html = String::from("<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n");
    html.push_str("<meta name=\"viewport\" content=\"width=device-width,initial-scale=1\">\n<title>");
    push_html(&mut html, std::iter::once(Event::Text(title.into())));
    html.push_str("</title>\n<style>");
    html.push_str(STYLE);
    html.push_str("</style>\n</head>\n<body>\n");
    push_html(&mut html, Parser::new(markdown).map(rewrite));
    html.push_str("</body>\n</html>\n");
    html
}

/// Turns raw HTML into text, and links to files into links to routes.
#[expect(clippy::wildcard_enum_match_arm, reason = "all other Markdown is rendered as it is")]
fn rewrite(event: Event<'_>) -> Event<'_> {
    match event {
        Event::Html(text) | Event::InlineHtml(text) => Event::Text(text),
        Event::Start(Tag::HtmlBlock) => Event::Start(Tag::Paragraph),
        Event::End(TagEnd::HtmlBlock) => Event::End(TagEnd::Paragraph),
        Event::Start(Tag::Link { link_type, dest_url, title, id }) => {
            let dest_url = dest_url.strip_suffix(".md").unwrap_or(&dest_url).to_owned().into();
            Event::Start(Tag::Link { link_type, dest_url, title, id })
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::document;

    fn body(markdown: &str) -> String {
        let html = document("t", markdown);
        let (_, body) = html.split_once("<body>\n").unwrap();
        body.strip_suffix("</body>\n</html>\n").unwrap().to_owned()
    }

    #[test]
    fn blocks_are_rendered() {
        let markdown = "# a\n\none\ntwo\n\n## b\n- x\n  y\n- z\n\n```json\n- {\n\n}\n```\nafter\n";
        let html = "<h1>a</h1>\n<p>one\ntwo</p>\n<h2>b</h2>\n<ul>\n<li>x\ny</li>\n<li>z</li>\n</ul>\n\
            <pre><code class=\"language-json\">- {\n\n}\n</code></pre>\n<p>after</p>\n";
        assert_eq!(body(markdown), html);
    }

    #[test]
    fn code_bold_text_and_links_are_written_within_a_line() {
        let markdown = "`a<b` **no `x`** [lock-held](lock-held.md) [web](https://example.org/a?b&c)";
        let html = "<p><code>a&lt;b</code> <strong>no <code>x</code></strong> <a href=\"lock-held\">lock-held</a> \
            <a href=\"https://example.org/a?b&amp;c\">web</a></p>\n";
        assert_eq!(body(markdown), html);
    }

    #[test]
    fn raw_html_is_text_and_all_text_is_escaped() {
        for sample in [
            "<script>",
            "a <img src=x onerror=y>",
            "<!-- c -->",
            "a ` b",
            "2 * 3 ** 4",
            "[x] y",
            "[x](y",
            "`**",
            "####### h",
            "#h",
            "é`ü",
        ] {
            let escaped = sample.replace('<', "&lt;").replace('>', "&gt;");
            assert_eq!(body(sample), format!("<p>{escaped}</p>\n"), "{sample}");
        }
        assert_eq!(body("```\n<b>&\n"), "<pre><code>&lt;b&gt;&amp;\n</code></pre>\n");
        let hostile = body("[\"><script>](\"><script>)");
        assert!(!hostile.contains("<script"), "{hostile}");
        assert!(document("</title><script>", "").contains("<title>&lt;/title&gt;&lt;script&gt;</title>"));
    }
}
