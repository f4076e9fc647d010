// The names that tsc knows in this folder, beside the globals of Workers. It checks each file as a module. So declare
// here what a file takes from the scope that it shares with others, and mark a part's `return` with @ts-expect-error.

/** The functions that Rust provides. */
declare const host: Record<string, (...given: any[]) => any>;

/** What the parts in `lazy/` and `node/` are given: `sharedWithParts` of `lazy.js`. */
declare const api: Record<string, any>;
