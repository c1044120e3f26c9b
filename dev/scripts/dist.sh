#!/usr/bin/env bash
# Packages a binary that was built on this machine, as a tarball, a Debian package and an OCI image archive. The store-only
# binary gets a tarball and an image named fairlead-store, and a pair with etcd's names and layout, which include Debian's etcdctl.
#
# The version, the man pages and the completions come from the binary, and the bill of materials from this tree. The image's
# libraries are this machine's. e2e/suites/check-dist.sh tests the results.
# Usage: dev/scripts/dist.sh [--no-notices] BINARY DIRECTORY [tarball] [deb] [image] [etcd-tarball] [etcd-image]
#
# The default is all that the binary gets. --no-notices omits the licences and the bill of materials: such artifacts are for tests
# and must not be distributed.
set -euo pipefail
umask 022

fail() {
    printf 'dist: %s\n' "$*" >&2
    exit 1
}

notices=dev/scripts/notices.py
if [ "${1:-}" = --no-notices ]; then
    notices=true
    shift
fi
[ $# -ge 2 ] || fail "usage: dev/scripts/dist.sh [--no-notices] BINARY DIRECTORY [tarball] [deb] [image] [etcd-tarball] [etcd-image]"
[ -x "$1" ] || fail "$1 is not an executable"
binary=$(realpath "$1") out=$(realpath -m "$2")
shift 2
for kind in "$@"; do
    [[ $kind =~ ^(deb|(etcd-)?(tarball|image))$ ]] || fail "unknown artifact $kind: choose from tarball, deb, image, etcd-tarball and etcd-image"
done
cd "$(dirname "$0")/../.."
for tool in strip objcopy jq python3 dpkg-deb dpkg-shlibdeps; do
    command -v $tool >/dev/null || fail "$tool is missing: run dev/scripts/setup.sh dist"
done

about=$("$binary" version -o json) || fail "$binary cannot report its version"
version=$(jq -r .version <<<"$about")
architecture=$(dpkg --print-architecture)
if jq -e .kubernetes <<<"$about" >/dev/null; then
    product=fairlead program=fairlead default_command='["fairlead", "store"]'
    other_names=(etcd etcdutl kube-apiserver kube-controller-manager cloud-controller-manager kube-scheduler kube-proxy kubelet)
    [ $# -gt 0 ] || set -- tarball deb image
    [[ $* != *etcd-* ]] || fail "etcd-tarball and etcd-image need the store-only binary: run make store"
else
    product=fairlead-store program=etcd default_command='["etcd"]'
    other_names=(etcdutl)
    [ $# -gt 0 ] || set -- tarball image etcd-tarball etcd-image
    [[ $* != *deb* ]] || fail "the store-only binary has no Debian package: choose from tarball, image, etcd-tarball and etcd-image"
fi
# By its path, because the notices describe the package.
etcdctl=/usr/bin/etcdctl
[[ $* != *etcd-* ]] || [ -x $etcdctl ] || fail "$etcdctl, of the package etcd-client, is missing: run dev/scripts/setup.sh dist"
etcd_version=$(jq -r .etcd <<<"$about")
name=$product-$version-linux-$architecture
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/out" "$out"

# Equal files give an equal archive.
archive() { tar --create --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" "$@"; }

shared_libraries() { ldd "$1" 2>/dev/null | grep -o '/[^ ]*' || true; }

# The files of this machine that are linked into the binary, and those that are copied into the image.
linked=() borrowed=()
for pair in libc.so:libc.a libstdc++.so:libstdc++.a libgcc_s.so:libgcc_eh.a; do
    [[ $(shared_libraries "$binary") == *"/${pair%:*}"* ]] || linked+=("$("${CXX:-c++}" -print-file-name="${pair#*:}")")
done

# The files below a prefix such as /usr or /usr/local.
stage() (
    local prefix=$work/prefix docs=$work/prefix/share/doc/$product units=$work/prefix/lib/systemd/system other
    mkdir -p "$prefix/bin"
    objcopy --strip-debug "$binary" "$work/named"
    objcopy --only-keep-debug "$work/named" "$work/out/$name.debug"
    chmod 644 "$work/out/$name.debug"
    objcopy --strip-all --add-gnu-debuglink="$work/out/$name.debug" "$work/named" "$prefix/bin/$program"
    chmod 755 "$prefix/bin/$program"
    install -Dm644 -t "$prefix/share/fairlead" docs/alerts.yml docs/alerts-kubernetes.yml docs/dashboard.json
    install -Dm644 -t "$docs" README.md ARCHITECTURE.md CONTRIBUTING.md CHANGELOG.md SECURITY.md LICENSE
    cp -r --no-preserve=mode docs "$docs"
    $notices $program "$docs" "${linked[@]}"
    install -Dm644 packaging/systemd/sysusers.conf "$prefix/lib/sysusers.d/fairlead.conf"
    install -Dm644 packaging/systemd/tmpfiles.conf "$prefix/lib/tmpfiles.d/fairlead.conf"
    if [ $program = etcd ]; then
        ln -s etcd "$prefix/bin/etcdutl"
        mkdir -p "$units"
        # With its path, because systemd could otherwise find the system's etcd.
        sed -e 's,^ExecStart=fairlead store,ExecStart=/usr/local/bin/etcd,' \
            -e "s,^Documentation=.*,Documentation=file:/usr/local/share/doc/$product/docs/store/production.md," \
            packaging/systemd/fairlead-store.service >"$units/fairlead-store.service"
        return
    fi
    mkdir -p "$prefix"/{lib/fairlead/bin,share/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}}
    for other in "${other_names[@]}"; do ln -s ../../../bin/fairlead "$prefix/lib/fairlead/bin/$other"; done
    for other in why trace history; do ln -s fairlead "$prefix/bin/kubectl-$other"; done
    install -Dm644 -t "$units" packaging/systemd/*.service
    install -Dm644 -t "$prefix/share/fairlead" packaging/haproxy/haproxy.cfg packaging/monitoring.yaml
    cd "$prefix/share"
    "$binary" man man/man1
    gzip -9n man/man1/*.1
    "$binary" completion bash >bash-completion/completions/fairlead
    "$binary" completion zsh >zsh/site-functions/_fairlead
    "$binary" completion fish >fish/vendor_completions.d/fairlead.fish
)

tarball() {
    archive --directory "$work" --transform "s,^prefix,$name,S" prefix | gzip -n >"$work/out/$name.tar.gz"
}

# Installers expect etcd's version in the name, and look for the same one in the output of `etcd --version`.
etcd_tarball() {
    local top=etcd-v$etcd_version-linux-$architecture
    local root=$work/$top
    install -Dm755 -t "$root" "$work/prefix/bin/etcd" $etcdctl
    # Not a link, because installers extract or move single programs.
    install -m755 "$work/prefix/bin/etcd" "$root/etcdutl"
    install -m644 -t "$root" README.md ARCHITECTURE.md CONTRIBUTING.md CHANGELOG.md SECURITY.md LICENSE
    cp -r --no-preserve=mode docs "$root"
    $notices etcd "$root" "${linked[@]}" $etcdctl
    archive --directory "$work" "$top" | gzip -n >"$work/out/$top.tar.gz"
}

deb() {
    local root=$work/deb control libraries
    mkdir -p "$root/DEBIAN" "$work/debian"
    cp -al "$work/prefix" "$root/usr"
    mv "$root/usr/share/zsh/"{site-functions,vendor-completions}
    cp LICENSE "$root/usr/share/doc/fairlead/copyright"
    # dpkg-shlibdeps runs only beside a source package's control file.
    : >"$work/debian/control"
    libraries=$(cd "$work" && dpkg-shlibdeps -O "$root/usr/bin/fairlead")
    control=$(<packaging/debian/control)
    control=${control/@VERSION@/${version/-/"~"}}
    control=${control/@ARCHITECTURE@/$architecture}
    control=${control/@MAINTAINER@/"${DEBFULLNAME:-Fairlead} <${DEBEMAIL:-root@localhost}>"}
    control=${control/@KIB@/$(du -sk --apparent-size "$root/usr" | cut -f1)}
    printf '%s\n' "${control/@LIBRARIES@/${libraries#shlibs:Depends=}}" >"$root/DEBIAN/control"
    install -m755 -t "$root/DEBIAN" packaging/debian/{postinst,prerm,postrm}
    (cd "$root" && find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum >DEBIAN/md5sums)
    dpkg-deb --root-owner-group -Zgzip -z6 --build "$root" "$work/out/fairlead_${version}_$architecture.deb" >/dev/null
}

# borrow FILE: copies a file of this machine into the image.
borrow() {
    mkdir -p "$work/image$(dirname "$1")"
    cp -L "$1" "$work/image$1"
    borrowed+=("$1")
}

# Stores standard input as a blob of this media type, and prints its descriptor.
blob() {
    local digest
    cat >"$work/blob"
    digest=$(sha256sum "$work/blob" | cut -d' ' -f1)
    jq -nc --arg type "application/vnd.oci.image.$1" --arg digest "sha256:$digest" --argjson size "$(stat -c%s "$work/blob")" \
        '{mediaType: $type, digest: $digest, size: $size}'
    mv "$work/blob" "$work/oci/blobs/sha256/$digest"
}

add_tools() {
    local root=$work/image busybox strace file
    busybox=$(command -v busybox) && ! ldd "$busybox" >/dev/null 2>&1 || fail "the image needs a static busybox: run dev/scripts/setup.sh dist"
    strace=$(command -v strace) || fail "the image needs strace: run dev/scripts/setup.sh dist"
    borrow "$busybox"
    # The chaos suite injects faults of disk syncs with it.
    for file in $(shared_libraries "$strace") "$strace"; do borrow "$file"; done
    [ -e "$root/bin/strace" ] || ln -s "$strace" "$root/bin/strace"
    # The demo and the chaos suite need a shell, and health checks an HTTP client.
    for file in $("$busybox" --list); do [ -e "$root/bin/$file" ] || ln -s "$busybox" "$root/bin/$file"; done
}

# Begins an image with the binary, its libraries and the files that every image has.
begin_image() {
    local root=$work/image file
    rm -rf "$root" "$work/oci"
    borrowed=()
    mkdir -p "$root"/{bin,etc/ssl/certs,tmp,usr/local/bin,var/lib/etcd} "$work/oci/blobs/sha256"
    chmod 1777 "$root/tmp"
    ln "$work/prefix/bin/$program" "$root/usr/local/bin"
    # Charts and kubeadm expect etcd there.
    for file in "${other_names[@]}"; do ln -s $program "$root/usr/local/bin/$file"; done
    for file in $(shared_libraries "$binary"); do
        borrow "$file"
        # The image has no ld.so.cache, which is how this machine finds the libraries of a compiler in /opt.
        [[ $file == /lib* || $file == /usr/lib* ]] || { mkdir -p "$root/usr/lib" && ln -s "$file" "$root/usr/lib"; }
    done
    # Not the bundle in /etc, which also has the private CAs of this machine.
    awk 1 /usr/share/ca-certificates/mozilla/*.crt >"$root/etc/ssl/certs/ca-certificates.crt"
    borrowed+=(/usr/share/ca-certificates/mozilla)
    install -Dm644 LICENSE "$root/usr/share/doc/$product/copyright"
    printf 'root:x:0:0::/:/bin/sh\nnonroot:x:65532:65532::/tmp:/bin/sh\n' >"$root/etc/passwd"
    printf 'root:x:0:\nnonroot:x:65532:\n' >"$root/etc/group"
    echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
    echo 'multi on' >"$root/etc/host.conf"
}

# finish_image NAME TAG COMMAND: adds the notices and writes the archive. COMMAND is a JSON array.
finish_image() {
    local root=$work/image layer config manifest
    $notices $program "$root/usr/share/doc/$product" "${linked[@]}" "${borrowed[@]}"
    archive --directory "$root" . >"$work/layer"
    layer=$(gzip -n <"$work/layer" | blob layer.v1.tar+gzip)
    config=$(jq -c --arg architecture "$architecture" --argjson command "$3" \
        --arg layer "sha256:$(sha256sum "$work/layer" | cut -d' ' -f1)" '{
        architecture: $architecture, os: "linux", created: (env.SOURCE_DATE_EPOCH | tonumber | todate),
        rootfs: {type: "layers", diff_ids: [$layer]},
        config: {
            Cmd: $command, Env: ["PATH=/usr/local/bin:/bin"], WorkingDir: "/var/lib/etcd",
            ExposedPorts: {"2379/tcp": {}, "2380/tcp": {}},
            Labels: ({version, revision: .commit} | with_entries(select(.value) | .key |= "org.opencontainers.image." + .))
        }}' <<<"$about" | blob config.v1+json)
    manifest=$(jq -nc --argjson config "$config" --argjson layer "$layer" \
        '{schemaVersion: 2, mediaType: "application/vnd.oci.image.manifest.v1+json", config: $config, layers: [$layer]}' |
        blob manifest.v1+json)
    jq -c --arg tag "$2" --arg image "localhost/$1:$2" '{schemaVersion: 2, manifests: [. + {annotations: {
        "io.containerd.image.name": $image, "org.opencontainers.image.ref.name": $tag}}]}' \
        <<<"$manifest" >"$work/oci/index.json"
    echo '{"imageLayoutVersion":"1.0.0"}' >"$work/oci/oci-layout"
    # For `docker load`, which reads index.json only with containerd's image store.
    jq -nc --arg image "localhost/$1:$2" --argjson config "$config" --argjson layer "$layer" \
        'def path: "blobs/" + (.digest | sub(":"; "/")); [{Config: ($config | path), RepoTags: [$image], Layers: [$layer | path]}]' \
        >"$work/oci/manifest.json"
    archive --directory "$work/oci" blobs index.json manifest.json oci-layout >"$work/out/$1-$2-linux-$architecture.oci.tar"
}

image() {
    begin_image
    [ $program = etcd ] || add_tools
    finish_image $product "$version" "$default_command"
}

# kubeadm and etcd-operator compare tags as semantic versions of etcd. Ours follows as a pre-release, such as 3.7.1-fairlead.0.5.0.dev.
# It ends in the stage, because "dev" and "rc" sort before "release", whereas 0.5.0-dev and 0.5.0.dev would both sort after 0.5.0.
etcd_image() {
    local file stage=release
    [[ $version != *-* ]] || stage=${version#*-}
    begin_image
    mkdir "$work/image/var/etcd"
    install -m755 $etcdctl "$work/image/usr/local/bin"
    borrowed+=("$etcdctl")
    for file in $(shared_libraries $etcdctl); do borrow "$file"; done
    finish_image etcd "$etcd_version-fairlead.${version%%-*}.$stage" '["/usr/local/bin/etcd"]'
}

stage
for kind in "$@"; do "${kind/-/_}"; done
(cd "$work/out" && sha256sum -- * >"$work/SHA256SUMS")
mv "$work"/out/* "$work/SHA256SUMS" "$out"
while read -r _ file; do printf '%s\t%s\n' "$(du -h "$out/$file" | cut -f1)" "$out/$file"; done <"$out/SHA256SUMS"
