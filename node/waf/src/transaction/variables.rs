//! Reads variables, expands macros and changes `TX`.

use std::ops::Range;

use super::Transaction;
use crate::{
    Limit,
    language::{
        Assignment, Change, Key, Name, Names, Operator, Piece, Slot, Target, Template, Variable,
        leading_number,
    },
    texts::Text,
    values::{Place, Value},
};

impl<'a> Transaction<'a> {
    pub(super) fn score(&self) -> u32 {
        let scores = self.slots[Names::SCORES]
            .iter()
            .flatten()
            .map(|value| leading_number(&self.values.texts[value.text]));
        scores.fold(0, i64::saturating_add).clamp(0, u32::MAX.into()) as u32
    }

    /// Sets a variable before the rules run.
    pub(super) fn fix(&mut self, slot: Slot, number: u32) {
        let (place, text) = (self.place_of(slot), self.values.texts.add_number(number));
        self.slots[slot] = Some(Value::new(place, text));
    }

    /// Appends the values of the target.
    pub(super) fn select(&mut self, target: &Target, out: &mut Vec<Value>) -> Result<(), Limit> {
        let start = out.len();
        match (target.variable, &target.key) {
            (_, Key::Slot(slot)) => {
                out.extend(self.slots[*slot]);
                return Ok(());
            }
            (Variable::Tx, _) => out.extend(self.slots.iter().flatten().chain(self.computed.values())),
            (Variable::MatchedVar | Variable::MatchedVarName, _) => {
                out.extend(self.hits.last().map(|hit| hit.value))
            }
            (Variable::MatchedVars | Variable::MatchedVarsNames, _) => {
                out.extend(self.hits.iter().map(|hit| hit.value))
            }
            (variable, _) => out.extend_from_slice(self.values.of(variable)),
        }
        if !matches!(target.key, Key::Any) {
            self.deadline.spend(out.len() - start)?;
            let mut kept = start;
            for index in start..out.len() {
                if self.has_key(out[index].place, &target.key)? {
                    out[kept] = out[index];
                    kept += 1;
                }
            }
            out.truncate(kept);
        }
        if matches!(target.variable, Variable::MatchedVarName | Variable::MatchedVarsNames) {
            for value in &mut out[start..] {
                value.text = self.make(self.full_name(value.place))?;
            }
        }
        Ok(())
    }

    pub(super) fn has_key(&self, place: Place, key: &Key) -> Result<bool, Limit> {
        let name = &self.values.texts[place.name];
        Ok(match key {
            Key::Any => true,
            Key::Name(key) => name.eq_ignore_ascii_case(key.as_bytes()),
            Key::Slot(slot) => name == self.set.names.names[*slot],
            Key::Pattern(pattern) => pattern.find(name, self.deadline)?.is_some(),
        })
    }

    /// Such as `ARGS:comment`.
    pub(super) fn full_name(&self, place: Place) -> Vec<u8> {
        match (place.variable.name().as_bytes(), &self.values.texts[place.name]) {
            (variable, []) => variable.to_vec(),
            (variable, name) => [variable, name].join(&b':'),
        }
    }

    pub(super) fn expand(&mut self, template: &'a Template) -> Result<Text, Limit> {
        if let [piece] = &template.0[..] {
            return self.expand_piece(piece);
        }
        let mut bytes = Vec::new();
        for piece in &template.0 {
            match piece {
                Piece::Text(text) => bytes.extend(text.as_bytes()),
                piece => {
                    let text = self.expand_piece(piece)?;
                    bytes.extend(&self.values.texts[text]);
                }
            }
        }
        self.make(bytes)
    }

    fn expand_piece(&mut self, piece: &'a Piece) -> Result<Text, Limit> {
        let value = match piece {
            Piece::Text(text) => return Ok(self.values.texts.add(text.as_bytes())),
            Piece::Macro(Target { key: Key::Slot(slot), .. }) => self.slots[*slot],
            Piece::Macro(target) => {
                let mut values = Vec::new();
                self.select(target, &mut values)?;
                values.first().copied()
            }
        };
        Ok(value.map_or(Text::EMPTY, |value| value.text))
    }

    fn make(&mut self, bytes: Vec<u8>) -> Result<Text, Limit> {
        self.expansion_left = self.expansion_left.checked_sub(bytes.len()).ok_or(Limit::Arguments)?;
        Ok(self.values.texts.add(bytes))
    }

    pub(super) fn capture(&mut self, operator: &Operator, value: Value, found: Range<usize>) {
        let groups = match operator {
            Operator::Pattern(pattern, _) => pattern.groups(&self.values.texts[value.text]),
            _ => vec![Some(found)],
        };
        for (slot, group) in groups.into_iter().enumerate() {
            let bytes = group.map(|group| self.values.texts[value.text][group].to_vec());
            let (place, text) = (self.place_of(slot), bytes.map(|bytes| self.values.texts.add(bytes)));
            self.slots[slot] = text.map(|text| Value { place, text, source: value.source });
        }
    }

    pub(super) fn assign(&mut self, assignment: &'a Assignment, matched: Value) -> Result<(), Limit> {
        let (slot, place) = match &assignment.name {
            Name::Fixed(slot) => (Some(*slot), self.place_of(*slot)),
            Name::Computed(name) => {
                let name = self.expand(name)?;
                let name = self.make(self.values.texts[name].to_ascii_lowercase())?;
                (
                    self.set.names.slots.get(&self.values.texts[name]).copied(),
                    Place { variable: Variable::Tx, name },
                )
            }
        };
        let operand = self.expand(&assignment.value)?;
        let texts = &mut self.values.texts;
        let old =
            slot.map_or_else(|| self.computed.get(&texts[place.name]).copied(), |slot| self.slots[slot]);
        let numbers =
            || (old.map_or(0, |old| leading_number(&texts[old.text])), leading_number(&texts[operand]));
        let text = match assignment.change {
            Change::Set => Some(operand),
            Change::Remove => None,
            change => {
                let (old, amount) = numbers();
                Some(texts.add_number(old.saturating_add(if change == Change::Add {
                    amount
                } else {
                    -amount
                })))
            }
        };
        // A score or a setting belongs to no part of the request.
        let is_derived = slot.is_none()
            || assignment.change == Change::Set
                && assignment.value.0.iter().any(|piece| matches!(piece, Piece::Macro(_)));
        let value =
            text.map(|text| Value { place, text, source: if is_derived { matched.source } else { place } });
        match (slot, value) {
            (Some(Names::GROUPS..=Names::SAMPLING), _) => {}
            (Some(slot), _) => self.slots[slot] = value,
            (None, Some(value)) => _ = self.computed.insert(texts[place.name].to_vec(), value),
            (None, None) => _ = self.computed.remove(&texts[place.name]),
        }
        Ok(())
    }

    fn place_of(&mut self, slot: Slot) -> Place {
        let known = self.slots[slot].map(|value| value.place);
        known.unwrap_or_else(|| Place {
            variable: Variable::Tx,
            name: self.values.texts.add(&self.set.names.names[slot]),
        })
    }
}
