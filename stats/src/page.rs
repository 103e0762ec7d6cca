//! A report as one HTML page: everything is in the file, nothing is loaded, and it follows the reader's choice of light or dark.

use maud::{DOCTYPE, Html, html};

use crate::chart::Chart;
use crate::svg;

/// The page.
#[derive(Debug, Clone, PartialEq)]
pub struct Page {
    /// Heading and title.
    pub title: String,
    /// From top to bottom.
    pub blocks: Vec<Block>,
}

/// A part of a page. All text is escaped.
#[derive(Debug, Clone, PartialEq)]
pub enum Block {
    /// Begins a section.
    Heading(String),
    /// A paragraph.
    Text(String),
    /// Preformatted text.
    Code(String),
    /// A bulleted list.
    List(Vec<String>),
    /// A table.
    Table(Table),
    /// A picture.
    Chart(Chart),
    /// A collapsed section: its summary and its content.
    Details(String, Vec<Self>),
    /// A labelled box whose parts stand side by side.
    Frame(String, Vec<Self>),
}

/// A table. Numeric columns are right-aligned.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Table {
    /// Names of the columns.
    pub head: Vec<String>,
    /// The rows, with one cell per column.
    pub rows: Vec<Vec<String>>,
}

const STYLE: &str = "body{font:15px/1.5 system-ui,sans-serif;max-width:60rem;margin:2rem auto;padding:0 1rem;\
    color:#1c1c1a;background:#fcfcfb;overflow-wrap:anywhere}th{overflow-wrap:normal}h1{font-size:1.5rem}h2{font-size:1.15rem;margin-top:2.5rem}\
    table{border-collapse:collapse;margin:1rem 0;font-size:14px}td,th{padding:.25rem .7rem;border-bottom:1px solid #e1e0d9;\
    text-align:left;vertical-align:top}.n{text-align:right;font-variant-numeric:tabular-nums;white-space:nowrap}\
    .wide{overflow-x:auto}svg{max-width:100%;height:auto;display:block;margin:1rem 0}summary{cursor:pointer}\
    .frame{display:flex;flex-wrap:wrap;align-content:start;gap:.3rem;margin:.1rem 0;padding:.2rem .4rem .4rem;border:1px solid #8886;\
border-radius:4px;background:#8881}.frame>small{width:100%}.frame:not(:has(.frame)){width:5.2rem;min-height:2.8rem}\
.frame>p{margin:0;padding:0 .3rem;border-radius:3px;background:#2a6fc0;color:#fff;font-size:13px}\
@media(prefers-color-scheme:dark){body{color:#e4e3dc;background:#1a1a19}td,th{border-color:#33332f}}";

impl Page {
    /// Renders the page.
    #[must_use]
    pub fn html(&self) -> String {
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width";
                    meta name="color-scheme" content="light dark";
                    title { (self.title) }
                    style { (Html::from_already_escaped_const(STYLE)) (Html::from_already_escaped(svg::style())) }
                }
                body {
                    h1 { (self.title) }
                    @for block in &self.blocks { (render(block)) }
                }
            }
        };
        page.into_string() + "\n"
    }
}

fn render(block: &Block) -> Html {
    html! {
        @match block {
            Block::Heading(text) => h2 { (text) },
            Block::Text(text) => p { (text) },
            Block::Code(text) => pre.wide { (text) },
            Block::List(items) => ul { @for item in items { li { (item) } } },
            Block::Table(table) => (rows(table)),
            Block::Chart(chart) => (svg::inline(chart)),
            Block::Frame(label, blocks) => div.frame {
                small { (label) }
                @for block in blocks { (render(block)) }
            },
            Block::Details(summary, blocks) => details {
                summary { (summary) }
                @for block in blocks { (render(block)) }
            },
        }
    }
}

fn rows(table: &Table) -> Html {
    let number = |text: &str| {
        let digits = text.trim_start_matches(['+', '-', '−', '×']);
        text.is_empty() || text == "-" || digits.starts_with(|c: char| c.is_ascii_digit())
    };
    let numbers: Vec<bool> = (0..table.head.len())
        .map(|column| table.rows.iter().all(|row| row.get(column).is_none_or(|cell| number(cell))))
        .collect();
    let class = |column: usize| numbers.get(column).copied().unwrap_or(false).then_some("n");
    html! {
        div.wide { table {
            tr { @for (at, name) in table.head.iter().enumerate() { th class=[class(at)] { (name) } } }
            @for row in &table.rows {
                tr { @for (at, cell) in row.iter().enumerate() { td class=[class(at)] { (cell) } } }
            }
        } }
    }
}

#[cfg(test)]
mod tests {
    use super::{Block, Page, Table};

    #[test]
    fn text_is_escaped_and_numbers_stand_to_the_right() {
        let cells = |cells: [&str; 2]| cells.map(str::to_owned).to_vec();
        let table =
            Table { head: cells(["who", "+-"]), rows: vec![cells(["a<b", "-1.5"]), cells(["c", "-"])] };
        let page = Page { title: "x & y".to_owned(), blocks: vec![Block::Table(table)] }.html();
        assert!(page.contains("<td>a&lt;b</td><td class=\"n\">-1.5</td>"), "{page}");
        assert!(page.contains("<title>x &amp; y</title>"));
        assert!(!page.contains("http:") && !page.contains("src="), "works offline");
    }
}
