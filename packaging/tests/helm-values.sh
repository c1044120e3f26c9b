#!/usr/bin/env bash
# Renders the Helm chart without a cluster: wrong values fail with their reason, and the alerts are valid.
# Exit status: 0 if all passed, 77 without helm or promtool, otherwise 1.
set -euo pipefail
PATH=${XDG_CACHE_HOME:-$HOME/.cache}/fairlead/helm/bin:$PATH
type helm promtool >/dev/null || exit 77
cd "$(dirname "$0")/../helm"
readonly valid=image.repository=etcd,image.tag=v1,tls.existingSecret=tls,auth.existingSecret=root
fail() { echo "failed: $*" >&2; exit 1; }
render() { helm template etcd fairlead-store --set $valid "$@"; }

while read -r value text; do
    ! output=$(render --set "$value" 2>&1) || fail "$value is accepted"
    [[ $output == *"$text"* ]] || fail "$value is rejected without '$text': $output"
done <<'END'
members=2 members
replicaCount=3 replicaCount
tls.enable=false enable
image.tag= set image.repository and image.tag
tls.existingSecret= set tls.existingSecret
auth.existingSecret= set auth.existingSecret
auth.enabled=false has no effect
persistence.size=8GB size
podSecurityContext.runAsUser=0 runAsUser
archive.url=s3://key:secret@bucket url
archive.url=s3://bucket,archive.existingClaim=claim set either
archive.keySecret=key needs archive.url
files.jwt.secret=a,files.jwt.configMap=b set either files.jwt.secret
files.jwt.path=/ path
files.JWT.secret=a JWT
settings.force-new-cluster=true the chart manages it
settings.initial-cluster-state=new the chart manages it
settings.peer-cert-allowed-cn=any the chart manages it
podLabels.app\.kubernetes\.io/name=x selects its pods
monitoring.prometheusRule=true needs monitoring.podMonitor
fullnameOverride=a-name-that-leaves-no-room-for-the-hash-of-a-revision at most 50
END

output=$(render --set-json 'settings={"quota-backend-bytes": 8589934592, "cors": "$(ETCDCTL_PASSWORD)\"\n"}' 2>/dev/null)
[[ $output == *'value: "8589934592"'* && $output == *'value: "$$(ETCDCTL_PASSWORD)\"\n"'* ]] || fail 'a setting has changed'
[ "$(render -s templates/statefulset.yaml 2>/dev/null | grep -v 'replicas:\|members:')" = \
    "$(render -s templates/statefulset.yaml --set members=5 2>/dev/null | grep -v 'replicas:\|members:')" ] || fail 'a resize restarts the pods'

output=$(render --set files.jwt.secret=keys,files.crl.configMap=revoked,settings.peer-crl-file=/etc/fairlead/files/crl/ca.crl 2>/dev/null)
for text in 'mountPath: /etc/fairlead/files/jwt,' 'secretName: "keys"' 'mountPath: /etc/fairlead/files/crl,' 'configMap: {name: "revoked"' crl/ca.crl; do
    [ "$(grep -cF "$text" <<<"$output")" = 2 ] || fail "the members and the hook do not both have $text"
done

rules=$(render --set monitoring.podMonitor=true,monitoring.prometheusRule=true -s templates/monitoring.yaml 2>/dev/null | sed -n '/^  groups:/,$s/^  //p')
promtool check rules <(echo "$rules") >/dev/null
alerts=$(grep -c 'alert:' ../../docs/alerts.yml)
[ "$(awk -v RS='- alert:' '/job="fairlead\/default\/etcd"/ { n++ } END { print n }' <<<"$rules")" = "$alerts" ] ||
    fail "not all $alerts alerts are limited to the release: $rules"
echo 'passed: the values of the chart'
