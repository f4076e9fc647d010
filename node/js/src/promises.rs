//! Tells `web/node/async_hooks.js` of new promises, once it has asked for that.

use std::rc::Rc;

use rquickjs::{Function, Result, Runtime, Value, promise::PromiseHookType};

use crate::{arguments::Arguments, host::Pure, instance::Watch};

pub const FUNCTIONS: &[(&str, Pure)] =
    &[("observePromises", observe), ("isPromise", |given| given.give(given.get::<Value>(0)?.is_promise()))];

pub fn hook(runtime: &Runtime, watch: Rc<Watch>) {
    runtime.set_promise_hook(Some(Box::new(move |ctx, event, promise, parent| {
        let is_adopting = match event {
            PromiseHookType::Init if parent.is_undefined() => false,
            PromiseHookType::Before => true,
            _ => return,
        };
        let Some(observer) = ctx.userdata::<Function>().map(|observer| observer.clone()) else { return };
        // A hook cannot throw. So after one interruption it stays off, and the next one ends the call.
        if !watch.is_interrupted.get() && observer.call::<_, ()>((promise, is_adopting)).is_err() {
            ctx.catch();
        }
    })));
}

fn observe<'js>(given: &Arguments<'js>) -> Result<Value<'js>> {
    given.ctx.store_userdata(given.get::<Function>(0)?).map_err(|error| given.refuse(error))?;
    given.give(())
}
