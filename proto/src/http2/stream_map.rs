//! The streams of a connection, by their ids.

use std::collections::BTreeMap;

/// A map that keeps its last entry apart. A hit ends before the next request is read, so its stream never enters the tree.
#[derive(Default)]
pub(super) struct StreamMap<S> {
    newest: Option<(u32, S)>,
    older: BTreeMap<u32, S>,
}

impl<S> StreamMap<S> {
    /// `id` must be higher than all earlier ones.
    pub fn insert(&mut self, id: u32, stream: S) {
        if let Some((id, stream)) = self.newest.replace((id, stream)) {
            self.older.insert(id, stream);
        }
    }

    pub fn get(&self, id: u32) -> Option<&S> {
        match &self.newest {
            Some((newest, stream)) if *newest == id => Some(stream),
            _ => self.older.get(&id),
        }
    }

    pub fn get_mut(&mut self, id: u32) -> Option<&mut S> {
        match &mut self.newest {
            Some((newest, stream)) if *newest == id => Some(stream),
            _ => self.older.get_mut(&id),
        }
    }

    pub fn remove(&mut self, id: u32) -> Option<S> {
        match self.newest.take_if(|(newest, _)| *newest == id) {
            Some((_, stream)) => Some(stream),
            None => self.older.remove(&id),
        }
    }

    pub fn len(&self) -> usize {
        self.older.len() + usize::from(self.newest.is_some())
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The streams in the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = (&u32, &S)> {
        self.older.iter().chain(self.newest.as_ref().map(|(id, stream)| (id, stream)))
    }

    /// The streams in the order of their ids.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&u32, &mut S)> {
        self.older.iter_mut().chain(self.newest.as_mut().map(|(id, stream)| (&*id, stream)))
    }
}
