//! The guide: what cannot be said of one address alone. Its chapters are Markdown files, so that they can be read
//! where the code is hosted, too. The description of the interface has them as its introduction, and the page at
//! `/api/v1/docs` shows them.

use pulldown_cmark::{Options, Parser, html};

const PAGE: &str = "/api/v1/docs";

macro_rules! chapters {
    ($($name:literal),+ $(,)?) => { [$(($name, include_str!(concat!("guide/", $name, ".md")))),+] };
}

/// In the order in which they are read. The name of each file is its title, as links spell it.
const CHAPTERS: [(&str, &str); 16] = chapters![
    "solve-a-system",
    "keep-a-system-solved",
    "how-good-an-answer-is",
    "methods-and-options",
    "streams",
    "websocket",
    "feeds",
    "single-entries",
    "checks-and-corrections",
    "reports-of-many-agents",
    "restarts",
    "several-servers",
    "certificates",
    "share-a-server",
    "errors-limits-access",
    "look-into-a-server",
];

/// All chapters in one text. Links from one file to another become links to the page.
pub fn in_markdown() -> String {
    let text = CHAPTERS.map(|(_, text)| text).join("\n");
    CHAPTERS.iter().fold(text, |text, (name, _)| {
        text.replace(&format!("]({name}.md)"), &format!("]({PAGE}#{name})"))
            .replace(&format!("]({name}.md#"), &format!("]({PAGE}#"))
    })
}

/// The same for the page.
pub fn in_html() -> String {
    let text = in_markdown();
    let mut page = String::with_capacity(2 * text.len());
    html::push_html(&mut page, Parser::new_ext(&text, Options::ENABLE_TABLES));
    page
}
