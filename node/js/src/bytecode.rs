//! The modules of a program, from their source or from the bytecode of an earlier load.

use rquickjs::{Ctx, Exception, Module, Result, module::WriteOptions};
use starling_worker::Program;

/// Code that begins with this byte, which UTF-8 lacks, has it before the name and before the source of each module.
const SEPARATOR: u8 = 0xff;

/// Declares all modules in their order, and returns the entry. An empty `compiled` gets their bytecode, each after its length.
pub fn declare<'js>(ctx: &Ctx<'js>, program: &Program, compiled: &mut Vec<u8>) -> Result<Module<'js>> {
    let parts = match program.code.strip_prefix(&[SEPARATOR]) {
        Some(modules) => modules.split(|byte| *byte == SEPARATOR).collect(),
        None => vec![program.file.as_bytes(), &program.code[..]],
    };
    let (mut kept, mut written, mut entry) = (&compiled[..], compiled.is_empty().then(Vec::new), None);
    for [name, source] in parts.as_chunks().0 {
        let module = match next(&mut kept) {
            // SAFETY: `append` has written these bytes, in this process or in another of the same executable. The node keeps
            // them under a checksum. The engine copies what it reads.
            #[expect(unsafe_code, reason = "the engine does not validate bytecode")]
            Some(bytecode) => unsafe { Module::load(ctx.clone(), bytecode) }?,
            None => Module::declare(ctx.clone(), *name, *source)?,
        };
        written = written.and_then(|written| append(written, &module));
        entry = entry.or((*name == program.file.as_bytes()).then_some(module));
    }
    written.into_iter().for_each(|written| *compiled = written);
    entry.ok_or_else(|| Exception::throw_reference(ctx, &format!("there is no module {}", program.file)))
}

fn next<'a>(kept: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u32::from_le_bytes(kept.split_off(..4)?.try_into().ok()?);
    kept.split_off(..length as usize)
}

/// A script whose heap has no room for its bytecode still runs.
fn append(mut written: Vec<u8>, module: &Module<'_>) -> Option<Vec<u8>> {
    let bytecode = module.write(WriteOptions::default());
    // The engine may return a part, and leave only this sign of the failure.
    if module.ctx().has_exception() {
        module.ctx().catch();
        return None;
    }
    let bytecode = bytecode.ok()?;
    written.extend(u32::try_from(bytecode.len()).ok()?.to_le_bytes());
    written.extend(bytecode);
    Some(written)
}
