//! Guarantee P13: guards and bypasses apply under every name that a resource has on its way.

use starling_proto::{
    FieldList,
    cache::{key::split_query, path},
};

use super::{
    Decision, Protection,
    pass::{Pass, Role},
};
use crate::{Caller, RoutedRequest, Service, Visitor, types::Request};

#[derive(Clone)]
pub(crate) struct Name {
    pub target: String,
    /// From this position on, a rule that refuses everybody applies too. Before it, such a rule marks an internal path.
    pub refused_from: u32,
    /// The source has the same file under it.
    pub is_alias: bool,
    /// It follows from the visitor's path one to one, so a rule for all paths but some has had its say under that.
    pub keeps_exceptions: bool,
}

impl Name {
    pub(super) fn new(target: &str, refused_from: u32) -> Self {
        Self { target: target.to_owned(), refused_from, is_alias: false, keeps_exceptions: false }
    }
}

impl Service {
    pub(super) fn judges_names(&self, protection: &Protection) -> bool {
        self.rules.judges_names || protection.functions.contains_key(&*self.name)
    }
}

impl Pass<'_> {
    /// Shapes the request, and then judges its other names.
    #[inline(always)]
    pub(super) fn run_all(&mut self, request: &mut RoutedRequest) {
        let (caller, service) = (self.cx.caller, self.service);
        let guards = caller.is_guarded() && !caller.is_function();
        self.run(request, Role { shapes: true, separates: true, guards, name: None });
        // A request that a rule answers is not looked up at the source, so it gets none of its names.
        if service.has_aliases && self.decision.answer.is_none() && service.judges_names(self.cx.protection) {
            self.decision.add_aliases(service, request);
        }
        if let Some(visitor) = self.cx.visitor.filter(|_| caller.is_function()) {
            self.run_for_function(request, visitor);
        } else if !self.decision.names.is_empty() && service.rules.judges_names {
            let (arrived, names) = (self.decision.arrived(request), self.decision.names.clone());
            self.judge(request, &arrived, &names, Role { separates: true, guards, ..Role::default() });
        }
    }

    /// Guards judge the visitor under the function's names. Bypasses and keys judge what the function sends, under all names.
    #[inline(never)]
    fn run_for_function(&mut self, request: &mut RoutedRequest, visitor: &Visitor) {
        self.decision.inherit_checks(self.cx, visitor);
        if self.cx.caller == Caller::Function && self.service.rules.judges_names {
            let mut arrived = self.decision.arrived(request);
            let mut names = self.decision.names.clone();
            let inherited = visitor.names.iter().filter(|name| **name != arrived.target);
            let all: Vec<_> =
                names.iter().cloned().chain(inherited.map(|name| Name::new(name, u32::MAX))).collect();
            self.judge(request, &arrived, &all, Role { separates: true, ..Role::default() });

            names.retain(|name| name.target != arrived.target);
            names.insert(0, Name::new(&arrived.target, 0));
            // A function may fetch an internal path, unless its visitor has named that.
            let [own, visitors] = [&arrived.target, &visitor.request.target.replace('?', "/")]
                .map(|target| path::resolved(target));
            if own == "/" || !visitors.contains(&own) {
                names.iter_mut().for_each(|name| name.refused_from = u32::MAX);
            }
            arrived.fields.clone_from(&visitor.request.fields);
            self.decision.add_identity(&mut arrived.fields);
            self.judge(request, &arrived, &names, Role { guards: true, ..Role::default() });
        }
        visitor.signed.iter().for_each(|position| self.remove_signature(*position, request, true));
    }

    #[inline(never)]
    fn judge(&mut self, request: &mut RoutedRequest, arrived: &Request, names: &[Name], role: Role<'_>) {
        for name in names {
            // A refusal under any name goes before another answer.
            let earlier = self.decision.answer.take_if(|answer| answer.status.as_u16() < 400);
            let mut named = RoutedRequest::from(arrived.clone());
            named.notes.target = Some(name.target.clone());
            self.run(&mut named, Role { name: Some(name), ..role });
            request.notes.named_parts.append(&mut named.notes.named_parts);
            self.decision.answer = self.decision.answer.take().or(earlier);
        }
        for position in self.decision.signed.clone() {
            self.remove_signature(position, request, true);
        }
    }
}

