// A Duniter node that consists of Duniter's real WS2P module and an in-memory store.
//
// The first argument is a JSON object: { seed, currency, uuid, port, members, dials }. The node
// reads commands from standard input and prints events to standard output, both as JSON lines.
'use strict';
const { Duplex } = require('stream');
const native = require('./shims');
const { WS2PCluster } = require('duniter/app/modules/ws2p/lib/WS2PCluster');
const {
  WS2PConnection,
  WS2PPubkeyRemoteAuth,
  WS2PPubkeySyncLocalAuth,
} = require('duniter/app/modules/ws2p/lib/WS2PConnection');
const { WS2PRequester } = require('duniter/app/modules/ws2p/lib/WS2PRequester');
const { parsers } = require('duniter/app/lib/common-libs/parsers');
const { BlockDTO } = require('duniter/app/lib/dto/BlockDTO');
const { NewLogger } = require('duniter/app/lib/logger');
const { Key } = require('duniter/app/lib/common-libs/crypto/keyring');

// Standard output is reserved for events.
NewLogger().mute();
const settings = JSON.parse(process.argv[2]);
const seed = Buffer.from(settings.seed, 'hex');
const signer = new native.Ed25519Signator(seed);
const pair = { pub: signer.getPublicKey(), sec: native.seedToSecretKey(seed) };
const { currency } = settings;
const emit = (event, fields) => process.stdout.write(JSON.stringify({ event, ...fields }) + '\n');
process.on('unhandledRejection', (error) =>
  emit('error', { text: String((error && error.stack) || error) }),
);

// The block store.

const blocks = [];
const peers = [];
const newest = () => blocks[blocks.length - 1] || null;
const stamp = (block) => `${block.number}-${block.hash}`;

function storeBlock(block) {
  const last = newest();
  if (blocks[block.number] && blocks[block.number].hash === block.hash) throw 'Block already known';
  if (block.number !== blocks.length || (last && block.previousHash !== last.hash))
    throw `block ${block.number} does not follow`;
  blocks.push(block);
  server.push(block);
  server.push({ bcEvent: 'newHEAD', block });
}

function nextBlock() {
  const last = newest();
  const block = {
    version: 10,
    currency,
    number: blocks.length,
    nonce: 10,
    powMin: 0,
    time: 1500000000,
    medianTime: 1500000000,
    dividend: null,
    unitbase: 0,
    monetaryMass: 0,
    membersCount: 1,
    issuersCount: 1,
    issuersFrame: 1,
    issuersFrameVar: 0,
    issuer: pair.pub,
    previousHash: last ? last.hash : null,
    previousIssuer: last ? last.issuer : null,
    parameters: last ? '' : '0:1:2:3:4:5:6:7:8:9:10:11:12:13:14:15:16:17:18:19',
    identities: [],
    joiners: [],
    actives: [],
    leavers: [],
    revoked: [],
    excluded: [],
    certifications: [],
    transactions: [],
  };
  block.inner_hash = native.sha256(BlockDTO.fromJSONObject(block).getRawInnerPart());
  const signed = `InnerHash: ${block.inner_hash}\nNonce: ${block.nonce}\n`;
  block.signature = signer.sign(signed);
  block.hash = native.sha256(`${signed}${block.signature}\n`);
  return block;
}

// The parts of Duniter's server that the WS2P module uses.

// The module broadcasts every document that is pushed into this stream.
const server = new Duplex({
  objectMode: true,
  read() {},
  write(_, __, done) {
    done();
  },
});
const silent = () => {};
server.setMaxListeners(0);
server.logger = { trace: silent, debug: silent, info: silent, error: silent, warn: silent };
if (process.env.VERBOSE)
  server.logger.warn = (...parts) => process.stderr.write(parts.join(' ') + '\n');
server.conf = {
  currency,
  pair,
  forksize: 100,
  ws2p: {
    privateAccess: true,
    publicAccess: true,
    uuid: settings.uuid,
    maxPublic: settings.maxPublic || 20,
    maxPrivate: 5,
    remotehost: '127.0.0.1',
    remoteport: settings.port,
    privilegedNodes: [],
    // Dial only these keys, or the nodes would soon form a full mesh.
    preferedNodes: settings.dials,
    preferedOnly: true,
  },
};
const byStamp = async (text) => blocks.find((block) => stamp(block) === text) || null;
server.dal = {
  getCurrentBlockOrNull: async () => newest(),
  getFullBlockOf: async (number) => blocks[number] || null,
  getBlockWeHaveItForSure: async (number) => blocks[number],
  getBlocksBetween: async (from, to) => blocks.slice(from, to + 1),
  getAbsoluteBlockInForkWindowByBlockstamp: byStamp,
  getAbsoluteBlockByNumberAndHash: async (number, hash) => byStamp(`${number}-${hash}`),
  isMember: async (key) => (settings.members || []).includes(key),
  setPeerUP: async () => {},
  getWS2Peers: async () => peers,
  findAllPeersBut: async () => peers,
  findReceiversAbove: async () => [],
  idtyDAL: { query: async () => [] },
};
server.BlockchainService = {
  current: async () => newest(),
  requirementsOfIdentities: async () => [],
};
const ownPeer = () => {
  const endpoints = [`WS2P ${settings.uuid} 127.0.0.1 ${settings.port}`];
  const block = newest()
    ? stamp(newest())
    : '0-E3B0C44298FC1C149AFBF4C8996FB92427AE41E4649B934CA495991B7852B855';
  const raw = `Version: 10\nType: Peer\nCurrency: ${currency}\nPublicKey: ${pair.pub}\nBlock: ${block}\nEndpoints:\n${endpoints.join('\n')}\n`;
  return {
    version: 10,
    currency,
    pubkey: pair.pub,
    blockstamp: block,
    endpoints,
    signature: signer.sign(raw),
    status: 'UP',
  };
};
server.PeeringService = { peer: async () => ownPeer() };
server.milestones = async () => ({ totalPages: 0, chunkSize: 250, milestonesPerPage: 50 });

