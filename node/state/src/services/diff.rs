//! The difference of two texts, in the unified format.

use std::fmt::Write;

const CONTEXT_LINES: usize = 3;
/// Beyond so many pairs of lines, the part that differs is shown as replaced.
const PAIRS_MAX: usize = 1 << 20;

/// Returns the hunks, or nothing if the lines are the same.
pub fn unified(old: &str, new: &str) -> String {
    let lines = align(&Vec::from_iter(old.lines()), &Vec::from_iter(new.lines()));
    let is_shown = |at: usize| {
        let near = at.saturating_sub(CONTEXT_LINES)..lines.len().min(at + CONTEXT_LINES + 1);
        lines[near].iter().any(|(mark, _)| *mark != ' ')
    };
    let mut text = String::new();
    let mut before = [0, 0];
    for run in Vec::from_iter(0..lines.len()).chunk_by(|one, next| is_shown(*one) == is_shown(*next)) {
        let hunk = &lines[run[0]..run[0] + run.len()];
        let counts = ['+', '-'].map(|other| hunk.iter().filter(|(mark, _)| *mark != other).count());
        if is_shown(run[0]) {
            let [old, new] = [0, 1].map(|side| before[side] + usize::from(counts[side] > 0));
            let _ = writeln!(text, "@@ -{old},{} +{new},{} @@", counts[0], counts[1]);
            text.extend(hunk.iter().map(|(mark, line)| format!("{mark}{line}\n")));
        }
        before = [before[0] + counts[0], before[1] + counts[1]];
    }
    text
}

/// Marks each line by a longest common subsequence.
fn align<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<(char, &'a str)> {
    let head = old.iter().zip(new).take_while(|(one, other)| one == other).count();
    let tail = old[head..]
        .iter()
        .rev()
        .zip(new[head..].iter().rev())
        .take_while(|(one, other)| one == other)
        .count();
    let left = &old[head..old.len() - tail];
    let right = &new[head..new.len() - tail];
    let mut lines = Vec::from_iter(old[..head].iter().map(|line| (' ', *line)));
    let mut i = 0;
    let mut j = 0;
    if left.len() * right.len() <= PAIRS_MAX {
        let mut common = vec![vec![0_u16; right.len() + 1]; left.len() + 1];
        for i in (0..left.len()).rev() {
            for j in (0..right.len()).rev() {
                common[i][j] = if left[i] == right[j] {
                    common[i + 1][j + 1] + 1
                } else {
                    common[i + 1][j].max(common[i][j + 1])
                };
            }
        }
        while i < left.len() && j < right.len() {
            let line = if left[i] == right[j] {
                (' ', left[i])
            } else if common[i + 1][j] >= common[i][j + 1] {
                ('-', left[i])
            } else {
                ('+', right[j])
            };
            (i, j) = (i + usize::from(line.0 != '+'), j + usize::from(line.0 != '-'));
            lines.push(line);
        }
    }
    for (mark, rest) in [('-', &left[i..]), ('+', &right[j..]), (' ', &old[old.len() - tail..])] {
        lines.extend(rest.iter().map(|line| (mark, *line)));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected texts are those of GNU `diff -u`.
    #[test]
    fn hunks_have_their_context_and_line_numbers() {
        let diff = |old: &str, new: &str| {
            unified(&old.replace(' ', "\n"), &new.replace(' ', "\n")).replace('\n', "|")
        };
        assert_eq!(diff("a b", "a b"), "");
        assert_eq!(diff("", "a b"), "@@ -0,0 +1,2 @@|+a|+b|");
        assert_eq!(
            diff("a b c d e f g h i j k", "a X Y c d e f g h i k"),
            "@@ -1,5 +1,6 @@| a|-b|+X|+Y| c| d| e|@@ -7,5 +8,4 @@| g| h| i|-j| k|"
        );
    }
}
