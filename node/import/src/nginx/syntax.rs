//! Reads nginx's directives, and replaces each `include` by those of its files.

use std::{
    collections::BTreeMap,
    fmt, fs,
    io::{self, Read},
    path::{Path, PathBuf},
    rc::Rc,
    str::Chars,
};

use anyhow::{Context, Result, bail, ensure};
use starling_base::text;
use starling_rules::language::wildcard::Wildcard;

use super::redirects::Table;

const FILE_BYTES_MAX: u64 = 64 << 20;
const DEPTH_MAX: usize = 32;
const FILES_MAX: usize = 10_000;

/// Debian's file of that name, which sites include by a path that is relative to nginx's directory.
const PROXY_PARAMS: &str = "proxy_set_header Host $http_host; proxy_set_header X-Real-IP $remote_addr;
proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for; proxy_set_header X-Forwarded-Proto $scheme;";

#[derive(Default)]
pub(super) struct Directive {
    pub name: String,
    pub arguments: Vec<String>,
    pub block: Vec<Self>,
    pub file: Rc<str>,
    pub line: usize,
    /// It is an `include` whose files were read. Their directives follow it.
    pub is_resolved: bool,
    /// It stands for many lines, which have these redirects.
    pub table: Option<Box<Table>>,
    /// The positions in `block` for each name, so that no look-up walks through a long table.
    index: BTreeMap<String, Vec<usize>>,
}

struct Reader<'a> {
    rest: Chars<'a>,
    file: Rc<str>,
    line: usize,
    files: &'a mut Files,
}

/// What the readers of all files share.
struct Files {
    /// The directories in which relative includes are looked for.
    roots: Vec<PathBuf>,
    count: usize,
    /// The present file and those that include it.
    open: Vec<PathBuf>,
}

enum Token {
    Word(String),
    End(char),
}

/// Returns a block with all directives of the file, and nginx's directory.
pub(super) fn read(file: &Path) -> Result<(Directive, PathBuf)> {
    // A site's file lies one level below nginx's directory.
    let directory = file.parent().unwrap_or(Path::new("")).to_owned();
    let is_site = ["sites-enabled", "sites-available", "conf.d"].iter().any(|name| directory.ends_with(name));
    let roots: Vec<_> = is_site.then(|| directory.join("..")).into_iter().chain([directory]).collect();
    let mut top = Directive::default();
    let mut files = Files { roots, count: 0, open: Vec::new() };
    top.fill(files.read(file, 0)?);
    Ok((top, files.roots.swap_remove(0)))
}

impl Files {
    fn read(&mut self, path: &Path, depth: usize) -> Result<Vec<Directive>> {
        let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        ensure!(
            !self.open.contains(&real),
            "{} includes itself: remove or narrow this `include`",
            path.display()
        );
        let text = read_lossy(path).with_context(|| format!("{} cannot be read", path.display()))?;
        self.open.push(real);
        let block = self.parse(&text, &path.display().to_string(), depth);
        self.open.pop();
        block
    }

    fn parse(&mut self, text: &str, file: &str, depth: usize) -> Result<Vec<Directive>> {
        self.count += 1;
        ensure!(self.count <= FILES_MAX, "the configuration has more than {FILES_MAX} files");
        let mut reader = Reader { rest: text.chars(), file: file.into(), line: 1, files: self };
        reader.block(depth, false).with_context(|| format!("{file}:{}", reader.line))
    }
}

/// Reads a file, or standard input for `-`. nginx does not decode comments, so they may have any encoding.
fn read_lossy(path: &Path) -> Result<String> {
    let source: Box<dyn Read> =
        if path == "-" { Box::new(io::stdin()) } else { Box::new(fs::File::open(path)?) };
    let mut bytes = Vec::new();
    source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() as u64 <= FILE_BYTES_MAX, "it is larger than {} MiB", FILE_BYTES_MAX >> 20);
    Ok(text::lossy(bytes))
}

