// One node of Duniter: its own WS2P module, with a small store in memory in place of the rest.
//
// Settings come as JSON in the first argument: { seed, currency, uuid, port, members, dials }. What happens is told on standard output, one
// JSON object a line; commands are read from standard input in the same form.
'use strict';
const { Duplex } = require('stream');
const native = require('./shims');
const { WS2PCluster } = require('duniter/app/modules/ws2p/lib/WS2PCluster');
const {
  WS2PConnection, WS2PPubkeyRemoteAuth, WS2PPubkeySyncLocalAuth,
} = require('duniter/app/modules/ws2p/lib/WS2PConnection');
const { WS2PRequester } = require('duniter/app/modules/ws2p/lib/WS2PRequester');
const { parsers } = require('duniter/app/lib/common-libs/parsers');
const { BlockDTO } = require('duniter/app/lib/dto/BlockDTO');
const { NewLogger } = require('duniter/app/lib/logger');
const { Key } = require('duniter/app/lib/common-libs/crypto/keyring');

// Standard output is for what is told here.
NewLogger().mute();
const settings = JSON.parse(process.argv[2]);
const seed = Buffer.from(settings.seed, 'hex');
const signer = new native.Ed25519Signator(seed);
const pair = { pub: signer.getPublicKey(), sec: native.seedToSecretKey(seed) };
const { currency } = settings;
const tell = (event, fields) => process.stdout.write(JSON.stringify({ event, ...fields }) + '\n');
process.on('unhandledRejection', (error) => tell('trouble', { text: String(error && error.stack || error) }));

// ---- the store ----

const blocks = [];
const peers = [];
const newest = () => blocks[blocks.length - 1] || null;
const stamp = (block) => `${block.number}-${block.hash}`;

function keep(block) {
  const last = newest();
  if (blocks[block.number] && blocks[block.number].hash === block.hash) throw 'Block already known';
  if (block.number !== blocks.length || (last && block.previousHash !== last.hash)) throw `block ${block.number} does not follow`;
  blocks.push(block);
  server.push(block);
  server.push({ bcEvent: 'newHEAD', block });
}

function nextBlock() {
  const last = newest();
  const block = {
    version: 10, currency, number: blocks.length, nonce: 10, powMin: 0, time: 1500000000, medianTime: 1500000000,
    dividend: null, unitbase: 0, monetaryMass: 0, membersCount: 1, issuersCount: 1, issuersFrame: 1, issuersFrameVar: 0,
    issuer: pair.pub, previousHash: last ? last.hash : null, previousIssuer: last ? last.issuer : null,
    parameters: last ? '' : '0:1:2:3:4:5:6:7:8:9:10:11:12:13:14:15:16:17:18:19',
    identities: [], joiners: [], actives: [], leavers: [], revoked: [], excluded: [], certifications: [], transactions: [],
  };
  block.inner_hash = native.sha256(BlockDTO.fromJSONObject(block).getRawInnerPart());
  const signed = `InnerHash: ${block.inner_hash}\nNonce: ${block.nonce}\n`;
  block.signature = signer.sign(signed);
  block.hash = native.sha256(`${signed}${block.signature}\n`);
  return block;
}

// ---- what the module sees of Duniter ----