// Documents arrive as text whose last line is the signature. It covers all preceding lines, but in
// a block only the last two.
function receiver(type, parser, forward) {
  return async (raw) => {
    const lines = raw.trimEnd().split('\n');
    const signature = lines.pop();
    const document = parser.syncWrite(raw);
    const text = (type === 'BLOCK' ? lines.slice(-2) : lines).join('\n') + '\n';
    const issuer = document.issuer || document.pubkey || (document.issuers || [])[0];
    if (!native.verify(text, signature, issuer)) {
      emit('forged', { type, raw });
      throw `${type}: wrong signature`;
    }
    forward(document);
    emit('document', { type, issuer, blockstamp: type === 'BLOCK' ? stamp(document) : undefined });
    return document;
  };
}
const seen = new Set();
const relayOnce = (document) => {
  const name = JSON.stringify(document);
  if (seen.has(name)) throw 'already known';
  seen.add(name);
  server.push(document);
};
server.writeRawBlock = receiver('BLOCK', parsers.parseBlock, (block) =>
  storeBlock(BlockDTO.fromJSONObject(block)),
);
server.writeRawIdentity = receiver('IDENTITY', parsers.parseIdentity, relayOnce);
server.writeRawCertification = receiver('CERTIFICATION', parsers.parseCertification, relayOnce);
server.writeRawMembership = receiver('MEMBERSHIP', parsers.parseMembership, relayOnce);
server.writeRawTransaction = receiver('TRANSACTION', parsers.parseTransaction, relayOnce);
server.writeRawPeer = receiver('PEER', parsers.parsePeer, (peer) => {
  peers.push(peer);
  relayOnce(peer);
});

// The WS2P module.

const cluster = WS2PCluster.plugOn(server);
server.on('data', (data) => {
  if (data.ws2p === 'connected') emit('connected', { pubkey: data.to.pubkey });
  if (data.ws2p === 'disconnected') emit('closed', { pubkey: data.peer.pub });
});

const requester = (pubkey) =>
  WS2PRequester.fromConnection(
    cluster.getAllConnections().find((other) => other.pubkey === pubkey),
  );

const commands = {
  // Creates the next block and broadcasts it.
  block: async () => {
    const block = nextBlock();
    storeBlock(block);
    return { blockstamp: stamp(block) };
  },
  // Creates `count` blocks without broadcasting them.
  generate: async ({ count }) => {
    for (let n = 0; n < count; n += 1) blocks.push(nextBlock());
    return { blockstamp: stamp(newest()) };
  },
  // Broadcasts a document.
  push: async ({ document }) => {
    server.push(document);
    return {};
  },
  sign: async ({ text }) => ({ signature: signer.sign(text) }),
  peer: async () => {
    server.push(ownPeer());
    return {};
  },
  dial: async ({ port, pubkey, uuid }) => {
    await cluster.connectToRemoteWS(
      1,
      '127.0.0.1',
      port,
      '',
      cluster.messageHandler,
      pubkey,
      uuid || 'feedbeef',
    );
    return {};
  },
  heads: async () => ({ heads: await cluster.getKnownHeads() }),
  newest: async () => ({ blockstamp: newest() && stamp(newest()) }),
  connections: async () => ({
    keys: cluster.getAllConnections().map((connection) => connection.pubkey),
  }),
  // Sends a request by calling a method of Duniter's requester.
  request: async ({ pubkey, method, params }) => ({
    response: await requester(pubkey)[method](...(params || [])),
  }),
  // Downloads a peer's newer blocks without broadcasting them.
  fetch: async ({ pubkey }) => {
    const more = await requester(pubkey).getBlocks(5000, blocks.length);
    blocks.push(...more.map((block) => BlockDTO.fromJSONObject(block)));
    return { blockstamp: stamp(newest()) };
  },
  // Downloads a peer's chain on a sync link, with a new key and without knowing the currency.
  sync: async ({ port }) => {
    const seed = native.generateRandomSeed();
    const key = new Key(
      new native.Ed25519Signator(seed).getPublicKey(),
      native.seedToSecretKey(seed),
    );
    const handler = { answerToRequest: async () => ({}), handlePushMessage: async () => {} };
    const connection = WS2PConnection.newConnectionToAddress(
      1,
      `ws://127.0.0.1:${port}`,
      handler,
      new WS2PPubkeySyncLocalAuth('', key, '00000000'),
      new WS2PPubkeyRemoteAuth('', key),
    );
    const syncRequester = WS2PRequester.fromConnection(connection);
    const peer = await syncRequester.getPeer();
    const response = await syncRequester.getBlocks(5000, 0);
    connection.close();
    return { currency: peer.currency, count: response.length };
  },
};

let rest = '';
process.stdin.on('data', (text) => {
  const lines = (rest + text).split('\n');
  rest = lines.pop();
  for (const line of lines) {
    const command = JSON.parse(line);
    Promise.resolve(commands[command.do](command)).then(
      (result) => emit('done', { id: command.id, ...result }),
      (error) =>
        emit('failed', { id: command.id, reason: String((error && error.stack) || error) }),
    );
  }
});
process.stdin.on('end', () => process.exit(0));

cluster.listenServerFlow();
cluster
  .listen('127.0.0.1', settings.port)
  .then(() => emit('listening', { pubkey: pair.pub, port: settings.port }));
