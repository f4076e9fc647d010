//! The functions through which a script talks to the node.

use std::{
    cell::RefCell,
    rc::Rc,
    time::{Duration, Instant},
};

use rquickjs::{Ctx, IntoJs, Object, Result, Value};
use starling_worker::{
    Body, BodyMessage, CHUNK_BYTES_MAX, Caching, FIELDS_BYTES_MAX, Failure, Fields, FromWorker, Id, Request,
    Response, Target,
};

use crate::{
    arguments::{Arguments, bytes_to_js, function},
    calls::{Calls, Wait},
    crypto,
    instance::Watch,
    lazy, promises, text,
};

const TEXT_BYTES_MAX: usize = 32 << 10;
const LIFETIMES_MAX: usize = 500;

type OfCall = for<'js> fn(&mut Calls, &Arguments<'js>) -> Result<Option<Id>>;
pub type Pure = for<'js> fn(&Arguments<'js>) -> Result<Value<'js>>;

/// None of these may run JavaScript, since the calls are borrowed. So the API passes them only primitives and arrays.
const OF_CALL: &[(&str, OfCall)] = &[
    ("respond", respond),
    ("fetch", fetch),
    ("pass", |calls, given| sent(calls, &FromWorker::Pass(given.get(0)?))),
    ("fail", |calls, given| {
        let failure = if given.get(2)? { Failure::Tolerated } else { Failure::Exception };
        calls.failures.push((given.get(0)?, failure, given.text(1)?));
        Ok(None)
    }),
    ("hold", |calls, given| {
        calls.hold(given.get(0)?, given.get(1)?);
        Ok(None)
    }),
    ("current", |calls, _| Ok(calls.current)),
    ("print", |calls, given| {
        calls.print(given.text(0)?);
        Ok(None)
    }),
    ("timer", |calls, given| {
        let at = Instant::now() + Duration::from_millis(given.get::<u32>(0)?.into());
        wait(calls, given, calls.current, Wait::Timer(at))
    }),
    ("read", |calls, given| {
        let id = wait(calls, given, calls.current, Wait::Read(given.get(0)?))?;
        sent(calls, &BodyMessage::Read(given.get(0)?).into()).map(|_| id)
    }),
    ("cancel", |calls, given| sent(calls, &BodyMessage::Cancel(given.get(0)?).into())),
    ("serve", |calls, given| wait(calls, given, calls.owner(given.get(0)?), Wait::Serve)),
    ("chunk", chunk),
    ("endWait", |calls, given| Ok(calls.end_wait(given.get(0)?))),
    ("abort", |calls, given| {
        let id = given.get(0)?;
        calls.end_wait(id).map_or(Ok(None), |call| sent(calls, &FromWorker::AbortFetch { call, id }))
    }),
];

pub fn object<'js>(ctx: &Ctx<'js>, calls: &Rc<RefCell<Calls>>, watch: &Rc<Watch>) -> Result<Object<'js>> {
    let host = Object::new(ctx.clone())?;
    for &(name, of_call) in OF_CALL {
        let calls = Rc::clone(calls);
        let native = move |given: &Arguments<'js>| {
            let mut calls = calls.try_borrow_mut().map_err(|_| given.refuse("the API was entered twice"))?;
            given.give(of_call(&mut calls, given)?)
        };
        host.set(name, function(ctx, Box::new(native))?)?;
    }
    for &(name, pure) in text::FUNCTIONS.iter().chain(lazy::FUNCTIONS).chain(promises::FUNCTIONS) {
        host.set(name, function(ctx, Box::new(pure))?)?;
    }
    for &(name, slow) in crypto::FUNCTIONS {
        // The engine counts such a call as one step, and checks the time only after thousands.
        let watch = Rc::clone(watch);
        let native = move |given: &Arguments<'js>| {
            if watch.is_late() { Err(given.refuse("the CPU time is used up")) } else { slow(given) }
        };
        host.set(name, function(ctx, Box::new(native))?)?;
    }
    let watch = Rc::clone(watch);
    host.set("load", function(ctx, Box::new(move |given| watch.spare(|| lazy::load(given))))?)?;
    Ok(host)
}

/// Nothing, bytes, or the id and length of a body that the node serves.
pub fn body_to_js<'js>(ctx: &Ctx<'js>, body: &Body) -> Result<Value<'js>> {
    match body {
        Body::Whole(bytes) if !bytes.is_empty() => bytes_to_js(ctx, bytes),
        Body::Served(id, length) => vec![Some(*id), *length].into_js(ctx),
        Body::Whole(_) | Body::Returned(_) => Ok(Value::new_null(ctx.clone())),
    }
}

