#!/usr/bin/env bash
# Writes disk.img, with fairlead.deb installed, and the guests' kernel and ssh key, into the working directory.
# Debian itself is kept in the directory $1. Runs in a mount namespace of its own.
set -euo pipefail
readonly packages=(
    systemd systemd-sysv udev dbus kmod apparmor iproute2 procps e2fsprogs linux-image-cloud-amd64 dropbear-bin
    nftables libseccomp2 libelf1 nfs-kernel-server netbase
    # For the container tests.
    busybox-static containernetworking-plugins iptables perl skopeo docker-registry
)
release=$(. /etc/os-release && echo "$VERSION_CODENAME")
base=$1/$release-$(sha256sum <<<"${packages[*]}" | cut -c-12)
quietly() { "$@" >>disk.log 2>&1 || { tail -n 30 disk.log >&2; exit 1; }; }

mkdir -p "$1"
exec 9>"$1/lock"
flock 9
if [ ! -d "$base" ]; then
    echo "installing Debian $release into $base"
    rm -rf --one-file-system "$base.partial"
    quietly debootstrap --variant=minbase "$release" "$base.partial"
    printf '#!/bin/sh\nexit 101\n' | install -m 755 /dev/stdin "$base.partial/usr/sbin/policy-rc.d"
    mkdir -p "$base.partial/etc/initramfs-tools/conf.d" "$base.partial/usr/share/initramfs-tools/modules.d"
    echo MODULES=list >"$base.partial/etc/initramfs-tools/conf.d/guest"
    printf '%s\n' virtio_pci virtio_blk ext4 crc32c_generic >"$base.partial/usr/share/initramfs-tools/modules.d/guest"
    DEBIAN_FRONTEND=noninteractive quietly chroot "$base.partial" \
        apt-get install -y --no-install-recommends -o DPkg::Options::=--force-unsafe-io "${packages[@]}"
    quietly chroot "$base.partial" apt-get clean
    rm "$base.partial/usr/sbin/policy-rc.d"
    mv "$base.partial" "$base"
fi

mkdir root upper work
mount -t overlay -o "lowerdir=$base,upperdir=upper,workdir=work" overlay root
cp -L root/{vmlinuz,initrd.img} .
cp fairlead.deb root
mount -t proc proc root/proc
quietly chroot root dpkg --install /fairlead.deb
rm root/fairlead.deb
[ ! -e container-tests ] || mv container-tests root/usr/local/bin

ssh-keygen -q -t ed25519 -N '' -f key
install -Dm 600 key.pub "root$(chroot root sh -c 'echo ~root')/.ssh/authorized_keys"
mkdir -p root/etc/dropbear
cat >root/etc/systemd/system/ssh.service <<'END'
[Unit]
After=network-online.target
Wants=network-online.target
[Service]
ExecStart=dropbear -FRs
[Install]
WantedBy=multi-user.target
END
for machine in 1 2; do
    printf '%s\n' '[Match]' "MACAddress=02:00:00:00:00:0$machine" '[Network]' "Address=10.0.0.$machine/24" Gateway=10.0.0.254 \
        LinkLocalAddressing=no IPv6AcceptRA=no >"root/etc/systemd/network/n$machine.network"
done
echo 'nameserver 10.0.0.254' >root/etc/resolv.conf
echo '127.0.0.1 localhost' >root/etc/hosts
rm root/etc/hostname
: >root/etc/machine-id
quietly chroot root systemctl enable ssh systemd-networkd
quietly chroot root systemctl disable docker-registry nfs-server
quietly chroot root systemctl mask getty.target timers.target e2scrub_reap.service
umount root/proc
quietly mke2fs -t ext4 -d root disk.img 8G
