"""Service accounts, their tokens, and access reviews."""
import json
from urllib.parse import urlsplit

import jwt
from notation import case, eventually, expect, refused, same

ACCOUNT, ROOT_CA = '/var/run/secrets/kubernetes.io/serviceaccount', 'configmaps/kube-root-ca.crt'
TOKEN = '''volumes: [{name: v, projected: {sources: [{serviceAccountToken: {path: token, %s}}]}}],
    main.volumeMounts: [{name: v, mountPath: /v, readOnly: true}]'''


def user_of(t, token, account):
    status = t.create('tokenreviews', {'spec': {'token': token}})['status']
    expect(status, 'authenticated: true, error: null, user.username: <name>', name=f'system:serviceaccount:{t.ns}:{account}')
    same(set(status['user']['groups']), {'system:authenticated', 'system:serviceaccounts', f'system:serviceaccounts:{t.ns}'})
    return status['user']


@case('service_accounts', 'mount an API token')
def _(t):
    t.create('serviceaccounts/a')
    pod = t.start('a', 'serviceAccountName: a, restartPolicy: Never')
    token, ca, ns = (t.kubectl(f'exec a -- cat {ACCOUNT}/{name}') for name in ('token', 'ca.crt', 'namespace'))
    same((ca, ns), (t.get(ROOT_CA)['data']['ca.crt'], t.ns))
    node = t.get(f"nodes/{pod['spec']['nodeName']}")['metadata']
    extra = {'credential-id': '~^JTI=', 'pod-name': 'a', 'pod-uid': pod['metadata']['uid'], 'node-name': node['name'], 'node-uid': node['uid']}
    expect(user_of(t, token, 'a')['extra'], {f'authentication.kubernetes.io/{key}': [value] for key, value in extra.items()})


@case('service_accounts', 'mount projected')
def _(t):
    user_of(t, t.output('cat /v/token', TOKEN % 'expirationSeconds: 3600'), 'default')


@case('service_accounts', 'successful TokenReview')
def _(t):
    t.create('serviceaccounts/a')
    request = {'apiVersion': 'authentication.k8s.io/v1', 'kind': 'TokenRequest', 'spec': {}}
    user_of(t, t.request('POST', 'serviceaccounts/a/token', request)['status']['token'], 'a')


@case('service_accounts', 'opting out')
def _(t):
    for of_account in 'null', 'true', 'false':
        t.create(f'serviceaccounts/is-{of_account}', f'automountServiceAccountToken: {of_account}')
        for of_pod in 'null', 'true', 'false':
            pod = t.pod(f'{of_account}-{of_pod}', f'serviceAccountName: is-{of_account}, automountServiceAccountToken: {of_pod}, schedulerName: absent')
            is_mounted = (of_account if of_pod == 'null' else of_pod) != 'false'
            expect(pod['spec']['containers'][0], {'volumeMounts': [{'mountPath': ACCOUNT}] if is_mounted else None})


@case('service_accounts', 'kube-root-ca.crt')
def _(t):
    data = t.get(ROOT_CA, 'data: {ca.crt: ~BEGIN CERTIFICATE}')['data']
    t.delete(ROOT_CA)
    t.until(ROOT_CA, {'data': data})
    t.update(ROOT_CA, "data: {ca.crt: ''}")
    t.until(ROOT_CA, {'data': data})


@case('service_accounts', 'OIDC discovery')
def _(t):
    def fetch(url):
        url = urlsplit(url)
        host = '$KUBERNETES_SERVICE_HOST' if 'dns' in t.cluster.without and '.svc' in url.hostname else url.hostname
        return json.loads(t.exec('a', f'agent api {host} {url.port or 443} {url.path}'))
    t.start('a', TOKEN % 'audience: tester, expirationSeconds: 600' + ', main.image: <TOOLS>')
    token = t.exec('a', 'cat /v/token')
    provider = fetch(jwt.decode(token, options={'verify_signature': False})['iss'] + '/.well-known/openid-configuration')
    key = jwt.PyJWKSet.from_dict(fetch(provider['jwks_uri']))[jwt.get_unverified_header(token)['kid']].key
    claims = jwt.decode(token, key, provider['id_token_signing_alg_values_supported'], audience='tester', issuer=provider['issuer'])
    same(claims['sub'], f'system:serviceaccount:{t.ns}:default')


@case('subjectreviews', 'API operations')
def _(t):
    user, uid = f'system:serviceaccount:{t.ns}:default', t.get('serviceaccounts/default')['metadata']['uid']

    def read():
        t.request('GET', 'configmaps', None, {'Impersonate-User': user, 'Impersonate-Uid': uid, 'Impersonate-Group': 'system:serviceaccounts'})

    def reviewed(is_allowed):
        for resource in 'subjectaccessreviews', 'localsubjectaccessreviews':
            review = t.create(resource, '''spec: {user: <user>, uid: <uid>, groups: ['system:serviceaccounts'],
                resourceAttributes: {verb: list, version: v1, resource: configmaps, namespace: <ns>}}''', user=user, uid=uid)
            same(review['status']['allowed'], is_allowed)

    refused(403, 'cannot list', read)
    reviewed(False)
    t.create('rolebindings/a', 'roleRef: {kind: ClusterRole, name: view}, subjects: [{kind: ServiceAccount, name: default}]')
    eventually(read)
    reviewed(True)