fn body(given: &Arguments<'_>, index: usize) -> Result<Body> {
    if !given.has(index) {
        return Ok(Body::EMPTY);
    }
    let parts = given.list(index)?;
    let whole = match parts.text(0)?.as_str() {
        "text" => parts.text(1)?.into_bytes(),
        "bytes" => parts.bytes(1)?,
        "served" => return Ok(Body::Served(parts.get(1)?, parts.get(2)?)),
        _ => return Ok(Body::Returned(parts.get(1)?)),
    };
    bounded(given, "a chunk", whole, CHUNK_BYTES_MAX).map(|whole| Body::Whole(whole.into()))
}

fn bounded<T: AsRef<[u8]>>(given: &Arguments<'_>, what: &str, value: T, bytes_max: usize) -> Result<T> {
    let fits = value.as_ref().len() <= bytes_max;
    fits.then_some(value).ok_or_else(|| given.refuse(format!("{what} may have at most {bytes_max} bytes")))
}

fn fields(given: &Arguments<'_>, index: usize) -> Result<Fields> {
    bounded(given, "headers", given.text(index)?, FIELDS_BYTES_MAX).map(Fields)
}

fn sent(calls: &mut Calls, message: &FromWorker) -> Result<Option<Id>> {
    calls.send(message);
    Ok(None)
}

fn wait(calls: &mut Calls, given: &Arguments<'_>, owner: Option<Id>, wait: Wait) -> Result<Option<Id>> {
    calls.wait(owner, wait).map(Some).map_err(|why| given.refuse(why))
}

fn respond(calls: &mut Calls, given: &Arguments<'_>) -> Result<Option<Id>> {
    let response = Response { status: given.get(1)?, fields: fields(given, 2)?, body: body(given, 3)? };
    sent(calls, &FromWorker::Respond(given.get(0)?, response))
}

fn fetch(calls: &mut Calls, given: &Arguments<'_>) -> Result<Option<Id>> {
    let (owner, named) = (calls.owner(given.get(0)?), given.list(1)?);
    let name = || bounded(given, "a name", named.text(1)?, TEXT_BYTES_MAX);
    let target = match named.text(0)?.as_str() {
        "cache" if named.has(2) => Target::Cache(name()?, Some((named.get(2)?, fields(&named, 3)?))),
        "cache" => Target::Cache(name()?, None),
        "cached" => {
            let (rows, text) =
                (named.list(3)?, |index| bounded(given, "`cf`", named.text(index)?, TEXT_BYTES_MAX));
            let lifetime =
                |index| rows.list(index).and_then(|row| Ok((row.get(0)?..=row.get(1)?, row.get(2)?)));
            let lifetimes_s = (0..rows.len().min(LIFETIMES_MAX)).map(lifetime).collect::<Result<_>>()?;
            Target::Cached(Caching { key: text(1)?, tags: text(2)?, lifetimes_s })
        }
        "assets" => Target::Assets,
        "store" => Target::Store(name()?),
        _ => Target::Network,
    };
    let request = Request {
        method: bounded(given, "a method", given.text(2)?, 64)?,
        url: bounded(given, "a URL", given.text(3)?, TEXT_BYTES_MAX)?,
        fields: fields(given, 4)?,
        body: body(given, 5)?,
    };
    let id = wait(calls, given, owner, Wait::Fetch)?;
    owner.zip(id).into_iter().zip([(target, request)]).for_each(|((call, id), (target, request))| {
        calls.send(&FromWorker::Fetch { call, id, target, request });
    });
    Ok(id)
}

/// Takes the id, then bytes, or nothing for the end, or nothing and an error.
fn chunk(calls: &mut Calls, given: &Arguments<'_>) -> Result<Option<Id>> {
    let id = given.get(0)?;
    let chunk = match (given.has(1), given.has(2)) {
        (true, _) => Ok(Some(bounded(given, "a chunk", given.bytes(1)?, CHUNK_BYTES_MAX)?.into())),
        (false, true) => Err(given.text(2)?.chars().take(500).collect()),
        (false, false) => Ok(None),
    };
    calls.pulled.remove(&id);
    if !given.has(1) {
        calls.end_wait(id);
    }
    sent(calls, &BodyMessage::Chunk(id, chunk).into())
}
