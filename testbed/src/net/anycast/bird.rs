//! A client of BIRD's control socket.

use std::{
    io::{BufRead, BufReader, Read, Write},
    os::unix::net::UnixStream,
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result, bail};

/// BIRD answers at once unless the machine is very busy.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: u64 = 4 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    pub prefix: String,
    /// The protocol that imported the route.
    pub by: String,
    pub is_best: bool,
}

/// Sends a command, and returns the reply without its status codes.
pub fn ask(socket: &Path, command: &str) -> Result<String> {
    let at = || format!("BIRD at {}", socket.display());
    let mut stream = UnixStream::connect(socket).with_context(at)?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    stream.set_write_timeout(Some(REPLY_TIMEOUT))?;
    let mut lines = BufReader::new(stream.try_clone()?.take(ANSWER_BYTES_MAX));
    answer(&mut lines).with_context(at)?;
    writeln!(stream, "{command}").with_context(at)?;
    answer(&mut lines).with_context(|| format!("{}: {command}", at()))
}

pub fn routes(socket: &Path) -> Result<Vec<Route>> {
    Ok(parsed(&ask(socket, "show route")?))
}

/// One whole answer: the last line has a blank behind its code, `0001 Welcome` or `0000 `.
fn answer(lines: &mut impl BufRead) -> Result<String> {
    let mut text = String::new();
    loop {
        let mut line = String::new();
        if lines.read_line(&mut line).context("its answer")? == 0 {
            bail!("its answer ends too early: {text:?}");
        }
        let line = line.trim_end_matches('\n');
        let Some((code, rest)) = line.split_at_checked(4).filter(|(code, _)| code.parse::<u16>().is_ok())
        else {
            // This line continues the previous code.
            text.push_str(line.strip_prefix(' ').unwrap_or(line));
            text.push('\n');
            continue;
        };
        if matches!(code.as_bytes()[0], b'8' | b'9') {
            bail!("it says {rest:?}");
        }
        text.push_str(rest.get(1..).unwrap_or_default());
        text.push('\n');
        if !rest.starts_with('-') {
            return Ok(text);
        }
    }
}

/// The lines of `show route`: the first one of a prefix begins with it.
fn parsed(text: &str) -> Vec<Route> {
    let (mut routes, mut prefix) = (Vec::new(), "");
    for line in text.lines() {
        let Some((head, tail)) = line.split_once('[') else { continue };
        let Some((by, rest)) = tail.split_once(' ') else { continue };
        if let Some(word) = head.split_whitespace().next().filter(|word| word.contains('/')) {
            prefix = word;
        }
        if !prefix.is_empty() {
            let is_best = rest.contains("] *");
            routes.push(Route { prefix: prefix.to_owned(), by: by.to_owned(), is_best });
        }
    }
    routes
}

#[cfg(test)]
mod tests {
    use super::*;

    const BIRD_OUTPUT: &str = "1007-Table master4:\n 198.18.0.0/27        unicast [pop_lon 12:00:00.123] * (100) [AS64512i]\n \
        \tvia 10.254.1.254 on pop0\n                      unicast [pop_ams 12:00:00.124] (100) [AS64512i]\n \
        \tvia 10.254.2.254 on pop1\n 10.254.240.0/24      unreachable [own 12:00:00.001] * (200)\n0000 \n";

    #[test]
    fn routes_are_read_with_who_brought_them_and_which_is_best() {
        let text = answer(&mut BIRD_OUTPUT.as_bytes()).expect("it is whole");
        let routes = parsed(&text);
        let told: Vec<String> =
            routes.iter().map(|route| format!("{} {} {}", route.prefix, route.by, route.is_best)).collect();
        assert_eq!(
            told,
            ["198.18.0.0/27 pop_lon true", "198.18.0.0/27 pop_ams false", "10.254.240.0/24 own true"]
        );
    }

    #[test]
    fn an_answer_that_is_cut_or_a_refusal_is_an_error() {
        for said in ["1007-Table\n", "", "9001 syntax error\n", "8003 No protocols match\n"] {
            assert!(answer(&mut said.as_bytes()).is_err(), "{said:?}");
        }
        assert_eq!(answer(&mut "0001 BIRD 2.0.12 ready.\n".as_bytes()).unwrap(), "BIRD 2.0.12 ready.\n");
    }
}
