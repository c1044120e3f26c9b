#!/usr/bin/env bash
# Builds RocksDB once for all cargo profiles and prints the directory that holds librocksdb.a.
#
# The sources, defines and version are those of the librocksdb-sys in Cargo.lock. Its build script compiles some 340 files
# one by one at -O3 and parses the same headers each time. This script compiles them as a few unity units at -O2 and leaves
# out the parts that RocksDB's C API does not reach. It adds one line for speed (`patch`). Plain `cargo build` still works and
# takes the crate's own, slower way.
# Usage: dev/scripts/build-rocksdb.sh TARGET_DIR
set -euo pipefail
cd "$(dirname "$0")/../.."

# A source goes to the first unit that matches it. The most expensive units come first, so that the cores finish together.
readonly units=(
    'db-impl      ^db/db_impl/'
    'table        ^table/'
    'db-version   ^db/(version|compaction/|column_family|internal_stats|manifest|flush_job|builder|table_cache|wal_)'
    'repair       ^db/repair'
    'db           ^db/'
    'transactions ^utilities/(transactions|backup|memory)/'
    'options      ^(options|cache|memory|memtable|monitoring|logging|trace_replay)/'
    'util         .'
)
# Nothing that is kept may refer to these, not even from unused code: what a compiler emits or drops differs between versions.
readonly unused='^(tools/|test_util/transaction|util/build_version|utilities/('\
'agg_merge|blob_db|cache_dump|cassandra|debug|env_mirror|fault_injection|leveldb_options|option_change_migration|'\
'persistent_cache|secondary_index|simulator_cache|sorted_run_builder))'

readonly cxx=${CXX:-c++}
readonly flags=(
    -std=c++20 -O2 -w -fPIC -fvisibility=hidden -ffunction-sections -fdata-sections -include cstdint
    -DNDEBUG=1 -DLZ4=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX
    -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT
    # With the second, RocksDB prepares a file's dictionary once instead of for each block that it reads. The files are the same.
    -DZSTD=1 -DZSTD_STATIC_LINKING_ONLY
)
# After it has trained a table's dictionary, RocksDB makes a new zstd context for each block. Each executes CPUID, which is slow in a
# virtual machine. This edit keeps one context for the table, as RocksDB does with a given dictionary. The files are the same.
readonly patched=table/block_based/block_based_table_builder.cc
readonly patch='/^ *Slice serialized_dict = r->data_block_compressor->GetSerializedDict();$/i'\
'r->data_block_working_area.compress = r->data_block_compressor->ObtainWorkingArea();'
readonly unit_memory_kib=$((2 << 20))
readonly progress_seconds=30

# Everything that changes the library is in its directory's name.
key=$({
    grep -A1 -E '^name = "(librocksdb|lz4|zstd)-sys"$' Cargo.lock
    "$cxx" --version
    printf '%s\n' "${units[@]}" "$unused" "${flags[@]}" "$patch" file-prefix-map
} | sha256sum | cut -c1-16)
mkdir -p "$1/rocksdb/$key"
out=$(realpath "$1/rocksdb/$key")

crate_dir() {
    grep -oE "\"manifest_path\":\"[^\"]*/$1(-[0-9][^/\"]*)?/Cargo.toml\"" <<<"$metadata" | cut -d'"' -f4 | sed 's,/Cargo.toml$,,'
}

# Writes NAME.cc for each unit, and prints the names.
write_units() {
    local sources name pattern
    sources=$(tr -d ' \r' <"$rocksdb/rocksdb_lib_sources.txt" | grep . | grep -vE "$unused"; echo build_version.cc)
    for unit in "${units[@]}"; do
        read -r name pattern <<<"$unit"
        grep -E "$pattern" <<<"$sources" | sed 's/.*/#include "&"/' >"$out/$name.cc"
        sources=$(grep -vE "$pattern" <<<"$sources" || true)
        echo "$name"
    done
}

# The units find this copy before the crate's file.
write_patched() {
    mkdir -p "$out/${patched%/*}"
    sed "$patch" "$rocksdb/rocksdb/$patched" >"$out/$patched"
    ! cmp -s "$rocksdb/rocksdb/$patched" "$out/$patched" || { echo "$0: the patch no longer applies to $patched" >&2; exit 1; }
}

# Units that an interrupted run has finished are kept.
compile() {
    [ ! -e "$out/$1.o" ] || return 0
    "$cxx" "${flags[@]}" -I"$rocksdb/rocksdb/include" -I"$rocksdb/rocksdb" -I"$rocksdb" -I"$lz4/liblz4/lib" -I"$zstd/zstd/lib" \
        -I"$rocksdb/rocksdb/third-party/gtest-1.8.1/fused-src" -idirafter "$rocksdb/rocksdb/${patched%/*}" \
        -ffile-prefix-map="$rocksdb/"= -ffile-prefix-map="$out/"= -c "$out/$1.cc" -o "$out/$1.partial"
    mv "$out/$1.partial" "$out/$1.o"
}

# Links all of the archive $1 into a program, and discards nothing. Only lz4 and zstd may be missing, which their crates build.
check_complete() {
    local -a codecs
    mapfile -t codecs < <(nm --undefined-only "$1" | sed -nE 's/^ +U ((LZ4|ZSTD|ZDICT)_.*)/-Wl,--defsym=\1=main/p' | sort -u)
    "$cxx" -x c++ - -x none -Wl,--no-gc-sections,--whole-archive "$1" -Wl,--no-whole-archive "${codecs[@]}" -pthread -ldl \
        -o "$out/check" <<<'int main() {}' || {
        echo "$0: RocksDB is incomplete with $cxx: take the sources that define the symbols above off the list 'unused'" >&2
        exit 1
    }
    rm "$out/check"
}

report_progress() {
    local finished
    while read -r -t "$progress_seconds" || [ $? -gt 128 ]; do
        finished=$(find "$out" -name '*.o' | wc -l)
        printf '     RocksDB %d of %d units compiled, %dm%02ds\n' "$finished" "${#units[@]}" $((SECONDS / 60)) $((SECONDS % 60)) >&2
    done
}

build() {
    local names jobs running=0 status=0
    metadata=$(cargo metadata --locked --format-version 1 --filter-platform "$(rustc --print host-tuple)")
    rocksdb=$(crate_dir librocksdb-sys)
    lz4=$(crate_dir lz4-sys)
    zstd=$(crate_dir zstd-sys)
    names=$(write_units)
    write_patched
    jobs=$(awk -v unit=$unit_memory_kib '$1 == "MemAvailable:" { print int($2 / unit) }' /proc/meminfo)
    jobs=$((jobs < 1 ? 1 : jobs > $(nproc) ? $(nproc) : jobs))
    printf '   Compiling RocksDB in %d units, %d at a time\n' "${#units[@]}" "$jobs" >&2
    # The reporter stops when the compilers close its standard input.
    {
        for name in $names; do
            if ((running == jobs)); then wait -n || status=1; else running=$((running + 1)); fi
            compile "$name" &
        done
        for (( ; running > 0; running--)); do wait -n || status=1; done
        exit "$status"
    } | report_progress
    rm -f "$out/librocksdb.partial"
    ar crs "$out/librocksdb.partial" "$out"/*.o
    check_complete "$out/librocksdb.partial"
    mv "$out/librocksdb.partial" "$out/librocksdb.a"
    rm "$out"/*.o
}

exec 9>"$out/lock"
flock 9
[ -e "$out/librocksdb.a" ] || build
echo "$out"
