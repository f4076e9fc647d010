// The certificate that all servers present.

import { X509Certificate, createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { shell } from './processes.mjs';

export const HOST = 'site.test';
export const CERT_FILE = 'cert.pem';
export const KEY_FILE = 'key.pem';

export function createCertificate() {
  shell(`openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ${KEY_FILE} -out ${CERT_FILE} \
    -subj /CN=${HOST} -addext subjectAltName=DNS:${HOST}`);
}

/** Returns the hash by which Chromium trusts the certificate. */
export function publicKeyHash() {
  const key = new X509Certificate(readFileSync(CERT_FILE)).publicKey.export({ type: 'spki', format: 'der' });
  return createHash('sha256').update(key).digest('base64');
}
