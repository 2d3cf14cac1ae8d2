// Runs oidc-provider, a certified OpenID provider that `.ci/run setup` installs in `.tools`, on a free port of
// 127.0.0.1. Exits when standard input is closed.
//
// Prints the issuer URL, then reads one command per line, as a JSON array `[name, argument]`, and replies to each with
// one line of JSON. Every client ID is valid, with the secret `secret`. Other programs can also request tokens:
//
//   curl -u meter-7:secret $ISSUER/token -d grant_type=client_credentials -d algorithm=ES256 -d scope=weir:read
import { constants, createHmac, createPublicKey, generateKeyPair, sign } from 'node:crypto';
import { createServer } from 'node:http';
import { createRequire } from 'node:module';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';

const { resolve } = createRequire(new URL('../.tools/package.json', import.meta.url));
const { Provider } = await import(resolve('oidc-provider'));

const KEY_TYPES = {
  RS256: ['rsa', { modulusLength: 2048 }],
  PS256: ['rsa', { modulusLength: 2048 }],
  ES256: ['ec', { namedCurve: 'P-256' }],
  ES384: ['ec', { namedCurve: 'P-384' }],
  EdDSA: ['ed25519', {}],
};
// Providers publish keys for new algorithms over time. A verifier must skip keys that it does not support.
const UNSUPPORTED_KEY = { kty: 'AKP', alg: 'ML-DSA-44', use: 'sig', kid: 'unsupported', pub: 'AAAA' };

// Issuer URLs often have a path. Nothing is served outside it.
const ISSUER_PATH = '/realms/plant';

const server = createServer((request, response) => {
  if (droppedUrls && !droppedUrls.has(request.url)) {
    droppedUrls.add(request.url);
    return request.socket.destroy();
  }
  // oidc-provider derives its mount path by comparing `originalUrl` with `url`.
  request.originalUrl = request.url;
  request.url = request.url.split(ISSUER_PATH)[1] ?? '/';
  handleRequest(request, response);
});
await new Promise(resolve => server.listen(0, '127.0.0.1', resolve));
const issuer = `http://127.0.0.1:${server.address().port}${ISSUER_PATH}`;

const entries = new Map();
const requestCounts = { discovery: 0, jwks: 0, introspection: 0 };
let responseGate = Promise.resolve();
let openGate = () => {};
let droppedUrls;
let keys = [];
let provider;
let handleRequest;

/** In-memory storage adapter. Its entries survive key rotation, which replaces the `Provider`. */
class Storage {
  constructor(kind) {
    this.kind = kind;
  }
  async upsert(id, entry) {
    entries.set(`${this.kind} ${id}`, entry);
  }
  async destroy(id) {
    entries.delete(`${this.kind} ${id}`);
  }
  async find(id) {
    if (this.kind !== 'Client') return entries.get(`${this.kind} ${id}`);
    const grants = { grant_types: ['client_credentials'], response_types: [], redirect_uris: [] };
    return { client_id: id, client_secret: 'secret', ...grants };
  }
}

/** Generates a private key in JWK format. */
async function generateKey(alg) {
  const { privateKey } = await promisify(generateKeyPair)(...KEY_TYPES[alg]);
  return { ...privateKey.export({ format: 'jwk' }), alg, use: 'sig', kid: crypto.randomUUID() };
}

function createProvider({ include_alg }) {
  provider = new Provider(issuer, {
    adapter: Storage,
    jwks: { keys },
    clientDefaults: { id_token_signed_response_alg: 'RS256' },
    extraTokenClaims: context => context?.oidc.body.tenant && { tenant: context.oidc.body.tenant },
    ttl: { Grant: 600, ClientCredentials: ({ oidc }) => Number(oidc.body.lifetime_s ?? 600) },
    features: {
      clientCredentials: { enabled: true },
      devInteractions: { enabled: false },
      introspection: { enabled: true, allowedPolicy: () => true },
      revocation: { enabled: true, allowedPolicy: () => true },
      resourceIndicators: {
        enabled: true,
        defaultResource: () => 'urn:weir',
        getResourceServerInfo: ({ oidc: { body } }) => ({
          audience: body.audience ?? 'weir',
          scope: body.scope ?? '',
          accessTokenFormat: body.algorithm ? 'jwt' : 'opaque',
          jwt: body.algorithm && { sign: { alg: body.algorithm } },
        }),
      },
    },
  });
  provider.use(async (context, next) => {
    await next();
    const { route } = context.oidc ?? {};
    if (route in requestCounts) {
      requestCounts[route]++;
      await responseGate;
    }
    if (route === 'jwks') {
      const published = [UNSUPPORTED_KEY, ...context.body.keys];
      context.body = { keys: include_alg ? published : published.map(({ alg, ...key }) => key) };
    }
  });
  handleRequest = provider.callback();
}

