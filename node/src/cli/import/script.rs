//! The directives of nginx's rewrite module, which run in the order in which they are written.

use super::{
    Importer, Place, Rule, Rules,
    report::Outcome,
    string,
    syntax::Directive,
    values::{PATH, Part, Value},
};

/// The directives that an `if` may hold without changing how the request is served.
const OF_SCRIPT: [&str; 4] = ["set", "return", "rewrite", "break"];

#[derive(Default)]
pub(super) struct Script<'a> {
    /// The cases in which the location serves in another way, each perhaps with a rewritten target.
    pub variants: Vec<(Place<'a>, Option<String>)>,
    /// No request reaches the end of the block.
    pub has_ended: bool,
    pub has_returned: bool,
}

impl<'a> Importer<'a> {
    /// Translates the script of a server or location. `unless` says that no other location is chosen.
    pub(super) fn script(&self, place: &mut Place<'a>, unless: &[String], rules: &mut Rules) -> Script<'a> {
        let mut script = Script::default();
        for directive in &place.opener.block {
            if script.has_ended && (directive.is("if") || OF_SCRIPT.contains(&&*directive.name)) {
                self.report.note(directive, Outcome::Unnecessary, "no request gets this far");
            } else if directive.is("if") {
                self.branch(directive, place, unless, rules, &mut script);
            } else {
                let target = place.clone();
                let has_returned = self.step(directive, (&target, &[]), place, unless, rules, &mut script);
                (script.has_ended, script.has_returned) =
                    (script.has_ended || has_returned, script.has_returned || has_returned);
            }
        }
        script
    }

    fn branch(
        &self,
        directive: &'a Directive,
        place: &mut Place<'a>,
        unless: &[String],
        rules: &mut Rules,
        script: &mut Script<'a>,
    ) {
        let mut scope = place.scope.clone();
        let Some(condition) = self.report.attempt(directive, self.condition(directive, &mut scope)) else {
            // A later line may depend on what it sets.
            for set in directive.block.iter().filter(|one| one.is("set")) {
                let why = format!("the `if` that sets `{}` is not translated", set.argument(0));
                place.scope.0.insert(set.argument(0).trim_start_matches('$').to_owned(), Err(why));
            }
            return;
        };
        let (mut inner, condition) =
            (Place { scope, ..place.inside(directive, [condition.clone()]) }, [condition]);
        let mut has_returned = false;
        for line in &directive.block {
            has_returned |= self.step(line, (&inner, &condition), place, unless, rules, script);
            if line.is("set") {
                let value = self.value(line.argument(1), &inner.scope);
                inner.scope.0.insert(line.argument(0).trim_start_matches('$').to_owned(), value);
            }
        }
        if !has_returned
            && place.opener.is("location")
            && directive.block.iter().any(|line| !OF_SCRIPT.contains(&&*line.name))
        {
            script.variants.push((inner, None));
        }
    }

    /// Translates one directive of `place`, which is `block` or an `if` with this condition in it. Returns whether it answers
    /// all requests there.
    fn step(
        &self,
        directive: &'a Directive,
        (place, condition): (&Place<'a>, &[String]),
        block: &mut Place<'a>,
        unless: &[String],
        rules: &mut Rules,
        script: &mut Script<'a>,
    ) -> bool {
        match &*directive.name {
            "set" => {
                let name = directive.argument(0).trim_start_matches('$');
                let is_of_request = matches!(name, "args" | "limit_rate");
                let earlier =
                    block.scope.0.get(name).cloned().unwrap_or(Ok(Value::of(Part::Text(String::new()))));
                let value = match self.value(directive.argument(1), &place.scope) {
                    _ if is_of_request => Err("it changes the request".to_owned()),
                    Ok(value) if !condition.is_empty() => {
                        earlier.map(|earlier| value.or_else(condition, earlier))
                    }
                    value => value,
                };
                self.report.attempt(directive, value.clone());
                block.scope.0.insert(name.to_owned(), value);
            }
            "return" => {
                let rule = self.report.attempt(directive, self.answer(directive, place));
                return rule.map(|rule| rules.late.push(rule)).is_some();
            }
            "rewrite" => {
                let is_in_server = block.opener.is("server");
                self.report
                    .attempt(directive, self.rewrite(directive, place, is_in_server, unless, rules, script));
            }
            _ => {}
        }
        false
    }

    fn answer(&self, directive: &Directive, place: &Place<'a>) -> Result<Rule, String> {
        let (status, text) = directive
            .argument(0)
            .parse()
            .map_or((302, directive.argument(0)), |status: u16| (status, directive.argument(1)));
        if matches!(status, 301..=303 | 307 | 308) {
            return self.redirect(place, status, text);
        }
        if status == 444 {
            self.report.note(
                directive,
                Outcome::Translated,
                "the client gets the status 444, and keeps its connection",
            );
        }
        let mut rule = place.rule([("respond", status.to_string())]);
        let mut edits = Vec::new();
        if !text.is_empty() {
            let body = self.value(text, &place.scope)?.text();
            if body.is_none() {
                self.report.note(
                    directive,
                    Outcome::Translated,
                    "the variables in the body stay as they are written",
                );
            }
            rule.keys.push(("body", string(&body.unwrap_or_else(|| text.to_owned()))));
            let media_type =
                place.setting("default_type").inspect(|directive| self.report.translated(directive));
            let media_type = string(media_type.map_or("text/plain", |directive| directive.argument(0)));
            edits.push(format!("{{ set = \"content-type\", value = {media_type} }}"));
        }
        Ok(self.last(rule, place, edits))
    }

    pub(super) fn redirect(&self, place: &Place<'a>, status: u16, target: &str) -> Result<Rule, String> {
        let target = string(&self.value(target, &place.scope)?.expression(true));
        Ok(self.last(
            place.rule([("redirect", target), ("redirect_status", status.to_string())]),
            place,
            Vec::new(),
        ))
    }

    fn rewrite(
        &self,
        directive: &Directive,
        place: &Place<'a>,
        is_in_server: bool,
        unless: &[String],
        rules: &mut Rules,
        script: &mut Script<'a>,
    ) -> Result<(), String> {
        let (mut scope, replacement, flag) =
            (place.scope.clone(), directive.argument(1), directive.argument(2));
        let condition =
            scope.matches(&Value::of(Part::Decoded(PATH.to_owned())), directive.argument(0), false)?;
        let place = Place { scope, ..place.and([condition]) };
        let is_redirect = matches!(flag, "redirect" | "permanent")
            || ["http://", "https://", "$scheme"].iter().any(|start| replacement.starts_with(start));
        // The request's query follows, unless the replacement ends with a question mark.
        let mut scope = place.scope.clone();
        let more = "if(http.request.uri.query eq \"\", \"\", concat(\"&\", http.request.uri.query))";
        scope.0.insert("more_args".to_owned(), Ok(Value::of(Part::Expression(more.to_owned()))));
        let target = match replacement.strip_suffix('?') {
            Some(bare) if is_redirect || bare.contains('?') => bare.to_owned(),
            Some(_) => replacement.to_owned(),
            None if replacement.contains('?') => format!("{replacement}${{more_args}}"),
            None if is_redirect => format!("{replacement}${{is_args}}${{args}}"),
            None => replacement.to_owned(),
        };
        let place = Place { scope, ..place };
        if is_redirect {
            rules.late.push(self.redirect(&place, if flag == "permanent" { 301 } else { 302 }, &target)?);
            return Ok(());
        }
        let target = self.value(&target, &place.scope)?.expression(true);
        if is_in_server {
            if !flag.is_empty() {
                self.report.note(
                    directive,
                    Outcome::Translated,
                    "later lines of the server still apply to the new path",
                );
            }
            rules.late.push(place.rewriting(Some(target)));
        } else if flag == "break" {
            script.variants.push((place, Some(target)));
        } else {
            // The location is chosen again, so this runs before all of them.
            self.report.note(
                directive,
                Outcome::Translated,
                "it runs once, before the other lines of its location",
            );
            rules.early.push(place.and(unless.iter().cloned()).rule([("rewrite", string(&target))]));
        }
        Ok(())
    }
}