impl Decision {
    /// Whether a response says that the source found it under a name that the guards have yet to judge. That follows a rewrite in
    /// a bucket's `_redirects`, or a redirect that the node has followed.
    #[inline]
    pub fn finds_new_name(&self, service: &Service, protection: &Protection, response: &FieldList) -> bool {
        service.has_aliases
            && service.judges_names(protection)
            && response.get("content-location").is_some_and(|name| name.starts_with(b"/"))
            && self.source_name().is_none()
            && !self.has_renderer
    }

    /// Gives a request that is yet to be routed another name of the same file.
    pub fn add_alias(&mut self, target: &str) {
        self.names.push(Name { is_alias: true, keeps_exceptions: true, ..Name::new(target, 0) });
    }

    /// Whether a guard has made the answer of this request.
    pub fn is_refused(&self, service: &Service) -> bool {
        self.answered_by.is_some_and(|position| service.rules.get(position).guards)
    }

    pub fn other_names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(|name| &*name.target)
    }

    pub fn learn_name(&mut self, response: &FieldList) {
        let name = response.get("content-location").map(|name| String::from_utf8_lossy(name).into_owned());
        self.learned.get_or_insert_default().source_name = name;
    }

    #[inline(never)]
    fn add_aliases(&mut self, service: &Service, request: &RoutedRequest) {
        let rewritten =
            self.names.last().filter(|_| request.notes.target.is_some()).map(|name| name.refused_from);
        // Without a name, the rewrite has opted out.
        let Some(refused_from) = rewritten.or(request.notes.target.is_none().then_some(0)) else { return };
        let (target, found) = (request.origin_target(), self.source_name().cloned());
        let has_other_origins = self
            .parts
            .iter()
            .any(|part| !part.is_lifetime && service.rules.get(part.position).pool.is_some());
        let mut paths = Vec::from_iter(found.clone());
        if let Some(bucket) = service.settings.bucket.as_ref().filter(|_| !has_other_origins) {
            found
                .as_deref()
                .into_iter()
                .chain([target])
                .for_each(|target| in_bucket(target, &bucket.index, &mut paths));
        }
        if service.reads_plus {
            let path = split_query(target).0;
            paths.extend(
                [path.replace('+', "%20"), path.replace("%20", "+")]
                    .into_iter()
                    .filter(|other| other != path),
            );
        }
        let query = &target[split_query(target).0.len()..];
        self.names.extend(paths.into_iter().map(|path| Name {
            target: path + query,
            refused_from,
            is_alias: true,
            keeps_exceptions: true,
        }));
    }
}

/// Adds the other paths under which a bucket may serve the same page.
fn in_bucket(target: &str, index: &str, paths: &mut Vec<String>) {
    let written = split_query(target).0;
    let decoded = written
        .contains('%')
        .then(|| starling_rules::language::encode_path(path::resolved(written).as_bytes()).into_owned());
    let path = decoded.as_deref().unwrap_or(written);
    let file = match path.rsplit('/').next().unwrap_or_default() {
        "" => [path, index].concat(),
        name if name == index || name.ends_with(".html") => path.to_owned(),
        // If it is a page all the same, the response names it.
        name if name.contains('.') => return,
        _ => [path, ".html"].concat(),
    };
    let folder = file.strip_suffix(index).filter(|folder| folder.ends_with('/'));
    let all = [Some(&*file), file.strip_suffix(".html"), folder].into_iter().flatten();
    paths.extend(all.filter(|other| *other != path).map(str::to_owned));
}
