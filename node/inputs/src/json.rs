//! JSON as people edit it.

/// Blanks `//`, `#` and `/* */` comments outside strings, so that errors keep their lines and columns.
pub fn without_comments(text: &str) -> String {
    let mut json = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(start) = memchr::memchr3(b'"', b'/', b'#', rest.as_bytes()) {
        json.push_str(&rest[..start]);
        rest = &rest[start..];
        let (token, after) = rest.split_at(comment_length(rest).unwrap_or_else(|| string_length(rest)));
        if comment_length(token).is_some() {
            json.extend(token.chars().map(|c| if c == '\n' { c } else { ' ' }));
        } else {
            json.push_str(token);
        }
        rest = after;
    }
    json + rest
}

/// A text from its first character that is in no comment.
pub fn after_comments(text: &str) -> &str {
    let mut rest = text.trim_start();
    while let Some(length) = comment_length(rest) {
        rest = rest[length..].trim_start();
    }
    rest
}

fn comment_length(text: &str) -> Option<usize> {
    if text.starts_with("/*") {
        return Some(text.find("*/").map_or(text.len(), |end| end + 2));
    }
    (text.starts_with("//") || text.starts_with('#')).then(|| text.find(['\n', '\r']).unwrap_or(text.len()))
}

/// The length of the string that begins a text, with its quotes.
fn string_length(text: &str) -> usize {
    let mut is_escaped = true;
    for (at, byte) in text.bytes().enumerate() {
        if byte == b'"' && !is_escaped {
            return at + 1;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    text.len()
}
