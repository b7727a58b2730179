// The OpenID provider of TestSingleSignOnGuide: oidc-provider, which keeps profile claims at UserInfo.
// Arguments: its address, a PEM file with its key and certificate, and the redirect addresses.
// The cookie "person" stands for the login form. POST /rotate replaces the signing key, and
// POST /groups?person=P&group=G... changes a person's groups.
const { generateKeyPairSync, randomUUID } = require('crypto')
const { readFileSync } = require('fs')
const https = require('https')

const [addr, pem, ...redirects] = process.argv.slice(2)
const people = {
  'id-1': { preferred_username: 'ann', groups: ['staff', 'contractors'] },
  'id-2': { preferred_username: 'bob', groups: ['platform'] },
  'id-3': { preferred_username: 'admin', groups: [] },
  admin: { preferred_username: 'somebody', groups: [] },
  reports: { groups: ['staff', 'contractors'] },
}

function configuration() {
  const key = generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ format: 'jwk' })
  const program = { grant_types: ['client_credentials'], response_types: [], redirect_uris: [] }
  return {
    jwks: { keys: [{ ...key, kid: randomUUID() }] },
    cookies: { keys: ['test'] },
    clients: [
      { client_id: 'karst-console', client_secret: 'SECRET', redirect_uris: redirects },
      { client_id: 'reports', client_secret: 'SECRET', ...program },
    ],
    claims: { profile: ['preferred_username'], email: ['email'], groups: ['groups'] },
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, ...people[sub] }) }),
    extraTokenClaims: (_, token) => (token.kind === 'ClientCredentials' ? people[token.clientId] : undefined),
    features: {
      devInteractions: { enabled: false },
      clientCredentials: { enabled: true },
      resourceIndicators: {
        defaultResource: (_, client) => (client.clientId === 'reports' ? 'urn:kafka' : undefined),
        getResourceServerInfo: () => ({ scope: '', audience: 'kafka', accessTokenFormat: 'jwt' }),
      },
    },
  }
}

async function logIn(provider, req, res) {
  const { params } = await provider.interactionDetails(req, res)
  const accountId = /person=([^;]*)/.exec(req.headers.cookie)[1]
  const grant = new provider.Grant({ accountId, clientId: params.client_id })
  grant.addOIDCScope(params.scope)
  await provider.interactionFinished(req, res, { login: { accountId }, consent: { grantId: await grant.save() } })
}

async function main() {
  const { Provider } = await import('oidc-provider')
  const issuer = new URL('https://' + addr)
  let provider = new Provider(issuer.origin, configuration())
  https.createServer({ key: readFileSync(pem), cert: readFileSync(pem) }, (req, res) => {
    const { pathname, searchParams } = new URL(req.url, issuer)
    if (pathname.startsWith('/interaction/')) return logIn(provider, req, res)
    if (pathname === '/rotate') provider = new Provider(issuer.origin, configuration())
    else if (pathname === '/groups') people[searchParams.get('person')].groups = searchParams.getAll('group')
    else return provider.callback()(req, res)
    res.end()
  }).listen(issuer.port, issuer.hostname)
}
main()
