//! Reassembles a JSON document that is split over several WebSocket messages. Clients such as
//! `websocat` send one message per line, which splits multi-line JSON.

/// An incomplete JSON document, with the scanner state needed to detect its end.
#[derive(Debug, Clone, Default)]
pub struct PartialJson {
    text: String,
    depth: u64,
    in_string: bool,
    escaped: bool,
}

impl PartialJson {
    /// Returns `true` if no part of an incomplete JSON document is buffered.
    pub fn is_empty(&self) -> bool {
        self.text.is_empty()
    }

    /// Returns the number of bytes buffered so far for a JSON document that spans several WebSocket
    /// messages.
    pub fn len(&self) -> usize {
        self.text.len()
    }

    /// Appends a message, and returns `true` if an object, array or string is still open. Linear in
    /// the length of `message`.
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
        // Restore the newline that a line-based client removed.
        self.text.push('\n');
        self.depth > 0 || self.in_string
    }

    /// Returns the JSON text reassembled from WebSocket messages, and resets the buffer.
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
        assert!(text.is_empty());
        assert!(!text.push("7"));
    }
}
