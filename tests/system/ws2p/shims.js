// Replaces Duniter's native cryptography, which needs a compiler, and stubs the dependencies that
// its WS2P module loads but does not use here, such as the database and the web server.
'use strict';
const Module = require('module');
const crypto = require('crypto');
const nacl = require('tweetnacl');
const bs58 = require('bs58').default || require('bs58');

const bytes = (text) => new Uint8Array(Buffer.from(text, 'utf8'));

class Ed25519Signator {
  // A seed as bytes, or a secret key in Base58.
  constructor(secret) {
    this.pair =
      typeof secret === 'string'
        ? nacl.sign.keyPair.fromSecretKey(new Uint8Array(bs58.decode(secret)))
        : nacl.sign.keyPair.fromSeed(new Uint8Array(secret));
  }
  getPublicKey() {
    return bs58.encode(this.pair.publicKey);
  }
  sign(text) {
    return Buffer.from(nacl.sign.detached(bytes(text), this.pair.secretKey)).toString('base64');
  }
}

function verify(text, signature, key) {
  try {
    return nacl.sign.detached.verify(
      bytes(text),
      new Uint8Array(Buffer.from(signature, 'base64')),
      new Uint8Array(bs58.decode(key)),
    );
  } catch (_) {
    return false;
  }
}

const native = {
  Ed25519Signator,
  verify,
  sha256: (text) => crypto.createHash('sha256').update(text).digest('hex').toUpperCase(),
  generateRandomSeed: () => crypto.randomBytes(32),
  seedToSecretKey: (seed) =>
    bs58.encode(nacl.sign.keyPair.fromSeed(new Uint8Array(seed)).secretKey),
  Wot: class {},
};

// A stub that has every property and can be called or constructed.
const anything = new Proxy(function () {}, {
  get(target, name) {
    if (name === 'prototype') return target.prototype;
    if (name === Symbol.toPrimitive) return () => '';
    return name === '__esModule' ? undefined : anything;
  },
  apply: () => anything,
  construct: () => ({}),
});

const load = Module._load;
Module._load = function (request, parent, ...rest) {
  const from = (parent && parent.filename) || '';
  if (request === '../native' && /neon/.test(from)) return native;
  try {
    return load.call(this, request, parent, ...rest);
  } catch (error) {
    const isOmitted =
      error.code === 'MODULE_NOT_FOUND' &&
      !request.startsWith('.') &&
      /node_modules.duniter./.test(from);
    if (!isOmitted) throw error;
    return anything;
  }
};

module.exports = native;
