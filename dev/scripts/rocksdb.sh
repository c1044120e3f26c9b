# Sourced before cargo runs, with the target directory as $1. Points librocksdb-sys at the library that build-rocksdb.sh
# builds, unless ROCKSDB_LIB_DIR already names one. On other systems than Linux the crate builds its own.
if [ -z "${ROCKSDB_LIB_DIR:-}" ] && [ "$(uname -s)" = Linux ]; then
    ROCKSDB_LIB_DIR=$(dev/scripts/build-rocksdb.sh "$1")
    export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1
fi