impl Reader<'_> {
    fn block(&mut self, depth: usize, is_inner: bool) -> Result<Vec<Directive>> {
        ensure!(depth <= DEPTH_MAX, "blocks and includes are nested more than {DEPTH_MAX} deep");
        let mut block = Vec::new();
        let mut words = Vec::new();
        let mut line = 0;
        loop {
            let end = match self.token()? {
                Some(Token::Word(word)) => {
                    ensure!(
                        word.is_ascii() || !word.contains(char::REPLACEMENT_CHARACTER),
                        "this directive is not in UTF-8: convert the file, as by `iconv -f latin1 -t utf-8`"
                    );
                    line = if words.is_empty() { self.line } else { line };
                    words.push(word);
                    continue;
                }
                Some(Token::End('}')) if is_inner && words.is_empty() => return Ok(block),
                None if !is_inner && words.is_empty() => return Ok(block),
                Some(Token::End(end)) if end != '}' && !words.is_empty() => end,
                Some(Token::End(end)) => {
                    bail!("`{end}` is unexpected; is this a template that is not filled in?")
                }
                None => bail!("a `;` or a `}}` is missing at the end"),
            };
            let name = words.remove(0);
            let arguments = std::mem::take(&mut words);
            let mut directive =
                Directive { name, arguments, file: Rc::clone(&self.file), line, ..Directive::default() };
            match end {
                '{' if directive.name.ends_with("_by_lua_block") => self.skip_code(),
                '{' => directive.fill(self.block(depth + 1, true)?),
                _ => {}
            }
            let included =
                if directive.is("include") { self.include(directive.argument(0), depth)? } else { None };
            directive.is_resolved = included.is_some();
            block.push(directive);
            block.extend(included.into_iter().flatten());
        }
    }

    /// `None` if the file, or the directory of a pattern, does not exist.
    fn include(&mut self, name: &str, depth: usize) -> Result<Option<Vec<Directive>>> {
        if name.ends_with("mime.types") || name.contains(['?', '[']) {
            return Ok(None);
        }
        let Some(mut paths) = self.files.roots.iter().find_map(|root| matching(&root.join(name))) else {
            let is_known = name.ends_with("proxy_params");
            return is_known.then(|| self.files.parse(PROXY_PARAMS, name, depth + 1)).transpose();
        };
        paths.sort();
        let mut all = Vec::new();
        for path in paths {
            all.extend(self.files.read(&path, depth + 1)?);
        }
        Ok(Some(all))
    }

    fn next(&mut self) -> Option<char> {
        self.rest.next().inspect(|c| self.line += usize::from(*c == '\n'))
    }

    fn skip_code(&mut self) {
        let mut open = 1;
        while open > 0
            && let Some(c) = self.next()
        {
            open += i32::from(c == '{') - i32::from(c == '}');
        }
    }

    fn token(&mut self) -> Result<Option<Token>> {
        let mut word = String::new();
        loop {
            let is_in_variable = word.ends_with('$');
            let ends_word = |c: char| c.is_whitespace() || c == ';' || (c == '{' && !is_in_variable);
            if !word.is_empty() && self.rest.clone().next().is_none_or(ends_word) {
                return Ok(Some(Token::Word(word)));
            }
            match self.next() {
                None => return Ok(None),
                Some('\\') => self.escape(&mut word),
                Some(c) if !word.is_empty() => {
                    word.push(c);
                    self.take_plain(&mut word);
                }
                Some('#') => while self.next().is_some_and(|c| c != '\n') {},
                Some(end @ (';' | '{' | '}')) => return Ok(Some(Token::End(end))),
                Some(quote @ ('"' | '\'')) => loop {
                    match self.next().context("a quote is not closed")? {
                        c if c == quote => return Ok(Some(Token::Word(word))),
                        '\\' => self.escape(&mut word),
                        c => word.push(c),
                    }
                },
                Some(c) => word.extend((!c.is_whitespace()).then_some(c)),
            }
        }
    }

    /// Takes at once the characters that mean nothing within a word, since a file may have megabytes of them.
    fn take_plain(&mut self, word: &mut String) {
        let rest = self.rest.as_str();
        let is_special = |byte: &u8| matches!(*byte, 0..=b' ' | b';' | b'{' | b'\\' | 0x80..);
        let (plain, rest) = rest.split_at(rest.as_bytes().iter().position(is_special).unwrap_or(rest.len()));
        word.push_str(plain);
        self.rest = rest.chars();
    }

    fn escape(&mut self, word: &mut String) {
        match self.next() {
            Some(c @ ('"' | '\'' | '\\')) => word.push(c),
            Some('n') => word.push('\n'),
            Some('r') => word.push('\r'),
            Some('t') => word.push('\t'),
            other => word.extend(['\\'].into_iter().chain(other)),
        }
    }
}

