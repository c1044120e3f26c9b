#!/bin/sh
# Writes the test keys and certificates of this directory. Needs OpenSSL 3.0, which writes version 1 where there are no extensions.
set -eu
cd "$(dirname "$0")"
names=subjectAltName=DNS:localhost,IP:127.0.0.1

# `openssl ca` is the one command that takes a start date.
state=$(mktemp -d)
trap 'rm -r "$state"' EXIT
touch "$state/index"
printf '[ca]\ndefault_ca=test\n[test]\ndatabase=%s\nserial=%s\nnew_certs_dir=%s\nunique_subject=no\npolicy=any\n[any]\nO=optional\nCN=supplied\n' \
    "$state/index" "$state/serial" "$state" > "$state/config"

# sign NAME CA EXTENSIONS [HASH]
sign() {
    name=$1 ca=$2 extensions=$3 hash=${4:-sha256} subject=/O=system:masters/CN=admin
    if [ "$name" = "$ca" ]; then subject=/CN=$name; set -- -selfsign; else set -- -cert "$ca.crt"; fi
    if [ -n "$extensions" ]; then
        printf '%b\n' "$extensions" > "$state/extensions"
        set -- "$@" -extfile "$state/extensions"
    fi
    openssl req -new -key "$name.key" -subj "$subject" -out "$state/request"
    openssl ca -batch -notext -config "$state/config" -rand_serial -startdate 20000101000000Z -enddate 21000101000000Z \
        -md "$hash" -keyfile "$ca.key" -in "$state/request" -out "$name.crt" "$@"
}

# PKCS#1, as kubeadm writes it.
for name in ca rsa v1; do openssl genrsa -traditional -out $name.key 2048; done
# SEC1 after an EC PARAMETERS block.
for name in p256 p256-ca marked sha512 under-p521; do openssl ecparam -name prime256v1 -genkey -out $name.key; done
openssl ecparam -name secp384r1 -genkey -out p384.key
for name in p521 p521-ca; do openssl ecparam -name secp521r1 -genkey -out $name.key; done
openssl genpkey -algorithm ed25519 -out ed25519.key
# Without the public half, as Java writes them.
openssl ecparam -name prime256v1 -genkey | openssl ec -no_public -out p256-bare.key
openssl ecparam -name secp256k1 -genkey | openssl ec -no_public -out secp256k1-bare.key
for name in rsa p521 p256-bare; do openssl pkcs8 -topk8 -nocrypt -in $name.key -out $name-pkcs8.key; done
openssl ec -in p256.key -aes128 -passout pass:test -out encrypted.key
openssl pkcs8 -topk8 -in p256.key -passout pass:test -out encrypted-pkcs8.key

for name in ca p256-ca p521-ca; do sign $name $name basicConstraints=critical,CA:TRUE; done
for name in rsa p256 p384 p521 ed25519 p256-bare; do sign $name ca $names; done
sign v1 ca ''
sign marked ca "$names\nbasicConstraints=CA:TRUE"
sign sha512 p256-ca $names sha512
sign under-p521 p521-ca $names
openssl req -new -key p521.key -subj /CN=admin -out p521.csr
printf transcript | openssl dgst -sha256 -sign p384.key -out p384-sha256.sig
