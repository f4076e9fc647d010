//! Runs the rules on one request.

mod report;
mod variables;

use std::{collections::BTreeMap, ops::Range};

use crate::{
    Inspection, Limit, Match, Options, Part, Request, RuleSet,
    deadline::Deadline,
    exclusions::{Removal, Removals},
    language::{Condition, Control, Engine, Names, Operator, Outcome, Rule, Target, Variable},
    texts::Text,
    values::{Place, Value, Values, split_target},
};

struct Transaction<'a> {
    set: &'a RuleSet,
    deadline: &'a Deadline<'a>,
    values: Values<'a>,
    /// The `TX` variables whose names stand in the rules, and the others.
    slots: Vec<Option<Value>>,
    computed: BTreeMap<Vec<u8>, Value>,
    /// How many more bytes macros may make.
    expansion_left: usize,
    removals: Removals<'a>,
    engine: Engine,
    /// What the conditions of the current rule have matched.
    hits: Vec<Hit>,
    matches: Vec<Match>,
}

struct Hit {
    /// After its transformations.
    value: Value,
    position: usize,
    /// The index of the condition in its rule.
    condition: usize,
}

pub fn inspect(
    set: &RuleSet,
    request: &Request,
    options: &Options,
    is_late: &dyn Fn() -> bool,
) -> Inspection {
    let protocol = if request.protocol.starts_with("HTTP/3") && !set.knows_http3 {
        "HTTP/2.0"
    } else {
        request.protocol
    };
    let head_bytes: usize = request.fields.iter().map(|(name, value)| name.len() + value.len()).sum();
    let mut transaction = Transaction {
        set,
        deadline: &Deadline::new(is_late),
        values: Values::new(request, protocol, options.arguments_max),
        slots: vec![None; set.names.names.len()],
        computed: BTreeMap::new(),
        expansion_left: (4 << 20) + 64 * (request.target.len() + head_bytes + request.body.len()),
        removals: Removals::new(set, options.exclusions, split_target(request.target).0),
        engine: Engine::On,
        hits: Vec::new(),
        matches: Vec::new(),
    };
    (Names::GROUPS..Names::THRESHOLD).for_each(|slot| transaction.fix(slot, options.paranoia.into()));
    transaction.fix(Names::THRESHOLD, options.threshold);
    transaction.fix(Names::SAMPLING, 100);
    let switch = options.application.map(|name| format!("crs_exclusions_{name}"));
    if let Some(slot) = switch.and_then(|name| set.names.slots.get(name.as_bytes())) {
        transaction.fix(*slot, 1);
    }
    let outcome = transaction.run(request, options);
    let score = transaction.score();
    let is_denied = outcome.map_or(score >= options.threshold, |outcome| outcome == Outcome::Deny);
    Inspection {
        is_blocked: is_denied && transaction.engine == Engine::On,
        score,
        matches: transaction.matches,
        exceeded: outcome.err().or(transaction.values.exceeded).filter(|_| outcome != Ok(Outcome::Allow)),
    }
}

impl<'a> Transaction<'a> {
    fn run(&mut self, request: &Request<'a>, options: &Options) -> Result<Outcome, Limit> {
        let (mut index, mut has_body, mut candidates) = (0, false, Vec::new());
        while let Some(rule) = self.set.rules.get(index) {
            self.deadline.spend(1)?;
            if rule.is_after_body && !std::mem::replace(&mut has_body, true) {
                self.values.add_body(request, options.arguments_max);
            }
            let removals = self.removals.take(index);
            index += 1;
            if removals.iter().any(|removal| matches!(removal, Removal::Rule))
                || !self.rule(rule, &removals, &mut candidates)?
            {
                continue;
            }
            match (self.engine, rule.outcome) {
                (Engine::Off, _) => return Ok(Outcome::Allow),
                (Engine::On, Outcome::Deny | Outcome::Allow) => return Ok(rule.outcome),
                _ => index = rule.skip_to.unwrap_or(index),
            }
        }
        Ok(Outcome::Pass)
    }

    /// `candidates` is only a buffer.
    fn rule(
        &mut self,
        rule: &'a Rule,
        removals: &[Removal],
        candidates: &mut Vec<Value>,
    ) -> Result<bool, Limit> {
        self.hits.clear();
        let score = if rule.is_reported { self.score() } else { 0 };
        for (number, condition) in rule.conditions.iter().enumerate() {
            candidates.clear();
            self.collect(condition, removals, candidates)?;
            let before = self.hits.len();
            let outcome = self.condition(condition, number, candidates);
            if rule.is_reported && outcome.is_err() && self.score() > score {
                self.report(rule, score);
            }
            outcome?;
            if self.hits.len() == before {
                return Ok(false);
            }
        }
        for control in rule.conditions.iter().flat_map(|condition| &condition.controls) {
            match control {
                Control::Format(format) => self.values.set_format(Some(*format)),
                Control::Engine(engine) => self.engine = *engine,
                Control::Remove(rules, target) => self.removals.add(self.set, rules, target.as_ref()),
            }
        }
        if rule.is_reported {
            self.report(rule, score);
        }
        Ok(true)
    }