async function post(path, client, fields) {
  const authorization = `Basic ${btoa(`${client}:secret`)}`;
  const body = new URLSearchParams(Object.entries(fields).filter(([, value]) => value !== null));
  const response = await fetch(issuer + path, { method: 'POST', headers: { authorization }, body });
  const text = await response.text();
  if (!response.ok) throw new Error(`${path}: ${response.status} ${text}`);
  return text;
}

const PSS = { padding: constants.RSA_PKCS1_PSS_PADDING, saltLength: constants.RSA_PSS_SALTLEN_DIGEST };
const signWith = key => text => {
  const hash = key.alg === 'EdDSA' ? null : `sha${key.alg.slice(2)}`;
  const options = { key, format: 'jwk', dsaEncoding: 'ieee-p1363', ...(key.alg.startsWith('PS') && PSS) };
  return sign(hash, Buffer.from(text), options);
};
const hmacWith = secret => text => createHmac('sha256', secret).update(text).digest();

/** Returns, for a forged token, the key and the algorithm to name in its header, and the signing function. */
async function signer(signature) {
  const published = alg => keys.find(key => key.alg === alg);
  const rsa = published('RS256');
  const spki = format => createPublicKey({ key: rsa, format: 'jwk' }).export({ type: 'spki', format });
  switch (signature) {
    case 'unsigned':
      return [rsa, 'none', () => Buffer.of()];
    case 'unpublished_key':
      return [published('ES256'), 'ES256', signWith(await generateKey('ES256'))];
    case 'public_pem_as_secret':
      return [rsa, 'HS256', hmacWith(spki('pem'))];
    case 'public_der_as_secret':
      return [rsa, 'HS256', hmacWith(spki('der'))];
    case 'modulus_as_secret':
      return [rsa, 'HS256', hmacWith(Buffer.from(rsa.n, 'base64url'))];
    default:
      return [published(signature), signature, signWith(published(signature))];
  }
}

const commands = {
  /** Requests a token from the token endpoint: a JWT if `algorithm` is given, otherwise an opaque token. */
  async token({ client, ...fields }) {
    const text = await post('/token', client, { grant_type: 'client_credentials', ...fields });
    return JSON.parse(text).access_token;
  },

  /** Builds a token that the provider did not issue. Times are in seconds from now. Null fields are omitted. */
  async forge({ signature, header, claims }) {
    const [{ kid }, alg, signText] = await signer(signature);
    const now = Math.floor(Date.now() / 1000);
    const encode = part =>
      Buffer.from(
        JSON.stringify(part, (name, value) => {
          if (value === null) return undefined;
          return ['iat', 'nbf', 'exp'].includes(name) ? now + value : value;
        }),
      ).toString('base64url');
    const payload = { iss: issuer, aud: 'weir', sub: 'forger', iat: 0, exp: 600, ...claims };
    const text = `${encode({ typ: 'at+jwt', alg, kid, ...header })}.${encode(payload)}`;
    return `${text}.${signText(text).toString('base64url')}`;
  },

  /** Stores an opaque token with these fields, as the provider's other grant types would. */
  async store_token({ kind, fields }) {
    const grant = new provider.Grant({ accountId: 'user', clientId: 'client' });
    const owner = { accountId: 'user', clientId: 'client', grantId: await grant.save() };
    return new provider[kind]({ ...owner, expiresIn: 600, ...fields }).save();
  },

  async revoke(token) {
    await post('/token/revocation', 'revoker', { token });
  },

  /** Generates new keys, which sign all tokens issued afterward. */
  async rotate_keys({ retain_old_keys, include_alg }) {
    keys = [...(await Promise.all(Object.keys(KEY_TYPES).map(generateKey))), ...(retain_old_keys ? keys : [])];
    createProvider({ include_alg });
  },

  /** Delays the responses to discovery, JWKS and introspection requests until `release`. */
  hold() {
    responseGate = new Promise(resolve => {
      openGate = resolve;
    });
  },
  release() {
    openGate();
  },

  /** Closes the connection of the next request for each URL, without a response. */
  drop_next_requests() {
    droppedUrls = new Set();
  },

  counts: () => requestCounts,
};

await commands.rotate_keys({ include_alg: true });
console.log(JSON.stringify(issuer));
for await (const line of createInterface({ input: process.stdin })) {
  const [name, argument] = JSON.parse(line);
  console.log(JSON.stringify((await commands[name](argument)) ?? null));
}
process.exit();
