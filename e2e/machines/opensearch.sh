#!/usr/bin/env bash
# Becomes conda-forge's OpenSearch as a single node. Usage: opensearch.sh PREFIX DIRECTORY ADDRESS PORT
set -euo pipefail
prefix=$1 directory=$2 home=$1/libexec/opensearch
if [ ! -d "$directory" ]; then
    mkdir -p "$directory"/{tmp,logs} "$home/plugins"
    cp -rL "$home/config" "$directory"
    sed -i "s|logs/|$directory/logs/|" "$directory/config/jvm.options"
fi
export OPENSEARCH_JAVA_HOME=$prefix/lib/jvm OPENSEARCH_PATH_CONF=$directory/config OPENSEARCH_TMPDIR=$directory/tmp
export OPENSEARCH_JAVA_OPTS='-Xms1g -Xmx1g -XX:TieredStopAtLevel=1'
# It must not run as root. In a user namespace it has no privileges, and still reaches the caller's files.
exec unshare --map-user=65534 --map-group=65534 "$home/bin/opensearch" -Ediscovery.type=single-node \
    -Enetwork.host=127.0.0.1 -Ehttp.host="$3" -Ehttp.port="$4" -Epath.data="$directory/data" -Epath.logs="$directory/logs" \
    -Ecluster.routing.allocation.disk.threshold_enabled=false