    /// The values that the condition inspects.
    fn collect(
        &mut self,
        condition: &Condition,
        removals: &[Removal],
        out: &mut Vec<Value>,
    ) -> Result<(), Limit> {
        if condition.targets.is_empty() {
            out.push(Value::new(Place::of(Variable::Absent), Text::EMPTY));
        }
        let mut excluded = Vec::new();
        for target in &condition.targets {
            let start = out.len();
            self.select(target, out)?;
            if !removals.is_empty()
                || condition.exceptions.iter().any(|other| other.variable == target.variable)
            {
                let mut kept = start;
                for index in start..out.len() {
                    let value = out[index];
                    if !target.is_count && self.is_excluded(value.source, removals) {
                        excluded.push(value.source.variable);
                    } else if !self.is_excepted(value.place, condition, removals)? {
                        out[kept] = value;
                        kept += 1;
                    }
                }
                out.truncate(kept);
            }
            if target.is_count {
                let count = self.values.texts.add_number(out.drain(start..).len());
                out.push(Value::new(Place::of(target.variable), count));
            }
        }
        if !excluded.is_empty() {
            self.drop_containers(
                excluded.contains(&Variable::Args),
                excluded.contains(&Variable::Cookies),
                out,
            );
        }
        Ok(())
    }

    fn is_excluded(&self, place: Place, removals: &[Removal]) -> bool {
        let covers =
            |part: &Part| place.part().is_some_and(|make| part.covers(make, &self.values.texts[place.name]));
        removals.iter().any(|removal| matches!(removal, Removal::Part(part) if covers(part)))
    }

    fn is_excepted(&self, place: Place, condition: &Condition, removals: &[Removal]) -> Result<bool, Limit> {
        let removed = removals.iter().filter_map(|removal| match removal {
            Removal::Target(target) => Some(*target),
            _ => None,
        });
        for Target { variable, key, .. } in condition.exceptions.iter().chain(removed) {
            if *variable == place.variable && self.has_key(place, key)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// A rule that reads each parameter or cookie may also read the text that contains them all. It would find an
    /// excluded one there again, so it reads only the others, and the path.
    fn drop_containers(&self, of_parameters: bool, of_cookies: bool, values: &mut Vec<Value>) {
        values.retain_mut(|value| match value.place.variable {
            Variable::Uri | Variable::UriRaw if of_parameters => {
                value.text = self.values.of(Variable::Filename)[0].text;
                true
            }
            _ => !self.is_container(value.place, of_parameters, of_cookies),
        });
    }

    fn is_container(&self, place: Place, of_parameters: bool, of_cookies: bool) -> bool {
        match place.variable {
            Variable::Body => of_parameters && !self.values.of(Variable::ArgsPost).is_empty(),
            Variable::QueryString | Variable::Uri | Variable::UriRaw => of_parameters,
            Variable::Headers => of_cookies && self.values.texts[place.name].eq_ignore_ascii_case(b"cookie"),
            _ => false,
        }
    }

    fn condition(
        &mut self,
        condition: &'a Condition,
        number: usize,
        candidates: &[Value],
    ) -> Result<(), Limit> {
        let operand = match condition.operator.operand() {
            Some(operand) if !candidates.is_empty() => self.expand(operand)?,
            _ => Text::EMPTY,
        };
        self.deadline.spend(candidates.len())?;
        for mut value in candidates.iter().copied() {
            if self.values.texts.is_affected(value.text, condition.transformation_bits) {
                for transformation in &condition.transformations {
                    let text = self.values.texts.transform(value.text, *transformation);
                    if condition.is_multi_match && text != value.text {
                        self.test(condition, number, value, operand)?;
                    }
                    value.text = text;
                }
            }
            self.test(condition, number, value, operand)?;
        }
        Ok(())
    }

    #[inline]
    fn test(
        &mut self,
        condition: &'a Condition,
        number: usize,
        value: Value,
        operand: Text,
    ) -> Result<(), Limit> {
        let texts = &mut self.values.texts;
        let found = match &condition.operator {
            Operator::Pattern(_, clauses)
                if !texts.satisfies(value.text, clauses.clone(), &self.set.prefilter) =>
            {
                None
            }
            operator => {
                self.deadline.spend(texts[value.text].len() / 4)?;
                operator.find(&texts[value.text], &texts[operand], self.deadline)?
            }
        };
        if found.is_some() == condition.is_negated {
            return Ok(());
        }
        self.hit(condition, number, value, found.unwrap_or_default())
    }

    fn hit(
        &mut self,
        condition: &'a Condition,
        number: usize,
        value: Value,
        found: Range<usize>,
    ) -> Result<(), Limit> {
        self.hits.push(Hit { value, position: found.end, condition: number });
        if condition.captures {
            self.capture(&condition.operator, value, found);
        }
        condition.assignments.iter().try_for_each(|assignment| self.assign(assignment, value))
    }
}
