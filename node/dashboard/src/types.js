// The types that several files share.

/**
 * @typedef {import('preact').ComponentChildren} Children
 * @typedef {Record<string, any>} Values A table of TOML, or the draft of one in a form.
 * @typedef {Record<string, string>} Route The page and the parameters in the URL's fragment.
 * @typedef {{ currentTarget: HTMLInputElement }} FieldEvent
 *
 * @typedef {object} Key A key of a definition, as `schemaOf` returns it.
 * @property {string} path
 * @property {string} name
 * @property {string} label
 * @property {'value' | 'list' | 'table' | 'tables'} shape
 * @property {Key[]} keys
 *
 * @typedef {object} Site
 * @property {string} name
 * @property {string[]} hosts
 * @property {string[]} origins
 * @property {Values} [config] Only somebody who may change the site gets its definition.
 *
 * @typedef {object} Mesh What all pages know.
 * @property {Site[]} [services]
 * @property {boolean} isLimited Whether the caller has only some sites.
 * @property {(scope: string) => boolean} may
 */

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row) => Children} cell
 * @property {string} [kind] The class of its cells.
 * @property {(row: Row) => string | number | undefined} [sortBy] It makes the title a button that sorts.
 * @property {boolean} [isSite] The column names a site, so a site's own page leaves it out.
 */

/**
 * @template Data
 * @typedef {{ data?: Data, error?: Error & { status?: number } }} Poll
 */

export {};
