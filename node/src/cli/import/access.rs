//! Who may reach a location, and how often.

use std::path::Path;

use starling_proto::settings::units;
use starling_rules::{language::quote, list::range_of, password::User};

use super::{Importer, Place, Rules, list, report::Outcome, servers::location_of, string, syntax::Directive};
use crate::text;

impl<'a> Importer<'a> {
    pub(super) fn limit_body(&self, place: &Place<'a>, rules: &mut Rules) {
        let Some(directive) = place.setting("client_max_body_size") else { return };
        let text = directive.argument(0).to_ascii_uppercase();
        let bytes = units::parse_bytes(&if text.ends_with(['K', 'M', 'G']) { text + "iB" } else { text });
        if let Some(bytes @ 1..) = self.report.attempt(directive, bytes) {
            rules.late.push(
                place
                    .and([format!("http.request.body.size gt {bytes}")])
                    .rule([("respond", "413".to_owned())]),
            );
        }
    }

    /// Adds the rules of nginx's access phases. After an internal redirect, the limits have counted already.
    pub(super) fn restrict(&self, place: &Place<'a>, counts: bool, rules: &mut Rules) {
        for directive in place.inherited(&["limit_req"]).into_iter().filter(|_| counts) {
            self.report.attempt(directive, self.limit(directive, place, rules));
        }
        let methods = place.levels.last().into_iter().flatten().find(|one| one.is("limit_except"));
        let Some(methods) = methods else { return self.authorise(place, rules) };
        self.report.translated(methods);
        let named = methods.arguments.iter().map(|name| name.to_ascii_uppercase());
        let named: Vec<_> =
            named.chain(methods.has("GET").then(|| "HEAD".to_owned())).map(|name| quote(&name)).collect();
        let condition = format!("http.request.method in {{{}}}", named.join(" "));
        self.authorise(&place.and([condition.clone()]), rules);
        self.authorise(&place.inside(methods, [format!("not {condition}")]), rules);
    }

