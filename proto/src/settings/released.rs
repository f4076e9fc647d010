//! Conversions between a released struct of settings, which cannot gain a field, and its successor.
//!
//! A program may load a configuration as released structs, edit it, and run it. The keys that those structs lack must
//! survive that. Their values wait in a table of the process, and the released struct carries a mark with their index
//! in one of its texts. A struct that uses no newer key has no mark.

use std::sync::{Arc, Mutex, PoisonError};

/// Declares released structs, each with `Default`, `Declared`, and `From` to and from its successor.
///
/// - `marks` names the field that carries the mark.
/// - `= function` after a field converts a value whose type has a successor too.
/// - `then fold, unfold;` names two `fn(&mut Successor)` for keys that the release encoded in another field.
#[macro_export]
macro_rules! released_settings {
    ($(
        $(#[$attribute:meta])*
        pub struct $name:ident for $successor:ty, marks $($carrier:ident).+ {
            $($field:ident: $type:ty $(= $convert:path)?,)*
        }
        $(then $fold:path, $unfold:path;)?
    )+) => {$(
        $(#[$attribute])*
        pub struct $name {
            $(pub $field: $type,)*
        }

        const _: () = {
            use $crate::settings::{Declared, Key, Section, released::NewerKeys};

            static NEWER: NewerKeys<$successor> = NewerKeys::new(stringify!($name));

            impl From<$successor> for $name {
                fn from(mut successor: $successor) -> Self {
                    $($fold(&mut successor);)?
                    let defaults = <$successor>::default();
                    let mut released = Self {
                        $($field: $($convert)?(std::mem::replace(&mut successor.$field, defaults.$field)),)*
                    };
                    NEWER.put(successor, &mut released.$($carrier).+);
                    released
                }
            }

            impl From<$name> for $successor {
                fn from(mut released: $name) -> Self {
                    let mut successor = NEWER.take(&mut released.$($carrier).+);
                    $(successor.$field = $($convert)?(released.$field);)*
                    $($unfold(&mut successor);)?
                    successor
                }
            }

            impl Default for $name {
                fn default() -> Self {
                    <$successor>::default().into()
                }
            }

            impl Declared for $name {
                const DOC: &str = <$successor>::DOC;

                fn read(section: &Section<'_>) -> Self {
                    <$successor>::read(section).into()
                }

                fn describe(path: &str, keys: &mut Vec<Key>) {
                    <$successor>::describe(path, keys);
                }
            }
        };
    )+};
}

/// The values of newer keys that released structs refer to. An entry has defaults in all released fields, so the table
/// grows only with distinct combinations of newer values.
pub struct NewerKeys<T> {
    name: &'static str,
    known: Mutex<Vec<T>>,
}

impl<T: Clone + Default + PartialEq> NewerKeys<T> {
    pub const fn new(name: &'static str) -> Self {
        Self { name, known: Mutex::new(Vec::new()) }
    }

    pub fn put(&self, keys: T, carrier: &mut impl Carrier) {
        if keys == T::default() {
            return;
        }
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let index = known.iter().position(|one| *one == keys).unwrap_or(known.len());
        if index == known.len() {
            known.push(keys);
        }
        carrier.add_mark(format!("{}{index}", self.prefix()));
    }

    /// Removes the mark and returns its values, or the defaults if there is none.
    pub fn take(&self, carrier: &mut impl Carrier) -> T {
        let Some(index) = carrier.take_mark(&self.prefix()) else { return T::default() };
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.get(index).cloned().unwrap_or_default()
    }

    fn prefix(&self) -> String {
        format!(" newer keys of {} ", self.name)
    }
}

/// A field that can hold a mark, which is a prefix with spaces and an index.
pub trait Carrier {
    fn add_mark(&mut self, mark: String);
    fn take_mark(&mut self, prefix: &str) -> Option<usize>;
}

impl Carrier for Vec<String> {
    fn add_mark(&mut self, mark: String) {
        self.push(mark);
    }

    fn take_mark(&mut self, prefix: &str) -> Option<usize> {
        let at = self.iter().position(|text| text.starts_with(prefix))?;
        self.remove(at).take_mark(prefix)
    }
}

impl Carrier for String {
    fn add_mark(&mut self, mark: String) {
        self.push_str(&mark);
    }

    fn take_mark(&mut self, prefix: &str) -> Option<usize> {
        let mark = self.split_off(self.rfind(prefix)?);
        mark[prefix.len()..].parse().ok()
    }
}

pub fn optional<A, B: From<A>>(value: Option<A>) -> Option<B> {
    value.map(B::from)
}

pub fn each<A, B: From<A>>(values: Vec<A>) -> Vec<B> {
    values.into_iter().map(B::from).collect()
}

pub fn shared<A: Clone, B: From<A>>(value: Arc<A>) -> Arc<B> {
    Arc::new(Arc::unwrap_or_clone(value).into())
}

pub fn each_shared<A: Clone, B: From<A>>(values: Arc<[Arc<A>]>) -> Arc<[Arc<B>]> {
    values.iter().cloned().map(shared).collect()
}
