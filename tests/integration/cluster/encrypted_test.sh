#!/usr/bin/env bash
# A replica in a folder that ext4 encrypts: it works there, nothing of its rows can be read from the disk, and with the key
# it has them all again. Beside it one in a plain folder of the same disk, whose rows can be read.
#   encrypted_test.sh BIN_DIR
# 77: no root, or a kernel without loop devices or encrypted folders.
skip() {
    echo "SKIP: $1"
    exit 77
}
if [ -z "${ENCRYPTED_TEST_INSIDE:-}" ]; then # mounts of its own, which end with it
    unshare --mount true 2>/dev/null || skip "mounts need root"
    ENCRYPTED_TEST_INSIDE=yes exec unshare --mount "$0" "$@"
fi
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"
SHARDKV_CONTROLLERS=$(at 0)
export SHARDKV_CLUSTER=encrypted SHARDKV_CONTROLLERS
disk=$work/disk
trap 'umount --lazy "$disk" 2>/dev/null; clean' EXIT

# Gives the mounted disk the key, and has the folder encrypted by it: what `fscrypt` does, without its files in /etc.
unlock() {
    python3 - "$disk" "$disk/secret" <<'END'
import fcntl, os, struct, sys
ADD_KEY, SET_POLICY, BY_IDENTIFIER, AES_256_XTS, AES_256_CTS = 0xC0506617, 0x800C6613, 2, 1, 4
key = bytearray(struct.pack("II32sII32s", BY_IDENTIFIER, 0, b"", 64, 0, b"") + bytes(range(64)))
fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), ADD_KEY, key)
fcntl.ioctl(os.open(sys.argv[2], os.O_RDONLY), SET_POLICY, struct.pack("8B16s", 2, AES_256_XTS, AES_256_CTS, *[0] * 5, key[8:24]))
END
}
replicas() {
    start_server disk/plain 1 1 "$(at 1)" --segment-size=1MiB --disk-reserve=0
    start_server disk/secret 2 1 "$(at 2)" --segment-size=1MiB --disk-reserve=0
}
stop() {
    end disk/plain TERM
    end disk/secret TERM
    umount "$disk" || fail "the disk is still in use"
}

mkdir "$disk"
truncate -s 128M "$work/image"
mkfs.ext4 -q -F -b 4096 -O encrypt "$work/image" && mount -o loop "$work/image" "$disk" || skip "cannot mount an ext4 image"
mkdir "$disk/plain" "$disk/secret"
unlock || skip "the kernel does not support directory encryption"
start_server ctl 0 1 "$(at 0)" --shards 1
replicas
until_true 30 "$ctl" join --wait "2=$(at 2)" || fail "the encrypted replica does not join"
expect 0 "" "$ctl" put hidden-key hidden-value
stop
refuses grep -qa hidden- "$work/image" || fail "a row can be read from the disk"

echo "== with the key it is all there; and in the plain folder it can be read"
mount -o loop "$work/image" "$disk"
refuses test -e "$disk/secret/identity" || fail "it is open without the key"
unlock
replicas
expect 0 "hidden-value" "$ctl" get hidden-key --timeout=30s
until_true 30 "$ctl" join --wait "1=$(at 1)" || fail "the plain replica does not join"
expect 0 "" "$ctl" leave 2 --wait
stop
grep -qa hidden-value "$work/image" || fail "the search finds nothing where there is something"
[ "$failures" -eq 0 ]
