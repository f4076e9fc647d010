//! The two detectors of libinjection.

use std::borrow::Cow;

/// These end a word in its tokenizer of SQL.
const DELIMITERS: &[u8] = b" []{}<>:\\?=@!#~+-*/&|^%(),';\t\n\x0b\x0c\r\"\xa0\0";
const MARKS_MAX: usize = 16;

pub fn is_sql(value: &[u8]) -> bool {
    // One word or one number is no injection, and most values are one.
    !value.iter().all(u8::is_ascii_alphabetic)
        && !value.iter().all(u8::is_ascii_digit)
        && libinjectionrs::detect_sqli(&with_few_marks(value)).is_injection()
}

pub fn is_script(value: &[u8]) -> bool {
    // It takes a tag or an attribute.
    memchr::memchr2(b'<', b'=', value).is_some() && libinjectionrs::detect_xss(value).is_injection()
}

/// The tokenizer reads a word again for each dot or backtick in it, which takes quadratic time. So the later ones of a word
/// become underscores.
fn with_few_marks(value: &[u8]) -> Cow<'_, [u8]> {
    let (mut result, mut marks, mut previous) = (Cow::Borrowed(value), 0, 0);
    for at in memchr::memchr2_iter(b'.', b'`', value) {
        let is_new_word = value[previous..at].iter().any(|byte| DELIMITERS.contains(byte));
        (marks, previous) = (if is_new_word { 1 } else { marks + 1 }, at);
        if marks > MARKS_MAX {
            result.to_mut()[at] = b'_';
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_keeps_few_marks_and_hides_no_injection_behind_it() {
        let word = "a.b`".repeat(1_000);
        let kept = "a.b`".repeat(MARKS_MAX / 2) + &"a_b_".repeat(1_000 - MARKS_MAX / 2);
        assert_eq!(with_few_marks(format!("{word} {word}").as_bytes()), format!("{kept} {kept}").as_bytes());
        assert!(!is_sql(word.as_bytes()) && is_sql(format!("{word}' or '1'='1").as_bytes()));
    }
}
