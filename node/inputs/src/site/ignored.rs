//! The file `.assetsignore`, which has the syntax of `.gitignore`.

use glob::{MatchOptions, Pattern};

use super::syntax::lines;

const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: false,
    require_literal_separator: true,
    require_literal_leading_dot: false,
};

/// The patterns of a file `.assetsignore`.
pub struct IgnoredFiles(Vec<Line>);

struct Line {
    pattern: Pattern,
    is_exception: bool,
    is_for_dirs: bool,
}

impl IgnoredFiles {
    pub const FILE: &str = ".assetsignore";

    pub fn parse(text: &str) -> Result<Self, String> {
        let parse = |(number, line): (usize, &str)| {
            let path = line.strip_prefix('!').unwrap_or(line).trim_end_matches('/');
            let mut glob = String::from(if path.contains('/') { "" } else { "**/" });
            let mut chars = path.trim_start_matches("./").trim_start_matches('/').chars();
            while let Some(next) = chars.next() {
                match next {
                    '\\' => glob += &Pattern::escape(&String::from_iter(chars.next())),
                    '^' if glob.ends_with('[') => glob.push('!'),
                    _ => glob.push(next),
                }
            }
            let pattern = Pattern::new(&glob)
                .map_err(|error| format!("{}, line {number}: {}", Self::FILE, error.msg))?;
            Ok(Line { pattern, is_exception: line.starts_with('!'), is_for_dirs: line.ends_with('/') })
        };
        lines(text).map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// Whether this path, or a directory above it, is ignored.
    pub fn contains(&self, path: &str, is_dir: bool) -> bool {
        let path = path.trim_start_matches('/');
        let parents = path.match_indices('/').map(|(slash, _)| (&path[..slash], true));
        parents.chain([(path, is_dir)]).any(|(path, is_dir)| {
            let matches =
                |line: &&Line| (is_dir || !line.is_for_dirs) && line.pattern.matches_with(path, OPTIONS);
            self.0.iter().rfind(matches).is_some_and(|line| !line.is_exception)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_git() {
        let text = "# a\r\n*.map\r\n!keep.map\n/top\nbuild/\n!build/a\ndocs/**/draft?.md\n\\[id\\].js\n";
        let ignored = IgnoredFiles::parse(text).unwrap();
        for path in
            ["a.map", "b/A.MAP", "top", "top/a", "b/build/a", "build/a", "docs/draft1.md", "b/[id].js"]
        {
            assert!(ignored.contains(path, false), "{path}");
        }
        for path in ["# a", "b/keep.map", "b/top", "build", "b/docs/draft1.md", "i.js"] {
            assert!(!ignored.contains(path, false), "{path}");
        }
    }
}
