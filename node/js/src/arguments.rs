//! Defines Rust functions for the API's JavaScript, and reads their arguments.

use std::str::Utf8Chunk;

use base64::{Engine, prelude::BASE64_STANDARD};
use rquickjs::{
    Coerced, Ctx, Error, Exception, FromJs, Function, IntoJs, Result, TypedArray, Value, function::Rest,
};

pub struct Arguments<'js> {
    pub ctx: Ctx<'js>,
    values: Vec<Value<'js>>,
}

/// The closure is boxed, so that the glue of `rquickjs` is compiled once.
pub type Native<'js> = Box<dyn Fn(&Arguments<'js>) -> Result<Value<'js>> + 'js>;

pub fn function<'js>(ctx: &Ctx<'js>, native: Native<'js>) -> Result<Value<'js>> {
    let call = move |ctx: Ctx<'js>, Rest(values): Rest<Value<'js>>| native(&Arguments { ctx, values });
    Function::new(ctx.clone(), call).map(Function::into_value)
}

pub fn bytes_to_js<'js>(ctx: &Ctx<'js>, bytes: &[u8]) -> Result<Value<'js>> {
    TypedArray::<u8>::new_copy(ctx.clone(), bytes).map(TypedArray::into_value)
}

impl<'js> Arguments<'js> {
    pub fn get<T: FromJs<'js>>(&self, index: usize) -> Result<T> {
        let value = self.values.get(index).cloned();
        T::from_js(&self.ctx, value.unwrap_or_else(|| Value::new_undefined(self.ctx.clone())))
    }

    pub fn has(&self, index: usize) -> bool {
        self.values.get(index).is_some_and(|value| !value.is_undefined() && !value.is_null())
    }

    /// The items of an array, to be read in the same way.
    pub fn list(&self, index: usize) -> Result<Self> {
        Ok(Self { ctx: self.ctx.clone(), values: self.get(index)? })
    }

    pub fn len(&self) -> usize {
        self.values.len()
    }

    /// A lone surrogate becomes the replacement character.
    pub fn text(&self, index: usize) -> Result<String> {
        let text = self.get::<Coerced<rquickjs::String>>(index)?.0.to_cstring()?;
        Ok(String::from_utf8(text.as_bytes().to_vec()).unwrap_or_else(|error| {
            // A surrogate is three invalid bytes, and only the first is no continuation.
            let replace = |chunk: Utf8Chunk<'_>| {
                [chunk.valid(), if chunk.invalid() == [0xed] { "\u{fffd}" } else { "" }].concat()
            };
            error.as_bytes().utf8_chunks().map(replace).collect()
        }))
    }

    /// A missing argument has no bytes.
    pub fn bytes(&self, index: usize) -> Result<Vec<u8>> {
        let text = self.get::<Option<String>>(index)?.unwrap_or_default();
        BASE64_STANDARD.decode(text).map_err(|error| self.refuse(error))
    }

    pub fn give(&self, value: impl IntoJs<'js>) -> Result<Value<'js>> {
        value.into_js(&self.ctx)
    }

    pub fn give_bytes(&self, bytes: &[u8]) -> Result<Value<'js>> {
        bytes_to_js(&self.ctx, bytes)
    }

    pub fn refuse(&self, why: impl ToString) -> Error {
        Exception::throw_type(&self.ctx, &why.to_string())
    }
}