    fn authorise(&self, place: &Place<'a>, rules: &mut Rules) {
        let (lines, mut refused, mut allowed) = (place.inherited(&["allow", "deny"]), None, None);
        // The first line that matches decides, so the conditions grow from the last.
        for run in lines.chunk_by(|one, other| one.name == other.name).rev() {
            let network = |line: &&'a Directive| match line.argument(0) {
                text if text == "all" || text == "unix:" || range_of(text).is_some() => {
                    self.report.attempt(line, Ok(text))
                }
                _ => self.report.attempt(line, Err("this is no network".to_owned())),
            };
            let networks: Vec<_> = run.iter().filter_map(network).filter(|text| *text != "unix:").collect();
            let matches = if networks.contains(&"all") {
                "true".to_owned()
            } else {
                format!("ip.src in {{{}}}", networks.join(" "))
            };
            let (gains, loses) =
                if run[0].is("deny") { (&mut refused, &mut allowed) } else { (&mut allowed, &mut refused) };
            *gains =
                Some(gains.take().map_or_else(|| matches.clone(), |rest| format!("({matches} or {rest})")));
            *loses = loses
                .take()
                .map(|rest| format!("not {matches} and {rest}").trim_end_matches(" and true").to_owned());
        }
        let is_on = |directive: &&Directive| {
            self.report.translated(directive);
            directive.argument(0) != "off"
        };
        let password = place
            .setting("auth_basic")
            .filter(is_on)
            .and_then(|one| self.report.attempt(one, self.password(one, place)));
        let server = place
            .setting("auth_request")
            .filter(is_on)
            .and_then(|one| self.report.attempt(one, self.subrequest(one, place)));
        let mut place = place.clone();
        if let Some(satisfy) = place.setting("satisfy") {
            let is_any = satisfy.argument(0) == "any";
            let has_both = password.is_some() && server.is_some();
            self.report.attempt(
                satisfy,
                if is_any && has_both {
                    Err("only addresses can replace credentials".to_owned())
                } else {
                    Ok(())
                },
            );
            if is_any && (password.is_some() || server.is_some()) {
                (place, refused) = (place.and(allowed.map(|allowed| format!("not ({allowed})"))), None);
            }
        }
        rules.late.extend(refused.map(|refused| {
            place.and((refused != "true").then_some(refused)).rule([("respond", "403".to_owned())])
        }));
        let keys: Vec<_> = password
            .map(|keys| ("basic_auth", keys))
            .into_iter()
            .chain(server.map(|keys| ("forward_auth", keys)))
            .collect();
        rules.late.extend((!keys.is_empty()).then(|| place.rule(keys)));
    }

    fn password(&self, directive: &Directive, place: &Place<'a>) -> Result<String, String> {
        let file = place.setting("auth_basic_user_file").ok_or("there is no auth_basic_user_file")?;
        let path = Path::new(&*file.file).parent().unwrap_or(Path::new("")).join(file.argument(0));
        let path = std::path::absolute(&path).unwrap_or(path);
        text::read_configured(&path).and_then(|text| User::all_in(&text))?;
        self.report.translated(file);
        let realm =
            directive.argument(0).replace(|c: char| !matches!(c, ' '..='~') || "\"\\".contains(c), "");
        Ok(format!("{{ realm = {}, file = {} }}", string(&realm), string(&path.display().to_string())))
    }

    fn subrequest(&self, directive: &Directive, place: &Place<'a>) -> Result<String, String> {
        let path = directive.argument(0);
        let (location, rest) = location_of(path, place.levels.iter().flatten().copied())
            .ok_or("no location with a prefix has this path")?;
        let plain = [
            "internal",
            "proxy_pass",
            "proxy_pass_request_body",
            "proxy_set_header",
            "proxy_http_version",
            "include",
        ];
        if let Some(other) = location.block.iter().find(|one| {
            !plain.contains(&&*one.name) && !one.name.ends_with("_timeout") && one.argument(0) != "off"
        }) {
            return Err(format!("its location has `{}`", other.name));
        }
        let pass =
            location.block.iter().find(|one| one.is("proxy_pass")).ok_or("its location has no proxy_pass")?;
        let url = self
            .value(pass.argument(0), &place.scope)?
            .text()
            .ok_or("the address of its server has variables")?;
        let (servers, own_path) = self.upstream(&url)?;
        let server = servers.origins.first().ok_or("it has no server")?;
        self.report.translated(pass);
        // `auth_request_set $user $upstream_http_user` with `proxy_set_header User $user` copies a field.
        let mut copied = Vec::new();
        for set in place.inherited(&["auth_request_set"]) {
            let field = set.argument(1).strip_prefix("$upstream_http_").map(|name| name.replace('_', "-"));
            let users: Vec<_> = place
                .inherited(&["proxy_set_header"])
                .into_iter()
                .filter(|one| one.argument(1) == set.argument(0))
                .collect();
            match field.filter(|field| users.iter().all(|user| user.argument(0).eq_ignore_ascii_case(field)))
            {
                Some(field) if !users.is_empty() => {
                    self.report.translated(set);
                    copied.push(string(&field));
                }
                _ if users.is_empty() => {
                    self.report.note(set, Outcome::Unsupported, "only request fields are copied")
                }
                _ => self.report.note(set, Outcome::Fails, "a field can be copied only under its own name"),
            }
        }
        let remark = "the server gets its own Host, X-Original-* and X-Forwarded-* instead of its location's fields, and its \
                      refusals reach the client as they are";
        self.report.note(directive, Outcome::Translated, remark);
        let target = if own_path.is_empty() { path.to_owned() } else { format!("{own_path}{rest}") };
        let url = string(&format!("{}{target}", server.url));
        Ok(format!("{{ url = {url}, copy_headers = {} }}", list(copied)))
    }

    /// A bucket of `burst + 1` requests becomes a window that holds as many at the same rate.
    fn limit(&self, directive: &Directive, place: &Place<'a>, rules: &mut Rules) -> Result<(), String> {
        let name = directive.option("zone").ok_or("it names no zone")?;
        let is_it = |one: &&&Directive| {
            one.is("limit_req_zone")
                && one.option("zone").and_then(|zone| zone.split(':').next()) == Some(name)
        };
        let zone = self.http.iter().find(is_it).ok_or("its limit_req_zone is not in these files")?;
        let (count, unit) =
            zone.option("rate").and_then(|rate| rate.split_once("r/")).ok_or("its zone has no rate")?;
        let count: u64 = count.parse().ok().filter(|count| *count > 0).ok_or("its zone has no rate")?;
        let unit_ms = if unit == "m" { 60_000 } else { 1_000 };
        let burst: u64 = directive.option("burst").and_then(|burst| burst.parse().ok()).unwrap_or(0);
        let requests = (burst + 1).max(count * 10 / unit_ms + 1);
        let key = self.value(zone.argument(0), &place.scope)?;
        let (by, conditions) = match &*key.expression(false) {
            "to_string(ip.src)" => ("ip".to_owned(), None),
            // nginx does not count an empty key.
            expression => {
                (expression.to_owned(), Some(key.satisfies("ne \"\"", |text| Some(!text.is_empty()))))
            }
        };
        let setting =
            |name| place.setting(name).inspect(|one| self.report.translated(one)).map(|one| one.argument(0));
        let (status, is_trial) =
            (setting("limit_req_status").unwrap_or("503"), setting("limit_req_dry_run") == Some("on"));
        let (per, by, name) =
            (string(&units::show_millis(requests * unit_ms / count)), string(&by), string(name));
        let limit = format!(
            "{{ requests = {requests}, per = {per}, by = [{by}], counter = {name}, status = {status} }}"
        );
        rules.late.push(
            place.and(conditions).rule(
                [("limit", limit)].into_iter().chain(is_trial.then(|| ("log_only", "true".to_owned()))),
            ),
        );
        self.report.translated(zone);
        self.report.note(
            directive,
            Outcome::Translated,
            "the PoP counts together, in a sliding window, and delays no request",
        );
        Ok(())
    }
}
