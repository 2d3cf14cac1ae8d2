//! A JSON text that comes in several messages. Clients that send a message per line, such as `websocat`,
//! cut a text that was written over several lines.

/// The beginning of a JSON text whose end has not come.
#[derive(Debug, Clone, Default)]
pub struct PartialJson {
    text: String,
    depth: u64,
    in_string: bool,
    escaped: bool,
}

impl PartialJson {
    /// Whether nothing has begun.
    pub fn is_empty(&self) -> bool {
        self.text.is_empty()
    }

    /// Bytes that have come.
    pub fn len(&self) -> usize {
        self.text.len()
    }

    /// Adds a message, and tells whether an object, array or string is still open. Linear in the message.
    pub fn push(&mut self, message: &str) -> bool {
        for byte in message.bytes() {
            match byte {
                _ if std::mem::take(&mut self.escaped) => {}
                b'\\' if self.in_string => self.escaped = true,
                b'"' => self.in_string = !self.in_string,
                _ if self.in_string => {}
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
        }
        self.text.push_str(message);
        // The messages were lines, perhaps.
        self.text.push('\n');
        self.depth > 0 || self.in_string
    }

    /// What has come so far; nothing is kept.
    pub fn take(&mut self) -> String {
        std::mem::take(self).text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_incomplete_until_last_bracket() {
        let mut text = PartialJson::default();
        assert!(text.push("{"));
        assert!(text.push(r#""type": "sub}]\"scribe", "#));
        assert!(text.push(r#""a": [1, {"b": 2}], "open"#));
        assert!(text.push(r#"": "x\\""#));
        assert!(!text.push("}"));
        let whole = text.take();
        assert!(whole.starts_with("{\n") && whole.ends_with("}\n"), "{whole}");
        assert!(text.is_empty() && !text.push("7"));
    }
}
