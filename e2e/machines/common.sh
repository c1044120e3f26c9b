# What the scripts of `make machines` and `make vm` share. They define `fail`, PATIENCE, IMAGE and TESTS.
trap '[ $BASH_SUBSHELL != 0 ] || fail "${BASH_SOURCE[0]##*/}:$LINENO: $BASH_COMMAND"' ERR
step() { echo "  $SECONDS s: $*"; }

# eventually COMMAND...: repeats it until it succeeds.
eventually() {
    local deadline=$((SECONDS + PATIENCE))
    until "$@" >attempt.out 2>&1; do
        ((SECONDS < deadline)) || fail "$*: $(cat attempt.out)"
        sleep 0.5
    done
}

# manual PAGE TEXT: prints the first sh block of the page that contains the text.
manual() {
    awk -v text="$2" '/^```sh$/ { inside = 1; block = ""; next }
        /^```$/ && inside { inside = 0; if (index(block, text)) { printf "%s", block; found = 1; exit } }
        inside { block = block $0 "\n" }
        END { if (!found) print "echo the manual lacks this block >&2; exit 1" }' "$TESTS/../../docs/$1"
}

# pack_image DIRECTORY NAME CONFIG ARCHIVE: a Docker archive with DIRECTORY/files as its only layer.
pack_image() {
    tar -C "$1/files" -cf "$1/layer.tar" .
    printf '{"architecture":"%s","os":"linux","rootfs":{"type":"layers","diff_ids":["sha256:%s"]},"config":%s}' \
        "$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')" "$(sha256sum <"$1/layer.tar" | cut -d' ' -f1)" "$3" >"$1/config.json"
    echo "[{\"Config\":\"config.json\",\"RepoTags\":[\"$2\"],\"Layers\":[\"layer.tar\"]}]" >"$1/manifest.json"
    tar -C "$1" -cf "$4" manifest.json config.json layer.tar
}

# A Docker archive of busybox that serves its host name on port 80.
build_image() {
    mkdir -p image/files/{bin,www}
    cp "$(command -v busybox)" image/files/bin
    pack_image image "$IMAGE" \
        '{"Env":["PATH=/bin"],"StopSignal":"SIGKILL","Cmd":["busybox","sh","-c","busybox hostname | busybox tee /www/index.html; exec busybox httpd -f -h /www"]}' \
        web.tar
}
