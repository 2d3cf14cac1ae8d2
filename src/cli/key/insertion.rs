//! Inserts an entry into the list `keys` of an access file, and leaves all other text as it is.

use std::ops::Range;

use serde_saphyr::granit_parser::{Event, Parser, ScanError, StructureStyle};

/// A scalar, mapping or list of a YAML document.
struct Node {
    /// The number of mappings and lists around it.
    depth: usize,
    /// The style of a mapping or list.
    style: Option<StructureStyle>,
    /// The bytes from its start to the end of its last scalar or bracket.
    range: Range<usize>,
}

/// Returns `text` with `entry`, a mapping in braces, at the end of `keys`.
///
/// # Errors
/// Fails if `text` is not valid YAML.
pub(super) fn insert_entry(text: &str, entry: &str) -> Result<String, ScanError> {
    let nodes = parse(text)?;
    let Some(root) = nodes.first().filter(|root| root.style.is_some()) else {
        return Ok(insert_lines(text, text.len(), &format!("keys:\n  - {entry}")));
    };
    let is_flow = root.style == Some(StructureStyle::Flow);
    let indent = indentation(text, root.range.start);
    let fields = Vec::from_iter(nodes.iter().filter(|node| node.depth == 1));
    let is_keys = |name: &Node| text[name.range.clone()].trim_matches(['"', '\'', ' ']) == "keys";

    let Some([name, list]) = fields.as_chunks().0.iter().find(|[name, _]| is_keys(name)) else {
        return Ok(if is_flow {
            insert(text, root.range.start + 1, &format!("keys: [{entry}], "))
        } else {
            insert_lines(text, root.range.end, &format!("{indent}keys:\n{indent}  - {entry}"))
        });
    };

    Ok(match list.style {
        Some(StructureStyle::Block) => {
            let mut lines = text[name.range.end..].lines().skip(1);
            let item = lines.find(|line| line.trim_start().starts_with('-')).unwrap_or_default();
            insert_lines(text, list.range.end, &format!("{}- {entry}", indentation(item, 0)))
        }
        // The list is in brackets.
        Some(_) => {
            let is_item = |node: &&Node| node.depth == 2 && list.range.contains(&node.range.start);
            match nodes.iter().rfind(is_item) {
                Some(last) => insert(text, last.range.end, &format!(", {entry}")),
                None => insert(text, list.range.start + 1, entry),
            }
        }
        // The list is null, which may be spelled out as `~` or `null`.
        None => {
            let text = [&text[..list.range.start], &text[list.range.end..]].concat();
            let colon = name.range.end + text[name.range.end..].find(':').unwrap_or_default();
            if is_flow {
                insert(&text, colon + 1, &format!(" [{entry}]"))
            } else {
                insert_lines(&text, colon, &format!("{indent}  - {entry}"))
            }
        }
    })
}

/// Returns the nodes in the order of their starts.
fn parse(text: &str) -> Result<Vec<Node>, ScanError> {
    let mut nodes: Vec<Node> = vec![];
    // The indices of the mappings and lists that have not ended.
    let mut open: Vec<usize> = vec![];
    for event in Parser::new_from_str(text) {
        let (event, span) = event?;
        let Range { start, end } = span.byte_range().expect("the parser reads from a string");
        let depth = open.len();
        let content_end = match event {
            Event::SequenceStart { style, .. } | Event::MappingStart { style, .. } => {
                open.push(nodes.len());
                nodes.push(Node { depth, style: Some(style), range: start..start });
                None
            }
            Event::Scalar { .. } | Event::Alias { .. } => {
                let length = text[start..end].trim_end().len();
                nodes.push(Node { depth, style: None, range: start..start + length });
                (length > 0).then_some(start + length)
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let has_bracket = nodes[open[depth - 1]].style == Some(StructureStyle::Flow);
                has_bracket.then_some(start + 1)
            }
            _ => None,
        };

        if let Some(end) = content_end {
            for &index in &open {
                nodes[index].range.end = end;
            }
        }
        if matches!(event, Event::SequenceEnd { .. } | Event::MappingEnd { .. }) {
            open.pop();
        }
    }
    Ok(nodes)
}

/// Returns the spaces at the start of the line that contains `position`.
fn indentation(text: &str, position: usize) -> &str {
    let line = &text[text[..position].rfind('\n').map_or(0, |end| end + 1)..];
    &line[..line.len() - line.trim_start_matches(' ').len()]
}

fn insert(text: &str, position: usize, addition: &str) -> String {
    [&text[..position], addition, &text[position..]].concat()
}

/// Inserts `lines` below the line that contains `position`, with the line ends of `text`.
fn insert_lines(text: &str, position: usize, lines: &str) -> String {
    let next_line = text[position..].find('\n').map_or(text.len(), |end| position + end + 1);
    let is_unterminated = next_line > 0 && !text[..next_line].ends_with('\n');
    let lines = format!("{}{lines}\n", if is_unterminated { "\n" } else { "" });
    let line_end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    insert(text, next_line, &lines.replace('\n', line_end))
}
