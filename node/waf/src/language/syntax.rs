//! Splits a file into directives, a directive into words, and a list of actions into actions.

/// Each directive on one line, with the number of its first line.
pub fn directives(file: &[u8]) -> Vec<(usize, String)> {
    let text = String::from_utf8_lossy(file);
    let (mut directives, mut continues) = (Vec::<(usize, String)>::new(), false);
    for (line, number) in text.trim_start_matches('\u{feff}').lines().map(str::trim_end).zip(1..) {
        if line.trim_start().starts_with('#') {
            continue;
        }
        let start = line.strip_suffix('\\');
        match directives.last_mut() {
            Some((_, directive)) if continues => directive.push_str(start.unwrap_or(line)),
            _ if line.is_empty() => {}
            _ => directives.push((number, start.unwrap_or(line).to_owned())),
        }
        continues = start.is_some();
    }
    directives
}

/// Backslashes stay in a quoted word, as in ModSecurity 3.
pub fn words(directive: &str) -> Result<Vec<&str>, String> {
    if directive.contains(char::REPLACEMENT_CHARACTER) {
        return Err("the text is not UTF-8".into());
    }
    let (mut words, mut rest) = (Vec::new(), directive.trim_start());
    while !rest.is_empty() {
        let (word, after) = match rest.strip_prefix('"') {
            Some(quoted) => until_quote(quoted, '"')?,
            None => rest.split_once(char::is_whitespace).unwrap_or((rest, "")),
        };
        words.push(word);
        rest = after.trim_start();
    }
    Ok(words)
}

/// The name and the value of each action.
pub fn actions(list: &str) -> Result<Vec<(&str, String)>, String> {
    let (mut actions, mut rest) = (Vec::new(), list.trim());
    while !rest.is_empty() {
        let (name, after) = rest.split_at(rest.find([':', ',']).unwrap_or(rest.len()));
        let after = after.strip_prefix(':').unwrap_or(after).trim_start();
        let (value, after) = match after.strip_prefix('\'') {
            Some(quoted) => until_quote(quoted, '\'')?,
            None => {
                let (value, after) = after.split_at(after.find(',').unwrap_or(after.len()));
                (value.trim_end(), after)
            }
        };
        actions.push((name.trim(), value.replace("\\'", "'")));
        rest = match after.trim_start() {
            "" => "",
            after => after.strip_prefix(',').ok_or(format!("a comma must follow `{name}`"))?.trim_start(),
        };
    }
    Ok(actions)
}

fn until_quote(text: &str, quote: char) -> Result<(&str, &str), String> {
    let mut is_escaped = false;
    for (at, character) in text.char_indices() {
        if character == quote && !is_escaped {
            return Ok((&text[..at], &text[at + 1..]));
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    Err(format!("a closing {quote} is missing"))
}
