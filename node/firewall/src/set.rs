//! The compiled form of a rule set, which services share. All of this blocks.

use std::{
    fmt,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use starling_base::memory::patterns::one_set;
use starling_inputs::waf::Files;
use starling_waf::{RuleSet, Rules};

use crate::{Exclusion, exclusion::Effect};

/// The sets in use. The lock also lets only one set compile at a time.
static COMPILED: Mutex<Vec<Weak<Set>>> = Mutex::new(Vec::new());

/// A compiled set that has passed its self-test.
pub struct Set {
    pub(crate) engine: RuleSet,
    digest: blake3::Hash,
}

impl Set {
    /// Compiles the files and runs the self-test, unless an equal set is in use.
    pub fn compile(files: &Files) -> Result<Arc<Set>, String> {
        let mut hasher = blake3::Hasher::new();
        for (name, bytes) in &files.0 {
            hasher.update(format!("{name}\0{}\0", bytes.len()).as_bytes()).update(bytes);
        }
        let (digest, mut compiled) = (hasher.finalize(), COMPILED.lock());
        compiled.retain(|set| set.strong_count() > 0);
        if let Some(known) = compiled.iter().filter_map(Weak::upgrade).find(|set| set.digest == digest) {
            return Ok(known);
        }
        let engine = one_set(|| RuleSet::compile(&files.0)).map_err(|error| error.to_string())?;
        engine.self_test().map_err(|error| error.to_string())?;
        let set = Arc::new(Set { engine, digest });
        compiled.push(Arc::downgrade(&set));
        Ok(set)
    }

    /// How many rules it has for requests.
    pub fn rules(&self) -> usize {
        self.engine.rules()
    }

    /// Such as `OWASP_CRS/3.3.4`.
    pub fn version(&self) -> Option<&str> {
        self.engine.version()
    }

    /// Refuses an exclusion of a rule or a tag that the set lacks.
    pub fn check(&self, exclusion: &Exclusion) -> Result<(), String> {
        match exclusion.selectors().find(|rules| !self.engine.has(rules)) {
            Some(Rules::Id(id)) => Err(format!("the set has no rule {id}")),
            Some(Rules::Tag(tag)) => Err(format!("the set has no rule with the tag {tag:?}")),
            None => Ok(()),
        }
    }
}

impl PartialEq for Set {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

impl fmt::Debug for Set {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.digest.fmt(out)
    }
}