/// What a path names, in which any part may have a `*`.
fn matching(path: &Path) -> Option<Vec<PathBuf>> {
    if !path.as_os_str().as_encoded_bytes().contains(&b'*') {
        return path.exists().then(|| vec![path.to_owned()]);
    }
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let pattern = Wildcard::new(path.file_name()?.as_encoded_bytes(), true);
    let is_named = |name: &[u8]| pattern.matches(name) && !name.starts_with(b".");
    let mut found = Vec::new();
    for directory in matching(parent)?.iter().filter(|directory| directory.is_dir()) {
        let entries = fs::read_dir(directory).ok()?.flatten();
        found.extend(
            entries.filter(|entry| is_named(entry.file_name().as_encoded_bytes())).map(|entry| entry.path()),
        );
    }
    Some(found)
}

impl Directive {
    pub fn is(&self, name: &str) -> bool {
        self.name == name
    }

    /// Empty if there is none.
    pub fn argument(&self, index: usize) -> &str {
        self.arguments.get(index).map_or("", String::as_str)
    }

    /// The value of an argument `NAME=VALUE`.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.arguments.iter().find_map(|argument| argument.strip_prefix(name)?.strip_prefix('='))
    }

    pub fn has(&self, word: &str) -> bool {
        self.arguments.iter().any(|argument| argument == word)
    }

    /// The directives of this name in its block.
    pub fn all<'a>(&'a self, name: &str) -> impl DoubleEndedIterator<Item = &'a Self> + use<'a> {
        self.index.get(name).into_iter().flatten().map(|at| &self.block[*at])
    }

    pub fn one(&self, name: &str) -> Option<&Self> {
        self.all(name).next_back()
    }

    /// The names in its block, each once.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.index.keys().map(String::as_str)
    }

    /// It and all within it.
    pub fn descendants(&self) -> Vec<&Self> {
        [self].into_iter().chain(self.block.iter().flat_map(Self::descendants)).collect()
    }

    pub fn place(&self) -> String {
        format!("{}:{}", self.file.replace(char::is_control, " "), self.line)
    }

    /// A directive at the same place that stands for so many lines.
    pub fn with_table(&self, name: &str, lines: usize, table: Table) -> Self {
        Self {
            name: name.to_owned(),
            arguments: vec![format!("of {lines} lines")],
            file: Rc::clone(&self.file),
            line: self.line,
            table: Some(Box::new(table)),
            ..Self::default()
        }
    }

    pub fn fill(&mut self, block: Vec<Self>) {
        self.index.clear();
        for (at, directive) in block.iter().enumerate() {
            self.index.entry(directive.name.clone()).or_default().push(at);
        }
        self.block = block;
    }
}

/// One short line.
impl fmt::Display for Directive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = [&self.name].into_iter().chain(&self.arguments).take(80);
        let text = words.map(|word| &word[..word.floor_char_boundary(90)]).collect::<Vec<_>>().join(" ");
        let end = text.floor_char_boundary(80);
        write!(
            f,
            "{}{}",
            text[..end].replace(char::is_control, " "),
            if end < text.len() { "..." } else { "" }
        )
    }
}
