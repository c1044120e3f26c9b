#!/usr/bin/env bash
# Runs SeaweedFS as an S3 server for tests; `dev/scripts/setup.sh s3` installs it.
#
# Usage: AWS_ACCESS_KEY_ID=ID AWS_SECRET_ACCESS_KEY=SECRET e2e/suites/seaweedfs.sh DIRECTORY IP:PORT BUCKET
#
# This process becomes the server, and also takes the seven ports after PORT. Once the bucket accepts writes, it prints
# "ready" and creates DIRECTORY/ready. Data and the log stay in DIRECTORY, for another start on the same address.
set -euo pipefail

[ $# = 3 ] || { echo "usage: $0 DIRECTORY IP:PORT BUCKET" >&2; exit 2; }
readonly weed=${FAIRLEAD_WEED:-${XDG_CACHE_HOME:-$HOME/.cache}/fairlead/seaweedfs/bin/weed}
readonly ip=${2%:*} port=${2##*:} bucket=$3
# SeaweedFS takes its administrator from the same variables.
readonly user=${AWS_ACCESS_KEY_ID:?}:${AWS_SECRET_ACCESS_KEY:?}
[ -x "$weed" ] || { echo "$weed is missing: run dev/scripts/setup.sh s3" >&2; exit 1; }
mkdir -p "$1"
cd "$1"
rm -f ready

s3() {
    curl --silent --fail --noproxy '*' --max-time 30 --output /dev/null --aws-sigv4 aws:amz:us-east-1:s3 --user "$user" \
        --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' --request "$1" "http://$ip:$port/$2" "${@:3}"
}

create_bucket() {
    while kill -0 $$ 2>/dev/null && [ $SECONDS -lt 120 ]; do
        if { s3 GET "$bucket" || s3 PUT "$bucket"; } && s3 PUT "$bucket/.probe" --data-binary probe && s3 DELETE "$bucket/.probe"; then
            touch ready
            echo ready
            return
        fi
        sleep 0.5
    done
    echo "SeaweedFS did not start: see $PWD/log" >&2
    kill -KILL $$ 2>/dev/null
}

create_bucket &
exec "$weed" -logtostderr server -dir="$PWD" -ip=127.0.0.1 -master.telemetry=false -master.peers=none \
    -master.port=$((port + 1)) -master.port.grpc=$((port + 2)) -master.volumeSizeLimitMB=1024 \
    -volume.port=$((port + 3)) -volume.port.grpc=$((port + 4)) -volume.max=64 -volume.preStopSeconds=0 \
    -filer.port=$((port + 5)) -filer.port.grpc=$((port + 6)) -filer.localSocket=filer.sock \
    -s3 -s3.ip.bind="$ip" -s3.port="$port" -s3.port.grpc=$((port + 7)) -s3.port.iceberg=0 -s3.localSocket=s3.sock >>log 2>&1
