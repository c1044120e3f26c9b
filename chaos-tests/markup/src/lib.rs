//! The frame of every HTML page and JUnit file that the chaos suites and the trial write. maud escapes all text.

pub mod junit;

use maud::{DOCTYPE, Html, html};

// The pages are well-formed XML too, and maud does not close a void element.
/// A line break.
pub const BREAK: Html = Html::from_already_escaped_const("<br/>");
const HEAD: Html = Html::from_already_escaped_const(concat!(
    r#"<meta charset="utf-8"/><meta name="viewport" content="width=device-width, initial-scale=1"/>"#,
    r#"<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'"/>"#,
    r#"<meta name="generator" content="fairlead "#,
    env!("CARGO_PKG_VERSION"),
    r#""/>"#,
));
const STYLE: Html = Html::from_already_escaped_const(concat!(
    include_str!("../../../tools/dashboard/assets/base.css"),
    include_str!("../../report.css")
));

/// A self-contained page. `style` is the CSS that it adds to the common rules.
pub fn document(title: &str, style: &'static str, body: &Html) -> String {
    render(html! {
        (DOCTYPE) "\n"
        html lang="en" {
            head { (HEAD) title { (title) } style { (STYLE) (Html::from_already_escaped_const(style)) } }
            body { (body) }
        }
        "\n"
    })
}

/// The text of `markup`, with U+FFFD in place of each character that XML forbids or a terminal would interpret.
pub fn render(markup: Html) -> String {
    let is_forbidden = |c: char| c.is_control() && !matches!(c, '\n' | '\t') || matches!(c, '\u{fffe}' | '\u{ffff}');
    markup.into_string().replace(is_forbidden, "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_is_markup_and_none_breaks_xml() {
        let text = "<a href=\"x\">&'\u{0}\u{1b}\u{ffff}\n";
        assert_eq!(render(html! { (text) }), "&lt;a href=&quot;x&quot;&gt;&amp;'\u{fffd}\u{fffd}\u{fffd}\n");
    }
}
