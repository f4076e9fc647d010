// The configuration of a node that a benchmark measures.

import { writeFileSync } from 'node:fs';
import { CERT_FILE, HOST, KEY_FILE } from './certificate.mjs';

/**
 * Writes the configuration, and returns the command. `service` has further keys of the node's only service.
 * @param {{binary: string, name: string, address: string, port: number, origin: string, service?: string}} node
 */
export function configureNode({ binary, name, address, port, origin, service = '' }) {
  const config = `
[node]
name = "${name}"
data = "node-${port}"
http = ["127.0.0.1:0"]
https = ["${address}:${port}"]
admin = ["127.0.0.1:0"]
cert = "${CERT_FILE}"
key = "${KEY_FILE}"

[log]
access = "off"

[[services]]
name = "site"
hosts = ["${HOST}"]
origins = ["http://${origin}"]
${service}
`;
  writeFileSync(`node-${port}.toml`, config);
  return [binary, 'node', '--config', `node-${port}.toml`];
}
