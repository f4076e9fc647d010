// kinds.mjs SUITE: prints what the results do not carry: [{ id, suite, kind, depends_on, browser_only, responses }].
import path from 'node:path'
import { pathToFileURL } from 'node:url'

const load = async file => (await import(pathToFileURL(path.resolve(process.argv[2], 'tests', file)))).default
// The suite's command line adds the tests of Surrogate-Control by hand, too.
const suites = [...await load('index.mjs'), await load('surrogate-control.mjs')]
// In a date field a number is seconds from now.
const written = (name, value) => Number.isInteger(value) && /^(date|expires|last-modified)$/i.test(name)
  ? new Date(Date.now() + 1000 * value).toUTCString()
  : String(value)
console.log(JSON.stringify(suites.flatMap(suite => suite.tests.map(test => ({
  id: test.id,
  suite: suite.id,
  kind: test.kind ?? 'required',
  depends_on: test.depends_on ?? [],
  browser_only: test.browser_only ?? false,
  responses: test.requests.map(request => [
    request.response_status?.[0] ?? 200,
    (request.response_headers ?? []).map(([name, value]) => [name, written(name, value)])
  ])
})))))
