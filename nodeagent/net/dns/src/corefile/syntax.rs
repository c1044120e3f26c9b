//! Splits a Corefile into directives. No I/O.
//!
//! It reads on after a mistake, because the domains of an entry matter even if the entry cannot be served.

/// Of blocks within blocks.
const DEPTH_MAX: usize = 8;

/// The words of a line, and the block that follows them.
#[derive(Debug, Default)]
pub(super) struct Directive {
    pub(super) line: usize,
    pub(super) words: Vec<String>,
    pub(super) block: Option<Vec<Directive>>,
}

impl Directive {
    pub(super) fn words(&self) -> Vec<&str> {
        self.words.iter().map(String::as_str).collect()
    }

    pub(super) fn children(&self) -> &[Directive] {
        self.block.as_deref().unwrap_or_default()
    }
}

enum Token {
    Word(String),
    Open,
    Close,
    EndOfLine,
}

/// The tokens with their lines, and the first mistake.
fn tokens(text: &str) -> (Vec<(usize, Token)>, Option<String>) {
    let (mut characters, mut all, mut line) = (text.trim_start_matches('\u{feff}').chars().peekable(), Vec::new(), 1);
    while let Some(first) = characters.next() {
        match first {
            '\n' => {
                all.push((line, Token::EndOfLine));
                line += 1;
            }
            '#' => while characters.next_if(|it| *it != '\n').is_some() {},
            '"' => {
                let mut word = String::new();
                while let Some(next) = characters.next_if(|it| *it != '"') {
                    word.push(characters.next_if(|it| next == '\\' && *it == '"').unwrap_or(next));
                }
                if characters.next().is_none() {
                    // What follows the quote may name further domains.
                    all.extend(tokens(&word.replace('"', " ")).0);
                    return (all, Some(format!("line {line}: a \" is missing")));
                }
                let lines = word.matches('\n').count();
                all.push((line, Token::Word(word)));
                line += lines;
            }
            _ if first.is_whitespace() => {}
            _ => {
                let rest = std::iter::from_fn(|| characters.next_if(|it| !it.is_whitespace() && *it != '#'));
                let word = String::from_iter([first].into_iter().chain(rest));
                let token = match word.as_str() {
                    "{" => Token::Open,
                    "}" => Token::Close,
                    _ => Token::Word(word),
                };
                all.push((line, token));
            }
        }
    }
    (all, None)
}

struct Parser {
    tokens: std::vec::IntoIter<(usize, Token)>,
    error: Option<String>,
}

impl Parser {
    fn fail(&mut self, message: String) {
        self.error.get_or_insert(message);
    }

    /// Reads directives up to the end of the block.
    fn block(&mut self, depth: usize) -> Vec<Directive> {
        let (mut all, mut is_continued) = (Vec::<Directive>::new(), false);
        while let Some((line, token)) = self.tokens.next() {
            match (token, all.last_mut().filter(|last| last.block.is_none())) {
                (Token::Word(word), Some(last)) if is_continued => last.words.push(word),
                (Token::Word(word), _) => {
                    all.push(Directive { line, words: vec![word], block: None });
                    is_continued = true;
                }
                // A list of domains goes on after a comma.
                (Token::EndOfLine, last) => {
                    is_continued =
                        depth == 0 && last.and_then(|it| it.words.last()).is_some_and(|it| it.ends_with(','));
                }
                (Token::Open, Some(last)) if depth < DEPTH_MAX => last.block = Some(self.block(depth + 1)),
                (Token::Open, _) => self.fail(format!("line {line}: unexpected {{")),
                (Token::Close, _) if depth > 0 => return all,
                (Token::Close, _) => self.fail(format!("line {line}: expected a domain or a plugin, not }}")),
            }
        }
        if depth > 0 {
            self.fail("a } is missing".to_owned());
        }
        all
    }
}

/// The outermost directives, and the first mistake.
pub(super) fn parse(text: &str) -> (Vec<Directive>, Option<String>) {
    let (tokens, error) = tokens(text);
    let mut parser = Parser { tokens: tokens.into_iter(), error };
    (parser.block(0), parser.error)
}
