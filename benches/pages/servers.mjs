// The servers and their configurations. Each program runs once, on a port of its own for both protocols.

import { writeFileSync } from 'node:fs';
import { CERT_FILE, HOST, KEY_FILE } from './certificate.mjs';
import { EDGE_ADDRESS } from './network.mjs';
import { configureNode } from './node.mjs';
import { ASSET_CACHE_CONTROL, DOCUMENT_CACHE_CONTROL, FILES_DIR, ORIGIN_PORT } from './origin.mjs';
import { startListener } from './processes.mjs';
import { PAGES, PRIVATE_PATH } from './site.mjs';

/**
 * @import { Options } from './options.mjs'
 * @typedef {'h2' | 'h3'} Protocol
 * @typedef {(typeof SERVERS)[number]} Server A program, reached over one protocol.
 * @typedef {(port: number, options: Options) => string[]} Configure Writes a configuration, and returns the command.
 */

const ORIGIN = `127.0.0.1:${ORIGIN_PORT}`;

/** @type {{program: string, port: number, protocols: Protocol[], isPeer: boolean, configure: Configure}[]} */
const PROGRAMS = [
  { program: 'starling', port: 8441, protocols: ['h2', 'h3'], isPeer: false, configure: starling },
  { program: 'baseline', port: 8442, protocols: ['h2', 'h3'], isPeer: false, configure: baseline },
  { program: 'nginx', port: 8443, protocols: ['h2'], isPeer: true, configure: nginx },
  { program: 'caddy', port: 8444, protocols: ['h2', 'h3'], isPeer: true, configure: caddy },
  { program: 'h2o', port: 8445, protocols: ['h2'], isPeer: true, configure: h2o },
];

export const SERVERS = PROGRAMS.flatMap(({ program, port, protocols, isPeer }) =>
  protocols.map((protocol) => ({ name: `${program}-${protocol}`, program, port, protocol, isPeer })),
);

/**
 * Starts the programs of the selected servers, and returns their ports.
 * @param {Options} options
 */
export async function startServers(options) {
  const selected = PROGRAMS.filter(({ program }) => options.servers.some((server) => server.program === program));
  for (const { program, port, configure } of selected) {
    await startListener(configure(port, options), { host: EDGE_ADDRESS, port }, `${options.out}/${program}.log`);
  }
  return selected.map(({ port }) => port);
}

/** @type {Configure} */
function starling(port, options) {
  const { starling: binary, service } = options;
  return configureNode({ binary, name: 'page-loads', address: EDGE_ADDRESS, port, origin: ORIGIN, service });
}

/** @type {Configure} */
function baseline(port, options) {
  if (!options.against) throw new Error('the baseline needs --against');
  return starling(port, { ...options, starling: options.against, service: '' });
}

/** @type {Configure} */
function nginx(port) {
  const config = `
daemon off;
pid nginx.pid;
events {}
http {
  access_log off;
  client_body_temp_path nginx-temp;
  fastcgi_temp_path nginx-temp;
  proxy_temp_path nginx-temp;
  scgi_temp_path nginx-temp;
  uwsgi_temp_path nginx-temp;
  proxy_cache_path nginx-cache keys_zone=objects:1m inactive=1d;
  upstream origin { server ${ORIGIN}; keepalive 8; }
  server {
    listen ${EDGE_ADDRESS}:${port} ssl http2;
    ssl_certificate ${CERT_FILE};
    ssl_certificate_key ${KEY_FILE};
    ssl_protocols TLSv1.3;
    ssl_buffer_size 4k;
    gzip on;
    gzip_comp_level 6;
    gzip_types text/css text/javascript application/json;
    gzip_vary on;
    proxy_cache objects;
    proxy_http_version 1.1;
    proxy_set_header Connection "";
    location / { proxy_pass http://origin; }
  }
}`;
  writeFileSync('nginx.conf', config);
  return ['nginx', '-p', process.cwd(), '-c', 'nginx.conf', '-e', 'stderr'];
}

/** @type {Configure} */
function caddy(port) {
  const config = `
{
  admin off
  auto_https off
}
https://${HOST}:${port} {
  bind ${EDGE_ADDRESS}
  tls ${CERT_FILE} ${KEY_FILE}
  encode {
    gzip 6
  }
  root * ${FILES_DIR}
  handle ${PRIVATE_PATH} {
    reverse_proxy ${ORIGIN}
  }
  handle /*.html {
    header Cache-Control "${DOCUMENT_CACHE_CONTROL}"
    file_server
  }
  handle {
    header Cache-Control "${ASSET_CACHE_CONTROL}"
    file_server
  }
}`;
  writeFileSync('Caddyfile', config);
  return ['caddy', 'run', '--config', 'Caddyfile'];
}

/** @type {Configure} */
function h2o(port) {
  /** @type {Record<string, object>} */
  const paths = { '/': { 'file.dir': FILES_DIR, 'header.set': `cache-control: ${ASSET_CACHE_CONTROL}` } };
  for (const { path } of PAGES) {
    paths[path] = { 'file.file': FILES_DIR + path, 'header.set': `cache-control: ${DOCUMENT_CACHE_CONTROL}` };
  }
  paths[PRIVATE_PATH] = { 'proxy.reverse.url': `http://${ORIGIN}${PRIVATE_PATH}` };

  const ssl = { 'certificate-file': CERT_FILE, 'key-file': KEY_FILE, 'ocsp-update-interval': 0 };
  const config = {
    user: 'nobody',
    // The default handler is a script that only an installed package has.
    'crash-handler': '/bin/cat',
    listen: { host: EDGE_ADDRESS, port, ssl },
    compress: { br: 5, gzip: 6 },
    'http2-latency-optimization-min-rtt': 10,
    hosts: { [HOST]: { paths } },
  };
  writeFileSync('h2o.json', JSON.stringify(config, null, 2));
  return ['h2o', '--conf', 'h2o.json'];
}