// What is pushed into it goes out to all connections.
const server = new Duplex({ objectMode: true, read() {}, write(_, __, done) { done(); } });
const silent = () => {};
server.setMaxListeners(0);
server.logger = { trace: silent, debug: silent, info: silent, error: silent, warn: silent };
if (process.env.VERBOSE) server.logger.warn = (...all) => process.stderr.write(all.join(' ') + '\n');
server.conf = {
  currency, pair, forksize: 100,
  ws2p: {
    privateAccess: true, publicAccess: true, uuid: settings.uuid, maxPublic: settings.maxPublic || 20, maxPrivate: 5,
    remotehost: '127.0.0.1', remoteport: settings.port, privilegedNodes: [],
    // It dials nobody else, or all would soon be linked with all.
    preferedNodes: settings.dials, preferedOnly: true,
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
server.BlockchainService = { current: async () => newest(), requirementsOfIdentities: async () => [] };
const ownPeer = () => {
  const endpoints = [`WS2P ${settings.uuid} 127.0.0.1 ${settings.port}`];
  const block = newest() ? stamp(newest()) : '0-E3B0C44298FC1C149AFBF4C8996FB92427AE41E4649B934CA495991B7852B855';
  const raw = `Version: 10\nType: Peer\nCurrency: ${currency}\nPublicKey: ${pair.pub}\nBlock: ${block}\nEndpoints:\n${endpoints.join('\n')}\n`;
  return { version: 10, currency, pubkey: pair.pub, blockstamp: block, endpoints, signature: signer.sign(raw), status: 'UP' };
};
server.PeeringService = { peer: async () => ownPeer() };
server.milestones = async () => ({ totalPages: 0, chunkSize: 250, milestonesPerPage: 50 });

// Documents come as signed text. Everything under the last line is signed; of a block, only its last two lines.
function receiver(type, parser, forward) {
  return async (raw) => {
    const lines = raw.trimEnd().split('\n');
    const signature = lines.pop();
    const document = parser.syncWrite(raw);
    const text = (type === 'BLOCK' ? lines.slice(-2) : lines).join('\n') + '\n';
    const issuer = document.issuer || document.pubkey || (document.issuers || [])[0];
    if (!native.verify(text, signature, issuer)) {
      tell('forged', { type, raw });
      throw `${type}: wrong signature`;
    }
    forward(document);
    tell('document', { type, issuer, blockstamp: type === 'BLOCK' ? stamp(document) : undefined });
    return document;
  };
}
const seen = new Set();
const once = (document) => {
  const name = JSON.stringify(document);
  if (seen.has(name)) throw 'already known';
  seen.add(name);
  server.push(document);
};
server.writeRawBlock = receiver('BLOCK', parsers.parseBlock, (block) => keep(BlockDTO.fromJSONObject(block)));
server.writeRawIdentity = receiver('IDENTITY', parsers.parseIdentity, once);
server.writeRawCertification = receiver('CERTIFICATION', parsers.parseCertification, once);
server.writeRawMembership = receiver('MEMBERSHIP', parsers.parseMembership, once);
server.writeRawTransaction = receiver('TRANSACTION', parsers.parseTransaction, once);
server.writeRawPeer = receiver('PEER', parsers.parsePeer, (peer) => { peers.push(peer); once(peer); });

// ---- the module ----

const cluster = WS2PCluster.plugOn(server);
server.on('data', (data) => {
  if (data.ws2p === 'connected') tell('connected', { pubkey: data.to.pubkey });
  if (data.ws2p === 'disconnected') tell('closed', { pubkey: data.peer.pub });
});

const requester = (pubkey) =>
  WS2PRequester.fromConnection(cluster.getAllConnections().find((one) => one.pubkey === pubkey));

const commands = {
  // The next block of this node, for all to hear.
  block: async () => { const block = nextBlock(); keep(block); return { blockstamp: stamp(block) }; },
  // The same, told to nobody.
  quietly: async ({ count }) => {
    for (let n = 0; n < count; n += 1) blocks.push(nextBlock());
    return { blockstamp: stamp(newest()) };
  },
  // A document of this node's key, as an object that goes out to all.
  push: async ({ document }) => { server.push(document); return {}; },
  sign: async ({ text }) => ({ signature: signer.sign(text) }),
  peer: async () => { server.push(ownPeer()); return {}; },
  dial: async ({ port, pubkey, uuid }) => {
    await cluster.connectToRemoteWS(1, '127.0.0.1', port, '', cluster.messageHandler, pubkey, uuid || 'feedbeef');
    return {};
  },
  heads: async () => ({ heads: await cluster.getKnownHeads() }),
  newest: async () => ({ blockstamp: newest() && stamp(newest()) }),
  connections: async () => ({ keys: cluster.getAllConnections().map((connection) => connection.pubkey) }),
  // A request to a peer, by the name of the requester's method.
  ask: async ({ pubkey, method, params }) => ({ answer: await requester(pubkey)[method](...(params || [])) }),
  // All blocks of a peer from here on, told to nobody.
  fetch: async ({ pubkey }) => {
    const more = await requester(pubkey).getBlocks(5000, blocks.length);
    blocks.push(...more.map((block) => BlockDTO.fromJSONObject(block)));
    return { blockstamp: stamp(newest()) };
  },
  // The same as a stranger that does not even know the currency, on a link for that.
  sync: async ({ port }) => {
    const seed = native.generateRandomSeed();
    const key = new Key(new native.Ed25519Signator(seed).getPublicKey(), native.seedToSecretKey(seed));
    const handler = { answerToRequest: async () => ({}), handlePushMessage: async () => {} };
    const connection = WS2PConnection.newConnectionToAddress(
      1, `ws://127.0.0.1:${port}`, handler, new WS2PPubkeySyncLocalAuth('', key, '00000000'), new WS2PPubkeyRemoteAuth('', key),
    );
    const all = WS2PRequester.fromConnection(connection);
    const peer = await all.getPeer();
    const answer = await all.getBlocks(5000, 0);
    connection.close();
    return { currency: peer.currency, count: answer.length };
  },
};

let rest = '';
process.stdin.on('data', (text) => {
  const lines = (rest + text).split('\n');
  rest = lines.pop();
  for (const line of lines) {
    const command = JSON.parse(line);
    Promise.resolve(commands[command.do](command)).then(
      (result) => tell('done', { id: command.id, ...result }),
      (error) => tell('failed', { id: command.id, why: String(error && error.stack || error) }),
    );
  }
});
process.stdin.on('end', () => process.exit(0));

cluster.listenServerFlow();
cluster.listen('127.0.0.1', settings.port).then(() => tell('listening', { pubkey: pair.pub, port: settings.port }));
